import { groupByHistory, type NodeIdentity } from '../model/identity.ts';
import { misdirected } from '../rpc/misdirected.ts';

/** What the node at `address` has said about its history. */
export interface NodeBallot {
  readonly address: string;
  readonly identity: NodeIdentity;
}

export interface ChoiceOptions {
  /** Receives the warning about addresses that were passed over. */
  readonly calls?: { readonly onWarning?: (warning: string) => void } | undefined;
  /** The caller reports other histories itself, so the largest one is chosen even without a majority. */
  readonly reportsOthers?: boolean | undefined;
}

/**
 * Chooses the cluster of a command as a new client does, and returns its ballots. Throws UNAVAILABLE if the endpoints
 * show several histories, and none has a majority.
 */
export function chooseCluster<Vote extends NodeBallot>(
  ballots: readonly Vote[],
  { endpoints, calls, reportsOthers = false }: ChoiceOptions & { readonly endpoints: readonly string[] },
): Vote[] {
  // Sorting makes a tie and the messages independent of the endpoints' order.
  const sorted = ballots.toSorted((one, other) => one.address.localeCompare(other.address));
  const { winner, isContested } = countVotes(sorted, new Set(endpoints));
  if (isContested && !reportsOthers)
    throw misdirected(
      'cluster',
      `the endpoints belong to different clusters, and none has a majority of them (${describe(sorted)}): ` +
        'remove the wrong ones from --endpoints, SEQSVR_ENDPOINTS or the context',
    );
  const accepted = withoutReplacedClusters(ballots.filter((ballot) => winner.includes(ballot)));
  const chosen = ofFirstSet(accepted);
  const ignored = sorted.filter((ballot) => !accepted.includes(ballot));
  if (ignored.length > 0 && !reportsOthers)
    calls?.onWarning?.(`using ${describe(chosen)}, and ignoring another history: ${describe(ignored)}`);
  return chosen;
}

/**
 * Returns the ballots of the history with the most endpoints. Other addresses have no vote. If a second history has a
 * vote too, the winner is contested unless it has a majority of all endpoints, including the silent ones.
 */
function countVotes(
  ballots: readonly NodeBallot[],
  endpoints: ReadonlySet<string>,
): { readonly winner: readonly NodeBallot[]; readonly isContested: boolean } {
  const votesOf = (history: readonly NodeBallot[]): number =>
    [...endpoints].filter((endpoint) => history.some(({ address }) => address === endpoint)).length;
  const histories = groupByHistory(ballots, ({ identity }) => identity);
  const [winner = [], runnerUp = []] = histories.sort((one, other) => votesOf(other) - votesOf(one));
  return { winner, isContested: votesOf(runnerUp) > 0 && 2 * votesOf(winner) <= endpoints.size };
}

/** A restored cluster replaces its predecessor, however many nodes that one still has. */
function withoutReplacedClusters<Vote extends NodeBallot>(history: readonly Vote[]): Vote[] {
  const replacedIds = new Set(history.flatMap(({ identity }) => identity.formerClusterIds ?? []));
  return history.filter(({ identity }) => !replacedIds.has(identity.clusterId));
}

/** Linked sets are one history. A command works on the set of its first endpoint. */
function ofFirstSet<Vote extends NodeBallot>(history: readonly Vote[]): Vote[] {
  return history.filter(({ identity }) => identity.clusterId === history[0]?.identity.clusterId);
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
