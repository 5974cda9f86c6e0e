version: v2
modules:
  - path: src/rpc/proto
lint:
  use: [STANDARD]
  except:
    - ENUM_ZERO_VALUE_SUFFIX
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
    - ENUM_VALUE_PREFIX
    - SERVICE_SUFFIX
  ignore: [src/rpc/proto/grpc]
  ignore_only:
    # The methods for keys return the same responses as those for uids.
    RPC_REQUEST_RESPONSE_UNIQUE: [src/rpc/proto/seqsvr/v1/seq.proto]
breaking:
  use: [FILE]
  # Release 0.1.0 had no go_package. Its Go users pass their own import path, which takes precedence.
  except: [FILE_SAME_GO_PACKAGE]
