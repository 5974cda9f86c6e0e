# values.schema.json checks these values and rejects unknown keys.

# Required. Generate it with `openssl rand -hex 16`, and keep it in your values file. Every installation needs its own.
# An upgrade cannot change it.
clusterId: ''

image:
  # Build deploy/docker/Dockerfile and push the image to your registry.
  repository: seqsvr
  # Default: the chart's appVersion.
  tag: ''
  pullPolicy: ''
  # Such as [{ name: registry-login }].
  pullSecrets: []

# The DNS domain of the Kubernetes cluster. Nodes advertise full names, so that clients in any namespace reach them.
clusterDomain: cluster.local

# RollingUpdate replaces the stores and AllocSvrs by itself. With OnDelete, deploy/rollout.sh does it in a strict order.
updateStrategy: RollingUpdate

# Leaves the pods' user and group to OpenShift, and admits queries to its DNS.
openShift: false

store:
  # 1, 3 or 5. Stores that you add later wait for `seqctl member add`. Run `seqctl member remove` before you lower it.
  replicas: 3
  # How many stores founded the cluster. An upgrade cannot change it. With 0, the chart takes the number from the
  # running release, or else from `replicas`. `helm template` cannot see the release: set it there before you scale.
  initialReplicas: 0
  # The ordinals of initial stores that have lost their volume. They wait for `seqctl member replace`.
  join: []
  # Starts the store pods without a store, for a restore or a forced recovery. Also suspends the backups.
  maintenance: false
  # A deleted store keeps voting while another is unhealthy, until a minute before this ends. At least 120.
  # With Karpenter, keep it well below the node pool's terminationGracePeriod: see docs/operations/kubernetes.md.
  terminationGracePeriodSeconds: 86400
  # More keys for the config files, such as { lease: 5s }: see docs/reference/config.md.
  # Put numbers above 2^53 in quotes.
  config: {}
  # preferred  spreads the stores over machines and zones where it can, and also runs on one machine.
  # machines   keeps a store pending unless it gets its own machine. Use this or the next in production.
  # required   also demands an even spread over the zones, so every machine needs the label topology.kubernetes.io/zone.
  spread: preferred
  # An upgrade cannot change this. With an empty `className`, volumes get the default storage class.
  storage: { size: 8Gi, className: '' }
  # Set no CPU limit on any node: leases keep running out while a process is throttled.
  resources:
    requests: { cpu: 500m, memory: 256Mi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}

# The keys mean the same as under `store`.
alloc:
  # After you lower it, run `seqctl alloc remove` for each AllocSvr that is gone.
  replicas: 3
  config: {}
  spread: preferred
  storage: { size: 1Gi, className: '' }
  # Memory grows with the number of counters in use: see docs/operations/sizing.md.
  resources:
    requests: { cpu: '1', memory: 512Mi }
    limits: { memory: 2Gi }
  nodeSelector: {}
  tolerations: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}

# Gateways serve every counter through one address, which clients outside Kubernetes need.
gateway:
  replicas: 0
  # Set `externalTrafficPolicy: Local` if the policies or the quotas must see the addresses of outside clients.
  service: { type: ClusterIP, annotations: {}, externalTrafficPolicy: '' }
  # More DNS names and IP addresses for the certificate from cert-manager, such as those of a load balancer.
  hosts: []
  # The host:port under which the gateways list themselves. Default: the gateways' Service.
  advertise: ''
  config: {}
  spread: preferred
  resources:
    requests: { cpu: 500m, memory: 256Mi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}

redis:
  # Serves the Redis protocol on port 6379 of the AllocSvrs and gateways.
  enabled: false

tls:
  # cert-manager  issues and renews all certificates.
  # secret        mounts your own Secrets. deploy/k8s/overlays/tls/secrets.sh creates them.
  # none          leaves all ports in plaintext, protected only by the network policies.
  mode: cert-manager
  # For cert-manager: your own issuers, such as { kind: ClusterIssuer, name: internal }. Unless you name a
  # trust bundle, they must put their root into `ca.crt`.
  # By default the chart creates two roots: `peers` for connections between stores, and `callers` for all others.
  issuers: { callers: {}, peers: {} }
  # For cert-manager: ConfigMaps whose key `ca.crt` holds the roots to trust, such as those that trust-manager writes.
  # You need one to replace a root, and for an issuer that knows only its intermediate.
  trustBundles: { callers: '', peers: '' }
  # For your own Secrets: their names. The defaults are seqsvr-store-tls, seqsvr-store-peer-tls and so on.
  # Each holds `ca.crt`. The first three hold POD.crt and POD.key for each pod, and the others `tls.crt` and `tls.key`.
  secrets: { store: '', store-peer: '', alloc: '', gateway: '', admin: '', monitor: '' }
  # A Secret whose key `tokens` lists the callers without certificates: see SECURITY.md.
  tokensSecret: ''

# An idle pod with seqctl, the stores' addresses and an admin's certificate. Whoever may exec into it is an admin.
seqctl:
  # Default: `image.tag`. Keep the newer version here while you roll the nodes back.
  imageTag: ''
  # Mounts the backups at /backup. Backups then run on this pod's machine, so turn it on only while you need them.
  mountBackups: false
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}

backup:
  enabled: true
  schedule: '17 * * * *'
  # How many snapshots to keep.
  keep: 48
  # The chart's own claim outlives `helm uninstall`.
  storage: { size: 8Gi, className: '' }
  existingClaim: ''
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}

networkPolicy:
  enabled: true
  # Who may ask AllocSvrs and gateways for numbers, as NetworkPolicy peers. Add an `ipBlock` for clients outside.
  clients:
    - podSelector:
        matchLabels: { seqsvr/role: client }
      namespaceSelector: {}
  # Who may reach the admin ports, for metrics and the console.
  monitoring:
    - namespaceSelector:
        matchLabels: { seqsvr/role: monitoring }
  # Where pods may send DNS queries. Add an `ipBlock` for a DNS cache on the machine.
  dns:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: kube-system }
  # More egress rules, such as for the nodes of another set.
  extraEgress: []

# Needs the Prometheus operator. Its namespace must match `networkPolicy.monitoring`.
monitoring:
  enabled: false
  # The rules cover every set, so one release for each Prometheus is enough.
  rules: true
  # The label `set` of all metrics, which must be unique in a Prometheus. Default: NAMESPACE/RELEASE.
  set: ''
  interval: 15s
  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
  labels: {}
