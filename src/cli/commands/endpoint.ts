import type { Argv } from 'yargs';
import { systemClock } from '../../base/clock.js';
import { formatAge } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import type { AllocStatus, GetStatusResponse, StoreStatus } from '../../rpc/gen/seqsvr/v1/admin.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { budgetOf, CONNECTION_OPTIONS, type ConnectionArgs, parseConnection } from '../connection.js';
import { wireOf } from '../dial.js';
import { askAll, ATTEMPT_LIMIT_MS, inspectCluster, type NodeAnswer } from '../inspect.js';
import { type Column, print, renderTable } from '../output.js';
import { withMembers } from '../session.js';
import type { SeenStore } from '../store-finder.js';
import type { Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const WHOLE = { type: 'boolean', default: false, describe: 'every node of the cluster, not only --endpoints' } as const;

/** `seqctl endpoint ...` */
export function addEndpoint(program: Argv, voices: Voices, choose: Choose): void {
  program.command('endpoint', 'ask nodes one by one, each for itself', (group) =>
    group
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('endpoint'))
      .command(
        'health',
        'one word for each: healthy, degraded, unavailable or unknown, and why',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .option('cluster', WHOLE)
            .example('$0 endpoint health --cluster', 'every node; exit code 0 healthy, 4 degraded, 3 unavailable or unknown')
            .example('$0 endpoint health --endpoints 10.0.0.4:7071', 'this one, also while its cluster is down'),
        (args) => choose(watching(args, voices, async (connection, shown) => endpointHealth({ ...connection, isWhole: args.cluster }, shown))),
      )
      .command(
        'status',
        'what each says of itself: role, term, log, lease, version',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .option('cluster', WHOLE)
            .example('$0 endpoint status --cluster -o wide', 'with process ids, log lengths and reasons'),
        (args) => choose(watching(args, voices, async (connection, shown) => endpointStatus({ ...connection, isWhole: args.cluster }, shown))),
      )
      .command(
        'hash',
        'whether all stores hold the same state: the digest of each, compared at equal indexes',
        (leaf) => asLeaf(leaf).example('$0 endpoint hash', 'exit code 4 when two differ'),
        (args) => choose(async () => endpointHash(parseConnection(args), voices)),
      )
      .example('$0 endpoint health --cluster', 'is every node well?'),
  );
}

/** Between two looks at the digests of stores, in ms. */
const LOOK_EVERY_MS = 100;
/** Looks at most: stores that apply without a pause may never be seen at one index. */
const LOOKS_MAX = 20;

export interface EndpointArgs extends ConnectionArgs {
  /** Ask every node of the cluster, not only the endpoints given. */
  readonly isWhole: boolean;
}

/** `seqctl endpoint health`: one word for each endpoint, with the reason. */
export function endpointHealth(args: EndpointArgs, voices: Voices): Promise<number> {
  return ask(args, voices, { kind: 'EndpointHealth', columns: HEALTH_COLUMNS });
}

/** `seqctl endpoint status`: what each endpoint says of itself. */
export function endpointStatus(args: EndpointArgs, voices: Voices): Promise<number> {
  return ask(args, voices, { kind: 'EndpointStatus', columns: STATUS_COLUMNS });
}

/** `seqctl endpoint hash`: do all stores hold the same state? Exit code 4 when two differ, 3 when they could not be compared. */
export function endpointHash(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const comparison = new HashComparison();
    for (let look = 0; look < LOOKS_MAX && finder.leftMs > 0; look += 1) {
      comparison.add(await finder.search());
      if (comparison.lines.length > 1 && comparison.lines.every(({ verdict }) => verdict !== 'alone')) break;
      await finder.pause(LOOK_EVERY_MS);
    }
    const { lines } = comparison;
    print(voices.output, args.output, { kind: 'EndpointHash', body: { endpoints: lines }, table: renderTable(HASH_COLUMNS, lines, args.output) });
    if (lines.some(({ verdict }) => verdict === 'differs')) {
      voices.output.talk('two stores hold different states at one index: one of them is damaged, see OPERATIONS.md');
      return EXIT.unhealthy;
    }
    if (lines.every(({ verdict }) => verdict === 'same')) return EXIT.ok;
    voices.output.talk('some stores were never seen at one index with another; when they apply without a pause, try again');
    return EXIT.unreachable;
  });
}

/** Every endpoint is asked by itself: one that is dead says nothing of the others. */
async function ask(
  args: EndpointArgs,
  { output }: Voices,
  how: { readonly kind: string; readonly columns: readonly Column<EndpointLine>[] },
): Promise<number> {
  quietGrpc();
  const leftMs = budgetOf(args.timeoutMs, systemClock);
  const pool = new ChannelPool({ clock: systemClock, wire: wireOf(args) });
  try {
    const endpoints = args.isWhole ? await everyNode(args, pool) : args.endpoints;
    const timeoutMs = args.isTimeoutGiven ? leftMs() : ATTEMPT_LIMIT_MS;
    const asked = await Promise.all(
      endpoints.map(async (endpoint) => {
        const begunMs = systemClock.nowMs();
        const [answer] = await askAll([endpoint], { pool, clock: systemClock, timeoutMs });
        if (answer === undefined) throw new SeqError('PROTOCOL', `no answer of ${endpoint}, and no error either`);
        return { code: answer.code, line: endpointLine(answer, systemClock.nowMs() - begunMs) };
      }),
    );
    const lines = asked.map(({ line }) => line);
    const health = healthOfAll(lines.map((line) => line.health));
    print(output, args.output, { kind: how.kind, body: { health, endpoints: lines }, table: renderTable(how.columns, lines, args.output) });
    // Who may not ask has learnt nothing of anybody's health.
    const isDenied = asked.some(({ code }) => code === 'UNAUTHENTICATED' || code === 'PERMISSION_DENIED');
    return isDenied ? EXIT.denied : exitOfHealth(health);
  } finally {
    pool.close();
  }
}

async function everyNode(args: EndpointArgs, pool: ChannelPool): Promise<string[]> {
  const { answers } = await inspectCluster(args.endpoints, { pool, clock: systemClock, timeoutMs: args.timeoutMs });
  return answers.map(({ address }) => address);
}

/** same: equal to another store's at the same index; differs; alone: no other store was seen at an index that this one was seen at. */
export type HashVerdict = 'same' | 'differs' | 'alone';

/** One line of `seqctl endpoint hash`: what a store has applied, and the digest over it. */
export interface HashLine {
  readonly name: string;
  readonly endpoint: string;
  readonly appliedIndex: bigint;
  readonly stateHash: string;
  readonly verdict: HashVerdict;
  /** The index that it was compared at. Undefined: at none. */
  readonly comparedAt: bigint | undefined;
}

export const HASH_COLUMNS: readonly Column<HashLine>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'APPLIED', cell: ({ appliedIndex }) => String(appliedIndex) },
  { title: 'HASH', cell: ({ stateHash }) => stateHash },
  { title: 'VERDICT', cell: ({ verdict }) => verdict },
  { title: 'COMPARED-AT', isWide: true, cell: ({ comparedAt }) => (comparedAt === undefined ? '' : String(comparedAt)) },
];

/**
 * Compares digests of stores that go on applying: two of them say something only at equal indexes (invariant 6), so what
 * was seen is kept until every store was seen at an index of another one.
 */
export class HashComparison {
  /** By index, then by store: what it had there. */
  readonly #seen = new Map<bigint, Map<string, string>>();
  readonly #last = new Map<string, SeenStore>();

  /** Takes one look at all stores. A store that has applied nothing, or counts for nothing, has no digest to compare. */
  add(stores: readonly SeenStore[]): void {
    for (const store of stores) {
      const { appliedIndex, stateHash, quarantine } = store.store;
      if (appliedIndex === 0n || stateHash === '' || quarantine !== undefined) continue;
      this.#last.set(store.address, store);
      const at = this.#seen.get(appliedIndex) ?? new Map<string, string>();
      this.#seen.set(appliedIndex, at.set(store.address, stateHash));
    }
  }

  get lines(): HashLine[] {
    return [...this.#last.values()]
      .map(({ address, status, store }): HashLine => {
        const { appliedIndex, stateHash } = store;
        return { name: status.name, endpoint: address, appliedIndex, stateHash, ...this.#judge(address) };
      })
      .sort((one, other) => one.name.localeCompare(other.name, 'en', { numeric: true }));
  }

  /** One difference outweighs any number of equal digests. */
  #judge(address: string): { readonly verdict: HashVerdict; readonly comparedAt: bigint | undefined } {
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

/** A store that has applied no more than this many entries less than it knows to be committed keeps up. */
const APPLY_LAG_MAX = 1_000n;

/** One line of `seqctl endpoint health` and `endpoint status`. What does not apply or is not known is undefined, and absent in JSON. */
export interface EndpointLine {
  readonly endpoint: string;
  readonly health: Health;
  /** Of the question, there and back. */
  readonly tookMs: number;
  /** Why it is not healthy; '' when it is. */
  readonly reason: string;
  readonly name?: string | undefined;
  readonly role?: 'store' | 'alloc' | undefined;
  /** A store's Raft role, or what it is when it takes no part; an AllocSvr's 'serving' or 'noLease'. */
  readonly state?: string | undefined;
  readonly clusterId?: string | undefined;
  readonly version?: string | undefined;
  readonly pid?: number | undefined;
  readonly uptimeMs?: number | undefined;
  readonly term?: bigint | undefined;
  readonly lastIndex?: bigint | undefined;
  readonly commitIndex?: bigint | undefined;
  readonly appliedIndex?: bigint | undefined;
  /** Entries that its log keeps. */
  readonly logEntries?: bigint | undefined;
  /** In a store's data directory, and what its disk has left. */
  readonly dataBytes?: bigint | undefined;
  readonly diskFreeBytes?: bigint | undefined;
  readonly sections?: number | undefined;
  readonly leaseLeftMs?: number | undefined;
}

export const HEALTH_COLUMNS: readonly Column<EndpointLine>[] = [
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'NAME', cell: ({ name }) => name ?? '' },
  { title: 'HEALTH', cell: ({ health }) => health },
  { title: 'TOOK', cell: ({ tookMs }) => `${tookMs}ms` },
  { title: 'REASON', cell: ({ reason }) => reason },
];

export const STATUS_COLUMNS: readonly Column<EndpointLine>[] = [
  { title: 'ENDPOINT', cell: ({ endpoint }) => endpoint },
  { title: 'NAME', cell: ({ name }) => name ?? '' },
  { title: 'ROLE', cell: ({ role }) => role ?? '' },
  { title: 'HEALTH', cell: ({ health }) => health },
  { title: 'STATE', cell: ({ state }) => state ?? '' },
  { title: 'TOOK', cell: ({ tookMs }) => `${tookMs}ms` },
  { title: 'TERM', cell: ({ term }) => textOf(term) },
  { title: 'LAST/COMMIT/APPLIED', cell: ({ lastIndex, commitIndex, appliedIndex }) => joined(lastIndex, commitIndex, appliedIndex) },
  { title: 'SECTIONS', cell: ({ sections }) => textOf(sections) },
  { title: 'LEASE-LEFT', cell: ({ leaseLeftMs }) => (leaseLeftMs === undefined ? '' : `${leaseLeftMs}ms`) },
  { title: 'DATA', cell: ({ dataBytes }) => sizeText(dataBytes) },
  { title: 'VERSION', cell: ({ version }) => version ?? '' },
  { title: 'UPTIME', cell: ({ uptimeMs }) => (uptimeMs === undefined ? '' : formatAge(uptimeMs)) },
  { title: 'LOG', isWide: true, cell: ({ logEntries }) => textOf(logEntries) },
  { title: 'DISK-FREE', isWide: true, cell: ({ diskFreeBytes }) => sizeText(diskFreeBytes) },
  { title: 'PID', isWide: true, cell: ({ pid }) => textOf(pid) },
  { title: 'CLUSTER', isWide: true, cell: ({ clusterId }) => clusterId ?? '' },
  { title: 'REASON', isWide: true, cell: ({ reason }) => reason },
];

/** What one node answered, and how long that took, as a line. Pure. */
export function endpointLine({ address, status, error, code }: NodeAnswer, tookMs: number): EndpointLine {
  const line = { endpoint: address, tookMs: Math.round(tookMs) };
  if (status === undefined) {
    // Nobody listens: then nobody serves there. Whoever is silent or does not let us ask may serve very well.
    const isRefused = code === 'UNAVAILABLE' && error.includes('ECONNREFUSED');
    return { ...line, health: isRefused ? 'unavailable' : 'unknown', reason: error };
  }
  const { name, clusterId, version, pid, uptimeMs, role } = status;
  const node = { ...line, name, clusterId, version, pid, uptimeMs: Number(uptimeMs) };
  if (role?.$case === 'store') return { ...node, ...storeFields(role.value), ...storeHealth(role.value) };
  if (role?.$case === 'alloc') return { ...node, ...allocFields(role.value), ...allocHealth(role.value, status) };
  return { ...node, health: 'unknown', reason: 'it does not say what it is' };
}

function storeFields(store: StoreStatus) {
  const { term, lastIndex, commitIndex, appliedIndex, firstIndex, standing, raftRole, dataBytes, diskFreeBytes } = store;
  const isPart = standing === 'voter' || standing === 'leaving';
  return {
    role: 'store' as const,
    state: isPart ? raftRole : standing,
    term,
    lastIndex,
    commitIndex,
    appliedIndex,
    logEntries: firstIndex === 0n ? 0n : lastIndex - firstIndex + 1n,
    // A node of an earlier version does not say.
    ...(diskFreeBytes === 0n ? {} : { dataBytes, diskFreeBytes }),
  };
}

function storeHealth({ quarantine, standing, leaderId, commitIndex, appliedIndex }: StoreStatus): {
  readonly health: Health;
  readonly reason: string;
} {
  if (quarantine !== undefined) return { health: 'unavailable', reason: `quarantined: ${quarantine.reason}` };
  if (standing === 'removed') return { health: 'unavailable', reason: 'it was removed from the cluster' };
  if (standing === 'joining') return { health: 'unavailable', reason: "it waits for 'seqctl member add'" };
  if (leaderId === 0) return { health: 'degraded', reason: 'it knows no leader' };
  const behind = commitIndex - appliedIndex;
  if (behind > APPLY_LAG_MAX) return { health: 'degraded', reason: `it has still to apply ${behind} committed entries` };
  return { health: 'healthy', reason: '' };
}

function allocFields({ sectionCount, isServing, leaseLeftMs }: AllocStatus) {
  return { role: 'alloc' as const, state: isServing ? 'serving' : 'noLease', sections: sectionCount, leaseLeftMs: Number(leaseLeftMs) };
}

function allocHealth({ isServing }: AllocStatus, { clusterId }: GetStatusResponse): { readonly health: Health; readonly reason: string } {
  if (isServing) return { health: 'healthy', reason: '' };
  return { health: 'unavailable', reason: clusterId === '' ? 'it has not registered with a store yet' : 'it holds no lease' };
}

function sizeText(bytes: bigint | undefined): string {
  return bytes === undefined ? '' : `${(Number(bytes) / 1_048_576).toFixed(1)}MiB`;
}

function textOf(value: bigint | number | undefined): string {
  return value === undefined ? '' : String(value);
}

function joined(...values: readonly (bigint | undefined)[]): string {
  return values.every((value) => value === undefined) ? '' : values.map(textOf).join('/');
}

/**
 * What is said of a node or of a cluster. Four words, for "not healthy" would mix up what serves with a fault, what does
 * not serve, and what nobody can say.
 */
export type Health = 'healthy' | 'degraded' | 'unavailable' | 'unknown';

/** What the shell learns: what serves with a fault is a warning, what does not serve or cannot be asked is as good as not there. */
export function exitOfHealth(health: Health): number {
  if (health === 'healthy') return EXIT.ok;
  return health === 'degraded' ? EXIT.unhealthy : EXIT.unreachable;
}

/** One word for several: something that serves makes the whole degraded at worst. Pure. */
export function healthOfAll(all: readonly Health[]): Health {
  const [first] = all;
  if (first === undefined) return 'unknown';
  if (all.every((health) => health === first)) return first;
  return all.some((health) => health === 'healthy' || health === 'degraded') ? 'degraded' : 'unknown';
}
