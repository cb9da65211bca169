# Generates the types and descriptors of the API into src/gen, which is not committed.
version: v2
clean: true
inputs:
  - directory: ../../../proto
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: src/gen
    opt: target=ts
