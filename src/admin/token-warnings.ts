import type { GetStatusResponse, TokenSummary } from '../rpc/gen/seqsvr/v1/admin.ts';

/** A gateway reports every 2 s. An older report may come from a process that has ended. */
const GATEWAY_REPORT_MAX_MS = 6_000;

/** The tokens that a node accepts. A gateway's name is NAME@HOST. */
export interface NodeTokens extends TokenSummary {
  readonly name: string;
}

/** Lists the nodes and gateways that report their tokens. */
export function tokensIn(answers: readonly { readonly status: GetStatusResponse | undefined }[]): NodeTokens[] {
  const statuses = answers.flatMap(({ status }) => status ?? []);
  const gateways = statuses
    .flatMap(({ role, vitals }) => (role?.$case === 'store' ? (vitals?.gateways ?? []) : []))
    .filter(({ heardMsAgo }) => heardMsAgo < GATEWAY_REPORT_MAX_MS)
    .map(({ name, host, tokens }) => ({ name: `${name}@${host}`, tokens }));
  const byName = new Map([...statuses, ...gateways].map(({ name, tokens }) => [name, tokens]));
  return [...byName].flatMap(([name, tokens]) => (tokens === undefined ? [] : { name, ...tokens }));
}

/** Returns one sentence that groups the nodes by their tokens, or none if all have the same. */
export function tokenWarnings(nodes: readonly NodeTokens[]): string[] {
  const groups = new Map<number, NodeTokens[]>();
  for (const node of nodes) groups.getOrInsert(node.checksum, []).push(node);
  if (groups.size < 2) return [];
  const parts = [...groups.values()].map((group) => {
    const count = group[0]?.count;
    return `${count} token${count === 1 ? '' : 's'} on ${group.map(({ name }) => name).join(', ')}`;
  });
  return [
    `the nodes accept different tokens (${parts.join('; ')}), so a caller may be rejected after a failover, ` +
      'or a revoked token may still work: unless that is intended, give every node the current token file',
  ];
}
