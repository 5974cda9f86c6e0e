# The small cluster without TLS: three containers, each with a store and an AllocSvr in one process. One is active.
# It survives the loss of a container, but not of the machine.
#
#   docker compose -f deploy/compose/small/docker-compose.yml up -d --build
#   docker compose -f deploy/compose/small/docker-compose.yml exec node-1 seqctl cluster create   # the first time only
#   docker compose -f deploy/compose/small/docker-compose.yml exec node-1 seqctl cluster status
#   curl -X POST localhost:7080/v1/uids/42:next
#
# Each node publishes gRPC, the Redis protocol and HTTP. The last two answer for every counter on any node.
# A Node client on the host needs this line in /etc/hosts: 127.0.0.1 node-1 node-2 node-3
x-node: &node
  image: seqsvr:local
  pull_policy: never
  restart: unless-stopped
  # A stop may take as long as SEQSVR_STOP_TIMEOUT. The grace period must be at least 5 s longer.
  stop_grace_period: 120s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']
  ulimits: { nofile: 65536 }
  logging: { driver: json-file, options: { max-size: 10m, max-file: '5' } }
  command: [start, --config, /etc/seqsvr/store.yaml, --config, /etc/seqsvr/alloc.yaml, --combined]
  environment: { SEQSVR_ENDPOINTS: 'node-1:7071,node-2:7071,node-3:7071', SEQSVR_STOP_TIMEOUT: 110s }

services:
  node-1:
    <<: *node
    # Only one service builds the image, because parallel builds of one tag can fail.
    build: { context: ../../.., dockerfile: deploy/docker/Dockerfile }
    hostname: node-1
    ports: ['127.0.0.1:7091:7091', '127.0.0.1:7078:7078', '127.0.0.1:7080:7080']
    volumes:
      - ./config/store-1.yaml:/etc/seqsvr/store.yaml:ro
      - ./config/alloc-1.yaml:/etc/seqsvr/alloc.yaml:ro
      - node-1:/var/lib/seqsvr

  node-2:
    <<: *node
    hostname: node-2
    ports: ['127.0.0.1:7092:7092', '127.0.0.1:7178:7078', '127.0.0.1:7180:7080']
    volumes:
      - ./config/store-2.yaml:/etc/seqsvr/store.yaml:ro
      - ./config/alloc-2.yaml:/etc/seqsvr/alloc.yaml:ro
      - node-2:/var/lib/seqsvr

  node-3:
    <<: *node
    hostname: node-3
    ports: ['127.0.0.1:7093:7093', '127.0.0.1:7278:7078', '127.0.0.1:7280:7080']
    volumes:
      - ./config/store-3.yaml:/etc/seqsvr/store.yaml:ro
      - ./config/alloc-3.yaml:/etc/seqsvr/alloc.yaml:ro
      - node-3:/var/lib/seqsvr

volumes:
  node-1:
  node-2:
  node-3:
