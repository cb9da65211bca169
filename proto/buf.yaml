# The module has no dependencies outside google/protobuf, so buf works offline.
version: v2
lint:
  use:
    - STANDARD
    - COMMENTS
  ignore_only:
    # Echo takes and returns Check's messages: it is the baseline for Check.
    RPC_REQUEST_STANDARD_NAME:
      - pemba/v1/bench.proto
    RPC_RESPONSE_STANDARD_NAME:
      - pemba/v1/bench.proto
    RPC_REQUEST_RESPONSE_UNIQUE:
      - pemba/v1/bench.proto
      - pemba/v1/permission.proto
breaking:
  use:
    - FILE
