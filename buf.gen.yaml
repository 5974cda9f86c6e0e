version: v2
plugins:
  - local: tools/node_modules/.bin/protoc-gen-ts_proto
    out: src/rpc/gen
    opt:
      - outputServices=grpc-js
      - forceLong=bigint
      - esModuleInterop=true
      - importSuffix=.ts
      - oneof=unions-value
      - useExactTypes=false
      - useDate=false
      - outputJsonMethods=false
      - outputPartialMethods=false
      - env=node
      - enumsAsLiterals=true
      - unrecognizedEnum=true
      - removeEnumPrefix=false
      - useOptionals=messages
      - exportCommonSymbols=false
      - comments=true
