# The image of a StoreSvr or an AllocSvr: docker build -f deploy/docker/Dockerfile -t seqsvr .
# NODE_IMAGE: any image with Node 20.19 or newer and npm for the build, and the same or a smaller one to run in.
ARG NODE_IMAGE=node:20-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
RUN npm ci --include=dev --no-audit --no-fund
COPY tsconfig.json LICENSE ./
COPY src src
COPY scripts/assets.mjs scripts/
COPY docs/runbooks docs/runbooks
RUN node node_modules/typescript/bin/tsc -p . && node scripts/assets.mjs && chmod 755 dist/src/cli/main.js && find dist -name '*.map' -delete
RUN npm prune --omit=dev --no-audit --no-fund
# The tree of what is added to the image that it runs in, and an empty data folder, for that is copied with another owner.
RUN mkdir -p /image/opt/seqsvr/dist /image/usr/local/bin /image/etc/seqsvr /data \
  && cp -r package.json LICENSE node_modules /image/opt/seqsvr/ \
  && cp -r dist/src /image/opt/seqsvr/dist/ \
  && ln -s /opt/seqsvr/dist/src/cli/main.js /image/usr/local/bin/seqsvr \
  && ln -s /opt/seqsvr/dist/src/cli/main.js /image/usr/local/bin/seqctl
COPY deploy/docker/healthcheck.mjs deploy/hand-over.mjs /image/opt/seqsvr/deploy/

FROM ${NODE_IMAGE}
LABEL org.opencontainers.image.title="seqsvr" \
  org.opencontainers.image.description="A replicated sequence service" \
  org.opencontainers.image.licenses="Apache-2.0"
ENV NODE_ENV=production
COPY --from=build /image/ /
COPY --from=build --chown=65532:65532 /data/ /var/lib/seqsvr/
# A number, for Kubernetes cannot tell whether a name is root (runAsNonRoot).
USER 65532:65532
# StoreSvr: clients and peers. Both: metrics and probes. AllocSvr: clients, and HTTP.
EXPOSE 7071 7081 7072 7091 7080
VOLUME ["/var/lib/seqsvr"]
# Node itself is process 1: it hears SIGTERM, and the only children it ever has (`workers`) are its own.
ENTRYPOINT ["node", "/opt/seqsvr/dist/src/cli/main.js"]
CMD ["start", "--config", "/etc/seqsvr/config.yaml"]
# Whether the process answers, never whether others do: an orchestrator ends what is unhealthy. Needs `adminListen` on port
# 7072, or the port in SEQSVR_ADMIN_PORT.
HEALTHCHECK --interval=10s --timeout=5s --start-period=20s --retries=3 CMD ["node", "/opt/seqsvr/deploy/healthcheck.mjs"]
