# One StoreSvr: `seqsvr start --config store.yaml`. A set is bootstrapped with 1, 3 or 5 stores, which form one Raft
# group. Use `seqctl member` to add and remove stores later.
# Unknown keys are rejected, so a typo cannot go unnoticed.
# Durations need a unit: 500ms, 2s, 5m, 1h. Addresses are host:port, with an IPv6 host in brackets.

# The role of this process: store or alloc. Required.
role: store

# This node's name in logs and tools: 1 to 63 of [A-Za-z0-9._-]. Required. For an initial member, it must match the
# entry under `members`.
name: store-1

# The cluster id: 32 hex digits in quotes. It is the same for all stores and never changes. Required.
# Generate one with `openssl rand -hex 16`. A data directory from another cluster is rejected.
cluster: '0123456789abcdef0123456789abcdef'

# This store's Raft node id, a whole number from 1 that appears under `members`. Required for an initial member.
# Omit it with `join: true`, because a joining store picks its own id and saves it in its data directory.
nodeId: 1

# Set this to join an existing cluster. A store with an empty data directory then never bootstraps. It waits for `seqctl
# member add` or `member replace`, copies the data from the other stores, and votes once it has caught up.
# Omit `nodeId`, set `advertise` and `peerAdvertise`, and use the cluster's `geometry`.
# `seqctl member config` writes such a file.
# Keep the key in the file afterwards. Default false, which means an initial member.
# join: true

# The directory for the log and state, on a disk that honours fsync. Required. Each process needs its own.
# A relative path is resolved against the working directory.
dataDir: /var/lib/seqsvr/store-1

# The listen address for AllocSvrs, clients and tools. Required.
listen: 0.0.0.0:7071

# The listen address for the other stores. Required.
peerListen: 0.0.0.0:7081

# The address that callers dial to reach `listen`. It defaults to, and must equal, this store's `address` under
# `members`. Required with `join: true`.
advertise: store-1.example.net:7071

# The address that other stores dial to reach `peerListen`. It defaults to, and must equal, this store's `peerAddress`
# under `members`. Required with `join: true`.
peerAdvertise: store-1.example.net:7081

# Required. Every initial member has the same list of all 1, 3 or 5 initial voters, including itself.
# A joining store (`join: true`) lists 1 to 16 stores to contact first, and need not list itself. Once a store is a
# member, it uses the committed list (`seqctl member list`), and this list only helps it to find its peers.
#   id           its Raft node id, from 1
#   name         its name
#   peerAddress  host:port that other stores dial
#   address      host:port that AllocSvrs, clients and tools dial
members:
  - id: 1
    name: store-1
    peerAddress: store-1.example.net:7081
    address: store-1.example.net:7071
  - id: 2
    name: store-2
    peerAddress: store-2.example.net:7081
    address: store-2.example.net:7071
  - id: 3
    name: store-3
    peerAddress: store-3.example.net:7081
    address: store-3.example.net:7071

# The uids of this set and how they are divided into sections. Fixed at bootstrap, and the same for all stores.
geometry:
  # First uid, inclusive: 0 to 18446744073709551615, in quotes above 9007199254740991. Default 0.
  firstUid: 0
  # Last uid, inclusive. Default 4294967295 (2^32 - 1).
  lastUid: 4294967295
  # Consecutive uids that share one max_seq: 1 to 10000000. Default 100000. A set has at most 1,000,000 sections.
  uidsPerSection: 100000

# The next four keys apply only at bootstrap. A later edit is ignored, with a warning in the log.
# How long an AllocSvr may serve after a confirmed renewal: 50ms to 10m. Default 2600ms, or more if a longer `election`
# requires it. A longer lease survives longer store outages; a shorter one moves a dead AllocSvr's sections sooner.
# It must outlast two election rounds: lease > 4 x election.
lease: 2600ms

# The maximum rate error of any clock in the cluster, such as '1%' or '10000ppm'; at most 20%. Default 8.5%, because
# chrony slews a clock by up to 8.3% unless `maxslewrate` limits it. `seqctl doctor` checks this machine.
# The arbiter waits lease x (1 + drift) / (1 - drift) + leaseMargin before it reassigns a silent owner's sections.
drift: 8.5%

# A safety margin added to the arbiter's wait: 0ms to 60s. Default 100ms.
leaseMargin: 100ms

# How much a raise adds to max_seq while a section's rate is unknown: 1 to 4294967296. Default 10000.
# A crash skips at most what was raised and not used; a smaller value means more writes.
raiseBy: 10000

# How many counters the keys of a new cluster are hashed to: 0 to 2147483648. Fixed at bootstrap. With 0,
# `seqctl keys enable` can create them later.
# keySlots: 67108864

# How long a writer may take from asking for a number until its record is visible: 100ms to 1h. After bootstrap it can
# only be raised, with `seqctl lease set`.
# writeTimeout: 10s

# How many applied entries the log keeps: 1 to 1000000. Default 10000. A member that falls further behind receives a
# snapshot.
keepLogEntries: 10000

# How many AllocSvrs a new cluster waits for before it assigns sections: 0 to 1000. Default 0, which waits half a
# second. The cluster stops waiting 3 seconds after the latest registration. The registered AllocSvrs then receive all
# sections, and later ones receive their share gradually.
awaitAllocs: 0

# After a stop of over two minutes, the data may be an old copy, so every counter skips at least this many numbers for
# each second: 0 to 1000000. Default 1000. 0 turns that off. Use the same value for all stores.
jumpRate: 1000

# Starts a new cluster with the policy `primary-standby` and these AllocSvrs as standbys. If all are named, any one of
# them is active. It has no effect once any policy was set. Default: none, which means the policy `balanced`.
# standbys: [alloc-1, alloc-2, alloc-3]

# The Raft heartbeat interval: at least 1ms, and at most a third of `election`. Default 100ms.
heartbeat: 100ms

# The minimum election timeout. The maximum is twice this value. Default 500ms.
election: 500ms

# The HTTP listen address for metrics and probes. By default there is no admin port and no metrics are collected.
# Without `tls` it serves /metrics, /livez and /readyz to any caller, so keep it on loopback or on a monitoring network.
# These endpoints are read-only.
# adminListen: 127.0.0.1:7072

# Allows ports without TLS to be reachable from other machines. Without this or `tls`, a node starts only if it listens
# on loopback. Keep such ports on a network that only your services can reach. Default false.
insecure: true

# Mutual TLS on all ports and for connections to the stores. The files are reloaded when they change. SECURITY.md
# describes the certificates, and `seqsvr init --tls --tls-dir /etc/seqsvr/tls` creates them. With TLS, `insecure` is
# not needed. By default traffic is plaintext and every caller may do everything.
# tls:
#   ca: /etc/seqsvr/tls/store-1/ca.crt
#   cert: /etc/seqsvr/tls/store-1/store-1.crt
#   key: /etc/seqsvr/tls/store-1/store-1.key
#   # Tokens for callers without certificates, one `SHA256 ROLE NAME` line each. Default: certificates only.
#   tokens: /etc/seqsvr/tokens
#   # The files for connections between stores, with a separate CA.
#   peer:
#     ca: /etc/seqsvr/tls/store-1/peers/ca.crt
#     cert: /etc/seqsvr/tls/store-1/peers/store-1.crt
#     key: /etc/seqsvr/tls/store-1/peers/store-1.key
