import { type Api, keyOf } from './api.ts';
import type { Labels, NetworkPolicy, Peer, Pod, PolicyRule, Selector } from './objects.ts';

const DIRECTIONS = [
  { type: 'Egress', rules: 'egress', peers: 'to', own: 'saddr', other: 'daddr' },
  { type: 'Ingress', rules: 'ingress', peers: 'from', own: 'daddr', other: 'saddr' },
] as const;

/**
 * Translates the NetworkPolicies into an nftables script. `pods` is keyed by address. Traffic of the node itself is not
 * filtered.
 */
export function rulesetOf(api: Api, pods: ReadonlyMap<string, Pod>): string {
  const chains = DIRECTIONS.map((direction) => {
    const lines = [...pods].flatMap(([address, pod]) => {
      const policies = [...api.policies.values()].filter(
        (policy) => policy.spec.policyTypes.includes(direction.type) && governs(policy, pod),
      );
      if (policies.length === 0) return [];
      const own = `ip ${direction.own} ${address}`;
      const allowed = (policy: NetworkPolicy, rule: PolicyRule): string[] => {
        const peers = rule[direction.peers]?.flatMap((peer) => addressesOf(api, pods, policy, peer)) ?? ['0.0.0.0/0'];
        return peers.flatMap((peer) => {
          const ports = portsOf(rule, direction.type === 'Ingress' ? pod : pods.get(peer));
          return ports.map((port) => `${own} ip ${direction.other} ${peer} ${port} accept`);
        });
      };
      return [
        ...policies.flatMap((policy) => (policy.spec[direction.rules] ?? []).flatMap((rule) => allowed(policy, rule))),
        `${own} drop`,
      ];
    });
    return [
      `chain ${direction.rules} {`,
      'type filter hook forward priority 0',
      'ct state established,related accept',
      ...lines,
      '}',
    ];
  });
  return ['table ip policies', 'delete table ip policies', 'table ip policies {', ...chains.flat(), '}', ''].join('\n');
}

function governs({ metadata, spec }: NetworkPolicy, pod: Pod): boolean {
  return metadata.namespace === pod.metadata.namespace && matches(spec.podSelector, pod.metadata.labels);
}

function addressesOf(api: Api, pods: ReadonlyMap<string, Pod>, policy: NetworkPolicy, peer: Peer): string[] {
  if (peer.ipBlock !== undefined) return peer.ipBlock.cidr.includes(':') ? [] : [peer.ipBlock.cidr];
  const isInScope = (namespace = ''): boolean =>
    peer.namespaceSelector === undefined
      ? namespace === policy.metadata.namespace
      : matches(peer.namespaceSelector, api.namespaces.get(keyOf(undefined, namespace))?.metadata.labels);
  return [...pods]
    .filter(([, { metadata }]) => isInScope(metadata.namespace) && matches(peer.podSelector ?? {}, metadata.labels))
    .map(([at]) => at);
}

function portsOf({ ports }: PolicyRule, target: Pod | undefined): string[] {
  if (ports === undefined) return [''];
  const named = target?.spec.containers.flatMap((container) => container.ports ?? []) ?? [];
  return ports.flatMap(({ port, protocol }) => {
    const number = typeof port === 'number' ? port : named.find(({ name }) => name === port)?.containerPort;
    return number === undefined ? [] : [`${protocol.toLowerCase()} dport ${number}`];
  });
}

function matches({ matchLabels = {}, matchExpressions = [] }: Selector, labels: Labels = {}): boolean {
  if (Object.entries(matchLabels).some(([key, value]) => labels[key] !== value)) return false;
  return matchExpressions.every(({ key, operator, values }) => {
    const isFound = labels[key] !== undefined && (values?.includes(labels[key]) ?? true);
    return isFound === (operator === 'In' || operator === 'Exists');
  });
}
