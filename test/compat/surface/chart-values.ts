/** Settings of the chart, as in a values file. */
export type Values = Readonly<Record<string, unknown>>;

/** Switches on the optional objects, so that every other value has something to act on. */
export const BASE: Values = {
  clusterId: '3c1d9e5a7b2f4860a1b3c5d7e9f02468',
  image: { tag: 'base' },
  gateway: { replicas: 2 },
  monitoring: { enabled: true },
};

function placementOf(name: string): Values {
  return {
    nodeSelector: { pool: name },
    tolerations: [{ key: name, operator: 'Exists' }],
    podAnnotations: { team: name },
    podLabels: { tier: name },
  };
}

function nodeOf(name: string): Values {
  return {
    ...placementOf(name),
    spread: 'required',
    resources: { requests: { cpu: '3', memory: '3Gi' }, limits: { memory: '5Gi' } },
    priorityClassName: `${name}-first`,
  };
}

/** Changes of BASE. Between them they set every released value, each where no other value hides its effect. */
export const CHANGES: Readonly<Record<string, Values>> = {
  'sizes, places and names': {
    clusterId: '7a2e4c6f8091b3d5e7f9a1c3b5d70246',
    image: {
      repository: 'registry.example.net/ids',
      tag: 'other',
      pullPolicy: 'Always',
      pullSecrets: [{ name: 'login' }],
    },
    clusterDomain: 'east.example',
    updateStrategy: 'OnDelete',
    store: {
      ...nodeOf('stores'),
      replicas: 5,
      initialReplicas: 3,
      terminationGracePeriodSeconds: 600,
      join: [1],
      config: { lease: '5s' },
      storage: { size: '20Gi', className: 'fast' },
    },
    alloc: { ...nodeOf('allocs'), replicas: 4, config: { strict: true }, storage: { size: '2Gi', className: 'local' } },
    gateway: {
      ...nodeOf('gateways'),
      replicas: 3,
      service: { type: 'LoadBalancer', annotations: { internal: 'yes' }, externalTrafficPolicy: 'Local' },
      hosts: ['ids.example.net', '203.0.113.7'],
      advertise: 'front.example.net:7091',
      config: { limits: { operationsPerSecond: 100 } },
    },
    redis: { enabled: true },
    tls: {
      issuers: { callers: { kind: 'ClusterIssuer', name: 'callers' }, peers: { name: 'peers', group: 'example.net' } },
      tokensSecret: 'tokens',
      trustBundles: { callers: 'caller-roots', peers: 'peer-roots' },
    },
    seqctl: { ...placementOf('tools'), imageTag: 'newer', mountBackups: true },
    backup: { ...placementOf('backups'), schedule: '5 4 * * *', keep: 7, storage: { size: '9Gi', className: 'cold' } },
    networkPolicy: {
      clients: [{ ipBlock: { cidr: '192.0.2.0/24' } }],
      monitoring: [{ ipBlock: { cidr: '198.51.100.0/24' } }],
      dns: [{ ipBlock: { cidr: '203.0.113.53/32' } }],
      extraEgress: [{ to: [{ ipBlock: { cidr: '203.0.113.128/25' } }] }],
    },
    monitoring: { set: 'east', interval: '1m', labels: { prometheus: 'main' } },
  },
  'own Secrets, an own claim and maintenance': {
    openShift: true,
    store: { maintenance: true, spread: 'machines' },
    tls: {
      mode: 'secret',
      secrets: { store: 'a', 'store-peer': 'b', alloc: 'c', gateway: 'd', admin: 'e', monitor: 'f' },
    },
    backup: { existingClaim: 'kept' },
    monitoring: { rules: false },
  },
  'everything switched off': {
    gateway: { replicas: 0 },
    tls: { mode: 'none' },
    backup: { enabled: false },
    networkPolicy: { enabled: false },
    monitoring: { enabled: false },
  },
};
