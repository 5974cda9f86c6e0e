import { groupByHistory, type NodeIdentity } from '../model/identity.js';
import { misdirected } from '../rpc/misdirected.js';
import type { CallLog } from './connection.js';

/** What the node at `address` has said about its history. */
export interface NodeBallot {
  readonly address: string;
  readonly identity: NodeIdentity;
}

export interface ChoiceOptions {
  /** Receives the warning about addresses that were passed over. */
  readonly calls?: CallLog | undefined;
  /** The caller reports other histories itself, so the largest one is chosen even without a majority. */
  readonly reportsOthers?: boolean | undefined;
}

/**
 * Chooses the cluster of a command as a new client does, and returns its ballots. If the endpoints show several
 * histories, one needs a majority of all endpoints, including the silent ones. Otherwise this throws UNAVAILABLE.
 * Ballots from other addresses have no vote. A restored cluster replaces its predecessor. Linked sets are one history,
 * in which the first ballot selects the set.
 */
export function chooseCluster<Vote extends NodeBallot>(
  ballots: readonly Vote[],
  { endpoints, calls, reportsOthers = false }: ChoiceOptions & { readonly endpoints: readonly string[] },
): Vote[] {
  const listed = new Set(endpoints);
  const votesOf = (group: readonly Vote[]): number =>
    [...listed].filter((endpoint) => group.some(({ address }) => address === endpoint)).length;
  const sorted = ballots.toSorted((one, other) => one.address.localeCompare(other.address));
  const groups = groupByHistory(sorted, ({ identity }) => identity).sort((one, other) => votesOf(other) - votesOf(one));
  const [largest = [], second = []] = groups;
  if (!reportsOthers && votesOf(second) > 0 && 2 * votesOf(largest) <= listed.size)
    throw misdirected(
      'cluster',
      `the endpoints belong to different clusters, and none has a majority of them (${describe(sorted)}): ` +
        'remove the wrong ones from --endpoints, SEQSVR_ENDPOINTS or the context',
    );
  const isReplaced = ({ identity: { clusterId } }: Vote): boolean =>
    largest.some(({ identity }) => identity.formerClusterIds?.includes(clusterId));
  const current = ballots.filter((ballot) => largest.includes(ballot) && !isReplaced(ballot));
  const own = current.filter(({ identity }) => identity.clusterId === current[0]?.identity.clusterId);
  const others = sorted.filter((ballot) => !current.includes(ballot));
  if (!reportsOthers && others.length > 0)
    calls?.onWarning?.(`using ${describe(own)}, and ignoring another history: ${describe(others)}`);
  return own;
}

/** Lists the addresses of each founding. */
function describe(ballots: readonly NodeBallot[]): string {
  const foundings = new Map<string, { readonly clusterId: string; readonly addresses: string[] }>();
  for (const { address, identity } of ballots) {
    const key = `${identity.clusterId}/${identity.foundingId}`;
    foundings.set(key, {
      clusterId: identity.clusterId,
      addresses: [...(foundings.get(key)?.addresses ?? []), address],
    });
  }
  return [...foundings.values()]
    .map(({ clusterId, addresses }) => `cluster ${clusterId} at ${addresses.join(', ')}`)
    .join('; ');
}
