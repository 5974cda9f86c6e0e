# Three StoreSvrs and three AllocSvrs on one machine, for trials and as a template.
# This cluster survives the loss of a process, but not of the machine.
#
#   docker compose -f deploy/compose/docker-compose.yml up -d --build
#   docker compose -f deploy/compose/docker-compose.yml run --rm seqctl cluster create   # the first time only
#   docker compose -f deploy/compose/docker-compose.yml run --rm seqctl cluster status
#   docker compose -f deploy/compose/docker-compose.yml run --rm seqctl seq next 42
#   curl -X POST localhost:7080/v1/uids/42:next
#   docker compose -f deploy/compose/docker-compose.yml --profile observability up -d
#     adds Prometheus on 9090 and Grafana on 3000
#
# Clients are routed to alloc-1, alloc-2 and alloc-3, which resolve only in the Compose network.
# A client on the host needs this line in /etc/hosts: 127.0.0.1 alloc-1 alloc-2 alloc-3
#
# For TLS, create certificates with `seqsvr init --tls --tls-dir /etc/seqsvr/tls` and mount each node's folder there.
# In each config file, replace `insecure: true` with the `tls` block from deploy/config.
# Mount the admin folder in the seqctl service, and set SEQSVR_CA, SEQSVR_CERT and SEQSVR_KEY.
x-node: &node
  image: seqsvr:local
  pull_policy: never
  restart: unless-stopped
  # A stop may take as long as SEQSVR_STOP_TIMEOUT. The grace period must be at least 5 s longer.
  stop_grace_period: 120s
  environment: { SEQSVR_STOP_TIMEOUT: 110s }
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']
  ulimits: { nofile: 65536 }
  logging: { driver: json-file, options: { max-size: 10m, max-file: '5' } }

# Stores start first and stop last, because a stopping AllocSvr commits the release of its sections.
x-stores: &stores [store-1, store-2, store-3]

services:
  store-1:
    <<: *node
    # Only one service builds the image, because parallel builds of one tag can fail.
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    hostname: store-1
    volumes:
      - ./config/store-1.yaml:/etc/seqsvr/config.yaml:ro
      - store-1:/var/lib/seqsvr

  store-2:
    <<: *node
    hostname: store-2
    volumes:
      - ./config/store-2.yaml:/etc/seqsvr/config.yaml:ro
      - store-2:/var/lib/seqsvr

  store-3:
    <<: *node
    hostname: store-3
    volumes:
      - ./config/store-3.yaml:/etc/seqsvr/config.yaml:ro
      - store-3:/var/lib/seqsvr

  alloc-1:
    <<: *node
    hostname: alloc-1
    depends_on: *stores
    ports: ['127.0.0.1:7091:7091', '127.0.0.1:7080:7080']
    volumes:
      - ./config/alloc-1.yaml:/etc/seqsvr/config.yaml:ro
      - alloc-1:/var/lib/seqsvr

  alloc-2:
    <<: *node
    hostname: alloc-2
    depends_on: *stores
    ports: ['127.0.0.1:7092:7092']
    volumes:
      - ./config/alloc-2.yaml:/etc/seqsvr/config.yaml:ro
      - alloc-2:/var/lib/seqsvr

  alloc-3:
    <<: *node
    hostname: alloc-3
    depends_on: *stores
    ports: ['127.0.0.1:7093:7093']
    volumes:
      - ./config/alloc-3.yaml:/etc/seqsvr/config.yaml:ro
      - alloc-3:/var/lib/seqsvr

  # Runs commands, for example: docker compose run --rm seqctl cluster status
  seqctl:
    image: seqsvr:local
    pull_policy: never
    profiles: [tools]
    environment: { SEQSVR_ENDPOINTS: 'alloc-1:7091,alloc-2:7092,alloc-3:7093' }
    # This container runs no node to check.
    healthcheck: { disable: true }

  prometheus:
    image: prom/prometheus:v2.53.0
    profiles: [observability]
    restart: unless-stopped
    ports: ['127.0.0.1:9090:9090']
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:11.1.0
    profiles: [observability]
    restart: unless-stopped
    # Anyone who can reach Grafana has read-only access. Set a password before you expose it.
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: 'true'
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: 'true'
    ports: ['127.0.0.1:3000:3000']
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/seqsvr.json:/var/lib/grafana/dashboards/seqsvr.json:ro

volumes:
  store-1:
  store-2:
  store-3:
  alloc-1:
  alloc-2:
  alloc-3:
  prometheus:
