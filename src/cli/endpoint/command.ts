import { budgetOf, systemClock } from '../../base/clock.ts';
import { formatAge } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { NO_CLUSTER } from '../../model/no-cluster.ts';
import { storeFaultOf } from '../../model/store-health.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import type { AllocStatus, GetStatusResponse, StoreStatus } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { fetchStatuses, type Health, type NodeAnswer } from '../../admin/cluster-health.ts';
import { ATTEMPT_LIMIT_MS } from '../../admin/cluster-search.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, type ConnectionArgs, parseConnection } from '../connect/connection.ts';
import { combinedHealth, exitOfHealth } from '../print/health.ts';
import { inspectCluster } from '../../admin/inspection.ts';
import { numberText, print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { withSession } from '../connect/session.ts';
import type { SeenStore } from '../../admin/store-finder.ts';
import type { Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const ALL_NODES = {
  type: 'boolean',
  default: false,
  describe: 'Query all nodes of the cluster, not only --endpoints',
} as const;

/** The interval between two polls of the state hashes. */
const POLL_EVERY_MS = 100;
/** Polling is limited because busy stores may never be observed at the same index. */
const POLLS_MAX = 20;

/** `seqctl endpoint ...` */
export const endpointCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 endpoint health --cluster': 'Check the health of all nodes' },
  seeAlso: ['cluster status', 'member list'],
  commands: [
    defineCommand({
      usage: 'health',
      summary: 'Check the health of each endpoint',
      options: { ...WATCH_OPTIONS, cluster: ALL_NODES },
      examples: {
        '$0 endpoint health --cluster': 'Check all nodes (exit code 0 healthy, 4 degraded, 3 unavailable or unknown)',
        '$0 endpoint health --endpoints 10.0.0.4:7071': 'Check one node, even if its cluster is down',
      },
      hasIds: true,
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) =>
          endpointHealth({ ...connection, allNodes: args.cluster }, buffered),
        ),
    }),
    defineCommand({
      usage: 'status',
      summary: 'Show the role, term, log position, lease and version of each endpoint',
      options: { ...WATCH_OPTIONS, cluster: ALL_NODES },
      examples: { '$0 endpoint status --cluster -o wide': 'Include process IDs, log lengths and reasons' },
      hasIds: true,
      run: (args, streams) =>
        watching(args, streams, async (connection, buffered) =>
          endpointStatus({ ...connection, allNodes: args.cluster }, buffered),
        ),
    }),
    defineCommand({
      usage: 'hash',
      summary: 'Compare the state hashes of all stores at the same log index',
      examples: { '$0 endpoint hash': 'Check consistency (exit code 4 if stores differ)' },
      run: (args, streams) => endpointHash(parseConnection(args), streams),
    }),
  ],
});

interface EndpointArgs extends ConnectionArgs {
  /** Query all nodes of the cluster, not only the given endpoints. */
  readonly allNodes: boolean;
}

/** `seqctl endpoint health` */
function endpointHealth(args: EndpointArgs, streams: Streams): Promise<number> {
  return printEndpoints(args, streams, { kind: 'EndpointHealth', columns: HEALTH_COLUMNS });
}

/** `seqctl endpoint status` */
function endpointStatus(args: EndpointArgs, streams: Streams): Promise<number> {
  return printEndpoints(args, streams, { kind: 'EndpointStatus', columns: STATUS_COLUMNS });
}

/** `seqctl endpoint hash`. Exits with 4 if two stores differ, and with 3 if they could not be compared. */
export function endpointHash(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const comparison = new HashComparison();
    for (let poll = 0; poll < POLLS_MAX && finder.leftMs > 0; poll += 1) {
      comparison.add(await finder.search());
      if (comparison.rows.length > 1 && comparison.rows.every(({ verdict }) => verdict !== 'alone')) break;
      await finder.pause(POLL_EVERY_MS);
    }
    const { rows } = comparison;
    print(streams.output, args.output, {
      kind: 'EndpointHash',
      body: { endpoints: rows },
      table: renderTable(HASH_COLUMNS, rows, args.output),
    });
    if (rows.some(({ verdict }) => verdict === 'differs')) {
      streams.output.talk(
        'two stores have different states at the same index: one of them is corrupt, see OPERATIONS.md',
      );
      return EXIT.unhealthy;
    }
    if (rows.every(({ verdict }) => verdict === 'same')) return EXIT.ok;
    streams.output.talk(
      rows.length === 1
        ? 'only one store answered, so there is nothing to compare'
        : 'some stores were never observed at the same index as another, which can happen under load; try again',
    );
    return EXIT.unreachable;
  });
}

/** Queries each endpoint separately, so that a dead one does not affect the others. */
async function printEndpoints(
  args: EndpointArgs,
  { output }: Streams,
  how: { readonly kind: string; readonly columns: readonly TableColumn<EndpointRow>[] },
): Promise<number> {
  const leftMs = budgetOf(args.timeoutMs, systemClock);
  return withSession({ ...args, skipsProbe: true }, async ({ pool }) => {
    const endpoints = args.allNodes ? await everyNode(args, pool) : args.endpoints;
    const timeoutMs = args.isTimeoutGiven ? leftMs() : ATTEMPT_LIMIT_MS;
    const results = await Promise.all(
      endpoints.map(async (endpoint) => {
        const startMs = systemClock.nowMs();
        const [answer] = await fetchStatuses([endpoint], { pool, clock: systemClock, timeoutMs });
        if (answer === undefined) throw new SeqError('PROTOCOL', `${endpoint} returned neither a status nor an error`);
        return { code: answer.code, row: endpointRow(answer, systemClock.nowMs() - startMs) };
      }),
    );
    const rows = results.map(({ row }) => row);
    const health = combinedHealth(rows.map((row) => row.health));
    print(output, args.output, {
      kind: how.kind,
      body: { health, endpoints: rows },
      table: renderTable(how.columns, rows, args.output),
    });
    // If the caller lacks permission, the result says nothing about health, so exit with "denied".
    const isDenied = results.some(({ code }) => code === 'UNAUTHENTICATED' || code === 'PERMISSION_DENIED');
    return isDenied ? EXIT.denied : exitOfHealth(health);
  });
}

async function everyNode(args: EndpointArgs, pool: ChannelPool): Promise<string[]> {
  const { answers } = await inspectCluster(args.endpoints, { ...args, pool, clock: systemClock });
  return answers.map(({ address }) => address);
}

/** How a hash compares with other stores' at the same index. 'alone' means that no common index was observed. */
type HashVerdict = 'same' | 'differs' | 'alone';

/** One row of `seqctl endpoint hash`. */
interface HashRow {
  readonly name: string;
  readonly endpoint: string;
  readonly appliedIndex: bigint;
  readonly stateHash: string;
  readonly verdict: HashVerdict;
  /** The log index of the comparison. `undefined` if there was none. */
  readonly comparedAt: bigint | undefined;
}

const HASH_COLUMNS: readonly TableColumn<HashRow>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'APPLIED', cell: ({ appliedIndex }) => String(appliedIndex) },
  { title: 'HASH', cell: ({ stateHash }) => stateHash },
  { title: 'VERDICT', cell: ({ verdict }) => verdict },
  {
    title: 'COMPARED-AT',
    isWide: true,
    cell: ({ comparedAt }) => (comparedAt === undefined ? '' : String(comparedAt)),
  },
];

/**
 * Compares the state hashes of stores that keep applying entries. Hashes are comparable only at equal indexes, so all
 * samples are kept until each store shares an index with another.
 */
export class HashComparison {
  /** State hashes by applied index, then by store address. */
  readonly #seen = new Map<bigint, Map<string, string>>();
  readonly #last = new Map<string, SeenStore>();

  /** Records one sample of each store. Skips stores that are quarantined or have applied nothing. */
  add(stores: readonly SeenStore[]): void {
    for (const store of stores) {
      const { appliedIndex, stateHash, quarantine } = store.store;
      if (appliedIndex === 0n || stateHash === '' || quarantine !== undefined) continue;
      // A store that was reached at two addresses must not confirm its own hash.
      if (stores.some((other) => other !== store && other.address === store.store.address)) continue;
      this.#last.set(store.address, store);
      this.#seen.getOrInsert(appliedIndex, new Map()).set(store.address, stateHash);
    }
  }

  get rows(): HashRow[] {
    return [...this.#last.values()]
      .map(({ address, status, store }): HashRow => {
        const { appliedIndex, stateHash } = store;
        return { name: status.name, endpoint: address, appliedIndex, stateHash, ...this.#compare(address) };
      })
      .sort((one, other) => one.name.localeCompare(other.name, 'en', { numeric: true }));
  }

  /** One difference outweighs any number of equal digests. */
  #compare(address: string): { readonly verdict: HashVerdict; readonly comparedAt: bigint | undefined } {
    let sameAt: bigint | undefined;
    for (const [index, hashes] of this.#seen) {
      const own = hashes.get(address);
      if (own === undefined || hashes.size < 2) continue;
      if ([...hashes.values()].some((hash) => hash !== own)) return { verdict: 'differs', comparedAt: index };
      sameAt = index;
    }
    return { verdict: sameAt === undefined ? 'alone' : 'same', comparedAt: sameAt };
  }
}

/**
 * One row of `seqctl endpoint health` and `endpoint status`. Unknown or inapplicable values are `undefined` and omitted
 * from JSON.
 */
interface EndpointRow {
  readonly endpoint: string;
  readonly health: Health;
  /** The round-trip time. */
  readonly tookMs: number;
  /** Why the node is not healthy. Empty if it is healthy. */
  readonly reason: string;
  readonly name?: string | undefined;
  readonly role?: 'store' | 'alloc' | undefined;
  /** A voter's Raft role, another store's standing, or an AllocSvr's 'serving' or 'noLease'. */
  readonly state?: string | undefined;
  readonly clusterId?: string | undefined;
  readonly version?: string | undefined;
  readonly pid?: number | undefined;
  readonly uptimeMs?: number | undefined;
  readonly term?: bigint | undefined;
  readonly lastIndex?: bigint | undefined;
  readonly commitIndex?: bigint | undefined;
  readonly appliedIndex?: bigint | undefined;
  /** How many entries the store's log retains. */
  readonly logEntries?: bigint | undefined;
  /** The size of the store's data directory. */
  readonly dataBytes?: bigint | undefined;
  readonly diskFreeBytes?: bigint | undefined;
  readonly sections?: number | undefined;
  readonly leaseLeftMs?: number | undefined;
}

const HEALTH_COLUMNS: readonly TableColumn<EndpointRow>[] = [
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'NAME', cell: ({ name }) => name ?? '' },
  { title: 'HEALTH', cell: ({ health }) => health },
  { title: 'TOOK', cell: ({ tookMs }) => `${tookMs}ms` },
  { title: 'REASON', cell: ({ reason }) => reason },
];

const STATUS_COLUMNS: readonly TableColumn<EndpointRow>[] = [
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'NAME', cell: ({ name }) => name ?? '' },
  { title: 'ROLE', cell: ({ role }) => role ?? '' },
  { title: 'HEALTH', cell: ({ health }) => health },
  { title: 'STATE', cell: ({ state }) => state ?? '' },
  { title: 'TOOK', cell: ({ tookMs }) => `${tookMs}ms` },
  { title: 'TERM', cell: ({ term }) => numberText(term) },
  {
    title: 'LAST/COMMIT/APPLIED',
    cell: ({ lastIndex, commitIndex, appliedIndex }) => joined(lastIndex, commitIndex, appliedIndex),
  },
  { title: 'SECTIONS', cell: ({ sections }) => numberText(sections) },
  { title: 'LEASE-LEFT', cell: ({ leaseLeftMs }) => (leaseLeftMs === undefined ? '' : `${leaseLeftMs}ms`) },
  { title: 'DATA', cell: ({ dataBytes }) => sizeText(dataBytes) },
  { title: 'VERSION', cell: ({ version }) => version ?? '' },
  { title: 'UPTIME', cell: ({ uptimeMs }) => (uptimeMs === undefined ? '' : formatAge(uptimeMs)) },
  { title: 'LOG', isWide: true, cell: ({ logEntries }) => numberText(logEntries) },
  { title: 'DISK-FREE', isWide: true, cell: ({ diskFreeBytes }) => sizeText(diskFreeBytes) },
  { title: 'PID', isWide: true, cell: ({ pid }) => numberText(pid) },
  { title: 'CLUSTER', isWide: true, cell: ({ clusterId }) => clusterId ?? '' },
  { title: 'REASON', isWide: true, cell: ({ reason }) => reason },
];

export function endpointRow({ address, status, error, connectionFault }: NodeAnswer, tookMs: number): EndpointRow {
  const row = { endpoint: address, tookMs: Math.round(tookMs) };
  if (status === undefined) {
    // A refused connection proves that the node is down. After a timeout or a denial, it may still be serving.
    return { ...row, health: connectionFault === 'refused' ? 'unavailable' : 'unknown', reason: error };
  }
  const { name, clusterId, version, pid, uptimeMs, role } = status;
  const node = { ...row, name, clusterId, version, pid, uptimeMs: Number(uptimeMs) };
  if (role?.$case === 'store') return { ...node, ...storeFields(role.value), ...storeHealth(role.value) };
  if (role?.$case === 'alloc') return { ...node, ...allocFields(role.value), ...allocHealth(role.value, status) };
  return { ...node, health: 'unknown', reason: 'it does not report its role' };
}

function storeFields(store: StoreStatus) {
  const { term, lastIndex, commitIndex, appliedIndex, firstIndex, standing, raftRole, dataBytes, diskFreeBytes } =
    store;
  const isVoting = standing === 'voter' || standing === 'leaving';
  return {
    role: 'store' as const,
    state: isVoting || store.awaitsCreation ? raftRole : standing,
    term,
    lastIndex,
    commitIndex,
    appliedIndex,
    logEntries: firstIndex === 0n ? 0n : lastIndex - firstIndex + 1n,
    // A store reports 0 if it is quarantined or has not measured its disk.
    ...(diskFreeBytes === 0n ? {} : { dataBytes, diskFreeBytes }),
  };
}

function storeHealth(own: StoreStatus): { readonly health: Health; readonly reason: string } {
  const { quarantine, standing } = own;
  if (quarantine !== undefined) return { health: 'unavailable', reason: `quarantined: ${quarantine.reason}` };
  if (standing === 'removed') return { health: 'unavailable', reason: 'it was removed from the cluster' };
  if (own.awaitsCreation === true) return { health: 'unavailable', reason: NO_CLUSTER };
  if (standing === 'joining') return { health: 'unavailable', reason: "it waits for 'seqctl member add'" };
  const fault = storeFaultOf({ own });
  return fault === undefined ? { health: 'healthy', reason: '' } : { health: 'degraded', reason: `it ${fault.text}` };
}

function allocFields({ sectionCount, isServing, leaseLeftMs }: AllocStatus) {
  return {
    role: 'alloc' as const,
    state: isServing ? 'serving' : 'noLease',
    sections: sectionCount,
    leaseLeftMs: Number(leaseLeftMs),
  };
}

function allocHealth(
  { isServing }: AllocStatus,
  { clusterId }: GetStatusResponse,
): { readonly health: Health; readonly reason: string } {
  if (isServing) return { health: 'healthy', reason: '' };
  return {
    health: 'unavailable',
    reason: clusterId === '' ? 'it has not registered with a store yet' : 'it holds no lease',
  };
}

function sizeText(bytes: bigint | undefined): string {
  return bytes === undefined ? '' : `${(Number(bytes) / 1_048_576).toFixed(1)}MiB`;
}

function joined(...values: readonly (bigint | undefined)[]): string {
  return values.every((value) => value === undefined) ? '' : values.map(numberText).join('/');
}
