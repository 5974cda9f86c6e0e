# The image of a single node or any role of a cluster: docker build -f deploy/docker/Dockerfile -t seqsvr .
# NODE_IMAGE is the base of both stages. It needs npm and Node 26.1 or newer.
ARG NODE_IMAGE=node:26-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
RUN npm ci --include=dev --no-audit --no-fund
COPY tsconfig.json tsconfig.package.json LICENSE ./
COPY src src
COPY mark/mark-mysql.json mark/mark-postgresql.json mark/
COPY bin bin
COPY scripts/compile.ts scripts/bundle.ts scripts/
COPY docs/runbooks.md docs/
RUN node scripts/compile.ts && chmod 755 bin/seqsvr bin/seqctl
RUN npm prune --omit=dev --no-audit --no-fund
# Collect the files for the runtime image. The empty data folder is separate because it gets another owner.
RUN mkdir -p /opt/seqsvr/dist /image/usr/local/bin /image/etc/seqsvr /data \
  && cp -r --parents package.json LICENSE bin node_modules src/rpc/proto /opt/seqsvr/ \
  && cp -r dist/src dist/mark dist/bundle /opt/seqsvr/dist/ \
  && ln -s /opt/seqsvr/bin/seqsvr /opt/seqsvr/bin/seqctl /image/usr/local/bin/
COPY deploy/docker/healthcheck.mjs deploy/hand-over.mjs /opt/seqsvr/deploy/
# COPY keeps the modes of the checkout, which depend on its umask.
RUN chmod -R u=rwX,go=rX /opt/seqsvr /image /data

FROM ${NODE_IMAGE}
LABEL org.opencontainers.image.title="seqsvr" \
  org.opencontainers.image.description="A replicated sequence service" \
  org.opencontainers.image.licenses="Apache-2.0"
ENV NODE_ENV=production
COPY --from=build /image/ /
COPY --from=build /opt/seqsvr/ /opt/seqsvr/
COPY --from=build --chown=65532:65532 /data/ /var/lib/seqsvr/
# The user is numeric because Kubernetes cannot verify runAsNonRoot for a name.
USER 65532:65532
# A StoreSvr has client and peer ports, an AllocSvr gRPC and HTTP ports. Both have an admin port.
# `serve` has gRPC on 7070, the Redis protocol on 7078, its admin port on 7079 and HTTP on 7080.
EXPOSE 7071 7081 7072 7091 7080 7070 7078 7079
VOLUME ["/var/lib/seqsvr"]
# Node can be process 1: it handles SIGTERM, and its only children are its own `workers`.
ENTRYPOINT ["node", "/opt/seqsvr/dist/src/cli/main.js"]
CMD ["start", "--config", "/etc/seqsvr/config.yaml"]
# Checks only this process, not its peers, because an orchestrator kills unhealthy containers.
# It follows the --host and --port of `serve`. `start` requires `adminListen` on port 7072 or on SEQSVR_ADMIN_PORT.
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 \
    CMD ["node", "/opt/seqsvr/deploy/healthcheck.mjs"]
