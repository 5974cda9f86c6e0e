# One AllocSvr: `seqsvr start --config alloc.yaml`. Run any number; each serves a share of the sections from memory.
# Unknown keys are rejected, so a typo cannot go unnoticed.
# Durations need a unit: 500ms, 2s, 5m, 1h. Addresses are host:port, with an IPv6 host in brackets.

# The role of this process: store or alloc. Required.
role: alloc

# This AllocSvr's name, unique in its set: 1 to 63 of [A-Za-z0-9._-]. Required.
# A second process with the same name supersedes the first one.
name: alloc-1

# The cluster id, as in the stores' config files. Stores of other clusters are treated as unreachable.
# Defaults to the id saved in `dataDir`, or else the first cluster that answers.
# cluster: '0123456789abcdef0123456789abcdef'

# The listen address for clients. Required.
listen: 0.0.0.0:7091

# The address that clients dial to reach `listen`. Default: `listen`. Required if that is a wildcard such as 0.0.0.0.
advertise: alloc-1.example.net:7091

# This AllocSvr's failure domain: 1 to 63 of [A-Za-z0-9._-]. Default '' (none).
# Clients see it in the routing table, and the arbiter spreads sections over zones.
zone: rack-1

# The advertised addresses of the stores to contact first. Required. One reachable store is enough to discover the rest.
stores:
  - store-1.example.net:7071
  - store-2.example.net:7071
  - store-3.example.net:7071

# The lease renewal interval: 10ms to 1m, and at most a quarter of the cluster's lease. Default 300ms.
# Unless it is set, an AllocSvr without sections renews half as often.
# renewEvery: 300ms

# The directory where this AllocSvr saves its counters if it stops cleanly without a successor. It must not be shared,
# and is created if missing. Default: none, so after such a stop each uid continues from its section's highest number. A
# handoff to another AllocSvr needs no disk.
dataDir: /var/lib/seqsvr/alloc-1

# How long one raise of max_seq should last at the section's recent rate: 5s to 10m. Default 60s. A shorter time causes
# more writes to the stores; with a longer time, counters jump further after a crash.
raiseAhead: 60s

# Makes every call STRICT: the stores confirm ownership, so ordering does not depend on clocks. Each call then costs a
# round trip to the stores and needs them to have a leader. Set it on every AllocSvr of a set. Default false.
strict: false

# Limits for each caller, across gRPC and HTTP. A caller is identified by its certificate or token, or else by its
# address. The first two keys limit operations (0 to 1000000000) and numbers (0 to 1000000000000; a range takes many at
# once). Default 0, which means no limit. A caller may use the quota for `burst` at once: 1ms to 1m, default 1s.
# Excess calls fail with RESOURCE_EXHAUSTED and a retry delay.
limits:
  operationsPerSecond: 0
  numbersPerSecond: 0
  burst: 1s
  # The largest range (1000 to 1000000) and the largest advance (1 to 1099511627776). Default: these maximums.
  rangeMax: 1000000
  advanceMax: 1099511627776
  # How fast advances and ranges above 1000 may move one uid's counter, and a section's highest counter, across all
  # callers. A counter has 2^63 numbers and never reuses one, so at 2^31 per second it lasts 136 years.
  # 0 to 1000000000000, where 0 means no limit. Default 2147483648.
  uidLiftPerSecond: 2147483648
  sectionLiftPerSecond: 2147483648

# Runs several AllocSvr processes under one supervisor, typically one per core: 1 to 64. They are named alloc-1-1,
# alloc-1-2 and so on. They use consecutive ports starting at those of `listen`, `advertise` and the other listen
# addresses, and separate directories under `dataDir`. The supervisor reports a worker's crash, so its sections move
# immediately. Default: this process is the AllocSvr.
# workers: 4

# The HTTP listen address for metrics and probes. By default there is no admin port and no metrics are collected.
# Without `tls` it serves /metrics, /livez and /readyz to any caller, so keep it on loopback or on a monitoring network.
# These endpoints are read-only.
# adminListen: 127.0.0.1:7092

# The listen address for HTTP/JSON, which serves every counter. Default: none. It accepts the same
# certificates and tokens as `listen` and rejects requests from web pages. docs/http.md describes its endpoints.
# httpListen: 127.0.0.1:7093

# The listen address of the Redis port, which serves every counter. Default: none. It accepts the same certificates
# and tokens as `listen`.
# redisListen: 127.0.0.1:7094

# Makes EXPIRE and its family succeed and do nothing on that port, for keys that expire only to clean up. A rate limiter
# there would stay locked permanently. Default false.
redisIgnoreExpire: false

# Allows ports without TLS to be reachable from other machines. Without this or `tls`, a node starts only if it listens
# on loopback. Keep such ports on a network that only your services can reach. Default false.
insecure: true

# Mutual TLS on all ports and for connections to the stores. The files are reloaded when they change. SECURITY.md
# describes the certificates, and `seqsvr init --tls --tls-dir /etc/seqsvr/tls` creates them. With TLS, `insecure` is
# not needed. By default traffic is plaintext and every caller may do everything.
# tls:
#   ca: /etc/seqsvr/tls/alloc-1/ca.crt
#   cert: /etc/seqsvr/tls/alloc-1/alloc-1.crt
#   key: /etc/seqsvr/tls/alloc-1/alloc-1.key
#   # Tokens for callers without certificates, one `SHA256 ROLE NAME` line each. Default: certificates only.
#   tokens: /etc/seqsvr/tokens
