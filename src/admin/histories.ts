import { SeqError } from '../base/errors.ts';
import { groupByHistory, type NodeIdentity, nodeIdentityOf } from '../model/identity.ts';
import type { RoutingTable } from '../model/routing.ts';
import { NO_SETS } from '../model/sets.ts';
import { setMapFromWire, tableFromWire } from '../rpc/codec/model.ts';
import type { GetRouteResponse } from '../rpc/gen/seqsvr/v1/seq.ts';
import { type Inspection, leaderAmong, type NodeAnswer, type QueryOptions, type Split } from './cluster-health.ts';
import { discoverRoute } from './discovery.ts';

/** The history to which the node at `address` belongs, according to its own routing table. */
export interface Sighting {
  readonly address: string;
  readonly table: RoutingTable;
  readonly identity: NodeIdentity;
}

/**
 * Decides whether the nodes belong to several histories, and which nodes are stray. Returns the inspection of the
 * history that prevails, or else `first`, without the statuses of the other histories. `others` began at other
 * endpoints.
 */
export function judgeHistories(
  sightings: readonly Sighting[],
  [first, ...others]: readonly [Inspection, ...Inspection[]],
): Inspection {
  const groups = historiesOf(sightings);
  if (groups.length < 2) return first;
  const inspections = [first, ...others];
  const strongest = groups.find((group) => groups.every((other) => other === group || outweighs(group, other)));
  // A restored cluster also answers calls for its predecessor, so `first` has its statuses.
  const restored = strongest?.find(({ identity }) => identity.formerClusterIds?.includes(first.table.clusterId ?? ''));
  const prevailing =
    inspections.find((inspection) => strongest !== undefined && isOf(strongest, inspection)) ??
    (restored && { ...first, table: restored.table });
  const own = prevailing ?? first;
  const foreign = groups.filter((group) => !isOf(group, own));
  const answers = inspections.flatMap((inspection) => inspection.answers);
  const nameOf = ({ address, table }: Sighting): string | undefined =>
    nameAt(address, own.table) ??
    nameAt(address, table) ??
    answers.find((answer) => answer.address === address && answer.status !== undefined)?.status?.name;
  const describe = (group: readonly Sighting[]): string =>
    `${group.map((node) => `${nameOf(node) ?? 'the node'} at ${node.address}`).join(', ')} (${originOf(group, own)})`;
  // A replicated cluster that is merely among the endpoints has a quorum of its own to lose.
  const strays = foreign
    .flat()
    .filter(
      (node) =>
        node.table.stores.length === 1 ||
        own.answers.some(({ address }) => address === node.address) ||
        isSucceeded(node, sightings),
    )
    .map((node) => ({ name: nameOf(node), address: node.address }));
  const fact = `the nodes belong to ${groups.length} histories, so numbers can repeat`;
  const split: Split =
    prevailing === undefined
      ? { strays: [], problem: `${fact}. It is unclear which is right: ${groups.map(describe).join(' or ')}` }
      : { strays, problem: `${fact}. Stray: ${foreign.map(describe).join('; ')}` };
  const hidden = (answer: NodeAnswer): NodeAnswer =>
    foreign.flat().some(({ address }) => address === answer.address)
      ? { address: answer.address, status: undefined, error: 'a node of another history has its address' }
      : answer;
  return { table: own.table, answers: own.answers.map(hidden), split };
}

interface HistorySources {
  /** Calls fetchSighting for each address. */
  readonly sight: (addresses: readonly string[]) => Promise<Sighting[]>;
  readonly endpoints?: readonly string[];
  /** Inspects the cluster of a table that came from one of `endpoints`. */
  readonly inspect?: (table: RoutingTable) => Promise<Inspection>;
}

/**
 * Looks for other histories among the endpoints and the inspected nodes. Routing tables can be large, so it asks every
 * node only once it has found two histories.
 */
export async function withHistories(
  first: Inspection,
  { sight, endpoints = [], inspect }: HistorySources,
): Promise<Inspection> {
  const doubtful = [
    ...endpoints.filter((endpoint) =>
      first.answers.every(({ address, isForeign }) => address !== endpoint || isForeign),
    ),
    ...reachedIn(first).flatMap((answer) => (isConfirmed(answer, first) ? [] : answer.address)),
  ];
  if (doubtful.length === 0) return first;
  const stores = first.answers.filter(({ status }) => status?.role?.$case === 'store');
  const asked = new Set([...doubtful, ...stores.map(({ address }) => address)]);
  const sightings = await sight([...asked]);
  const groups = historiesOf(sightings);
  if (groups.every((group) => isOf(group, first))) return first;
  const inspections: [Inspection, ...Inspection[]] = [first];
  for (const group of groups) {
    const entry = group.find(({ address }) => endpoints.includes(address));
    if (inspect && entry && !isOf(group, first)) inspections.push(await inspect(entry.table));
  }
  const rest = new Set(inspections.flatMap(reachedIn).flatMap(({ address }) => (asked.has(address) ? [] : address)));
  return judgeHistories([...sightings, ...(await sight([...rest]))], inspections);
}

/** Returns nothing for a node that does not respond or waits to join. The pool must target no cluster. */
export async function fetchSighting(address: string, options: QueryOptions): Promise<Sighting[]> {
  try {
    return sightingsIn(await discoverRoute(address, options), address);
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}

/** Returns nothing if the reply does not name a history. */
export function sightingsIn({ routing, sets }: GetRouteResponse, address: string): Sighting[] {
  const table = routing && tableFromWire(routing);
  if (table === undefined) return [];
  const identity = nodeIdentityOf(table, sets === undefined ? NO_SETS : setMapFromWire(sets));
  return identity === undefined ? [] : [{ address, table, identity }];
}

function historiesOf(sightings: readonly Sighting[]): Sighting[][] {
  const sorted = sightings.toSorted((one, other) => one.address.localeCompare(other.address));
  // An AllocSvr moves on to a restored cluster by itself, but a store from before the restore never does.
  const isAlloc = ({ address, table }: Sighting): boolean => table.allocs.some((alloc) => alloc.address === address);
  const succeeded = sorted.filter((node) => isSucceeded(node, sorted));
  const former = succeeded.every(isAlloc) ? [] : succeeded;
  const current = sorted.filter((node) => !former.includes(node));
  return [current, former].flatMap((nodes) => groupByHistory(nodes, ({ identity }) => identity));
}

/** Whether the cluster of any of `others` was restored from that of the node. */
function isSucceeded({ identity: { clusterId } }: Sighting, others: readonly Sighting[]): boolean {
  return others.some(({ identity }) => identity.formerClusterIds?.includes(clusterId));
}

/**
 * A restored cluster always prevails over its predecessor. Otherwise two facts speak for a history: more of its stores
 * respond, and it lists an address of the other as a member's. If they disagree, neither history prevails, because the
 * operator would be told to stop the wrong nodes.
 */
function outweighs(one: readonly Sighting[], other: readonly Sighting[]): boolean {
  if (one.some((node) => isSucceeded(node, other))) return false;
  if (other.some((node) => isSucceeded(node, one))) return true;
  const storeCount = (group: readonly Sighting[]): number =>
    group.filter(({ address, table }) => table.stores.some((store) => store.address === address)).length;
  const lists = (group: readonly Sighting[], nodes: readonly Sighting[]): number =>
    Number(group.some(({ table }) => nodes.some(({ address }) => nameAt(address, table) !== undefined)));
  return Math.sign(storeCount(one) - storeCount(other)) + lists(one, other) - lists(other, one) > 0;
}

function isOf(group: readonly Sighting[], { table }: Inspection): boolean {
  return group.some(
    ({ identity }) => identity.clusterId === table.clusterId && identity.foundingId === table.foundingId,
  );
}

function nameAt(address: string, { stores, allocs }: RoutingTable): string | undefined {
  return stores.find((store) => store.address === address)?.name ?? allocs.find((one) => one.address === address)?.id;
}

function originOf(group: readonly Sighting[], own: Inspection): string {
  const id = group[0]?.identity.clusterId;
  if (own.table.formerClusterIds?.includes(id ?? '')) return `cluster ${id}, which a restore has replaced`;
  return id === own.table.clusterId && !isOf(group, own) ? 'another founding of the same cluster id' : `cluster ${id}`;
}

/** Returns the answers of running nodes. Another cluster is free to use the address of a removed AllocSvr. */
function reachedIn({ table, answers }: Inspection): NodeAnswer[] {
  const allocs = answers.flatMap(({ status }) => (status?.role?.$case === 'store' ? status.role.value.allocs : []));
  const isInUse = (address: string): boolean =>
    table.stores.some((store) => store.address === address) ||
    allocs.some((alloc) => alloc.address === address && !(alloc.isRemoved ?? alloc.state === 'gone'));
  return answers.filter(({ address, status, isForeign }) => status !== undefined || (isForeign && isInUse(address)));
}

/** Whether the leader knows this store's data directory, or this AllocSvr has a table of the same generation. */
function isConfirmed({ status }: NodeAnswer, { table, answers }: Inspection): boolean {
  const role = status?.role;
  if (role?.$case === 'alloc') return Number(role.value.routingVersion?.generation) === table.version.generation;
  return leaderAmong(answers)?.members.some(({ nodeUuid }) => nodeUuid === role?.value.nodeUuid) ?? false;
}
