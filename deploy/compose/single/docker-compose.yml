# One durable node without TLS. Only the Compose network and this machine can reach it.
#
#   docker compose -f deploy/compose/single/docker-compose.yml up -d --build
#   docker compose -f deploy/compose/single/docker-compose.yml exec seqsvr seqctl cluster create   # the first time only
#   curl -X POST localhost:7080/v1/uids/42:next
services:
  seqsvr:
    build: { context: ../../.., dockerfile: deploy/docker/Dockerfile }
    image: seqsvr:local
    pull_policy: never
    restart: unless-stopped
    # A stop may take as long as SEQSVR_STOP_TIMEOUT. The grace period must be at least 5 s longer.
    stop_grace_period: 120s
    environment: { SEQSVR_STOP_TIMEOUT: 110s }
    read_only: true
    cap_drop: [ALL]
    security_opt: ['no-new-privileges:true']
    ulimits: { nofile: 65536 }
    logging: { driver: json-file, options: { max-size: 10m, max-file: '5' } }
    command: [serve, --data, /var/lib/seqsvr, --host, 0.0.0.0, --insecure]
    # gRPC, the Redis protocol, the console with the metrics, and HTTP.
    ports: ['127.0.0.1:7070:7070', '127.0.0.1:7078:7078', '127.0.0.1:7079:7079', '127.0.0.1:7080:7080']
    volumes:
      - data:/var/lib/seqsvr
      # `docker cp` would find a tmpfs empty, and still report success.
      - tmp:/tmp

volumes:
  data:
  tmp:
