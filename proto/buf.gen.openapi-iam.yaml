version: v2
# Like buf.gen.openapi.yaml, for pemba.iam.v1. Its schemas have full names, because pemba.v1 has the same short ones.
inputs:
  - directory: proto
    paths:
      - proto/pemba/iam/v1
plugins:
  - local: bin/tools/protoc-gen-openapiv2
    out: bin
    strategy: all
    opt:
      - generate_unbound_methods=true
      - allow_merge=true
      - merge_file_name=openapi-iam
      - openapi_naming_strategy=fqn
