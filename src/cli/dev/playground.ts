import { type Clock, sleep } from '../../base/clock.ts';
import { SeqError, show } from '../../base/errors.ts';
import { quoteIfNeeded } from '../../base/quote.ts';
import { SeqClient } from '../../client/client.ts';
import { type Act, CONSOLE_PATH, ConsoleHandler } from '../../console/handler.ts';
import { Monitor } from '../../console/overview.ts';
import type { Child, Supervisor } from '../../daemon/supervisor.ts';
import { AdminServer } from '../../telemetry/admin-server.ts';
import { START_COMMAND } from '../../admin/cluster-health.ts';
import { remoteSampler } from '../top/command.ts';
import { ClusterSession } from '../connect/session.ts';

/** How long a node on this machine may take to report its status. A paused node delays each refresh by this much. */
const STATUS_LIMIT_MS = 500;
const FIND_LIMIT_MS = 3_000;
/** The time limit of a call. It outlasts an election followed by a takeover. */
const CALL_LIMIT_MS = 10_000;
/** The load calls this many uids, spread evenly over the range, in rounds of concurrent calls. */
const LOAD_UID_COUNT = 48;
const CALLS_PER_ROUND = 8;
/** Every eighth uid reserves its numbers and pretends to store a record, so that `stable` is seen to trail. */
const WRITER_EVERY = 8;
const WRITE_MS = 20;
/** The pause between two rounds, which leaves most of the CPU to the cluster. */
const ROUND_PAUSE_MS = 25;
/** A call of the load counts as waiting once it has taken this long. */
const WAITING_AFTER_MS = 500;
/** The load stops once no page has asked for the overview for this long. */
const UNWATCHED_LIMIT_MS = 600_000;
/** How many numbers of a uid are remembered. An older number that returns still counts as an order violation. */
const REMEMBERED_MAX = 4_096;

interface PlaygroundOptions {
  readonly port: number;
  /** The addresses of the stores. */
  readonly endpoints: readonly string[];
  readonly geometry: { readonly firstUid: string; readonly lastUid: string };
  readonly supervisor: Pick<Supervisor, 'children'>;
  readonly clock: Clock;
  readonly onBug: (error: unknown) => void;
}

export interface Playground {
  readonly url: string;
  close(): Promise<void>;
}

/**
 * Serves the console of a dev cluster, which can also take numbers, run a load, and kill or pause nodes. It runs in the
 * supervisor, so it outlives every node. Throws if the port cannot be bound.
 */
export async function openPlayground({
  port,
  endpoints,
  geometry,
  supervisor,
  clock,
  onBug,
}: PlaygroundOptions): Promise<Playground> {
  const session = new ClusterSession({ endpoints, timeoutMs: FIND_LIMIT_MS });
  const monitor = new Monitor(
    clock,
    remoteSampler({ endpoints, pool: session.pool, clock, timeoutMs: FIND_LIMIT_MS, attemptMs: STATUS_LIMIT_MS }),
  );
  // The client's own order check is off, because it would hide a wrong number from the load's checker.
  const client = SeqClient.lazy({
    endpoints,
    clock,
    timeoutMs: CALL_LIMIT_MS,
    auditedUids: 0,
    onWarning: () => undefined,
  });
  const uids = spreadUids(geometry);
  const writers = new Set(uids.filter((_, index) => index % WRITER_EVERY === 0));
  const take = (uid: bigint): Promise<bigint> =>
    writers.has(uid) ? client.uid(uid).write(() => sleep(clock, WRITE_MS)) : client.next(uid);
  const load = new CheckedLoad({ next: take, uids, clock, onBug });
  const overview = async (): Promise<object> => {
    load.keepAlive();
    const cluster = await monitor.overview();
    const processes = Object.fromEntries(supervisor.children.map(({ spec, state }) => [spec.name, state]));
    // The supervisor starts the nodes, so advice to start one by hand does not apply.
    const next = cluster.next?.command === START_COMMAND ? undefined : cluster.next;
    return { ...cluster, next, playground: { processes, load: load.stats } };
  };
  const acts = new Map<string, Act>([
    ['next', (query) => takeNumber(client, query, clock)],
    ['load/start', () => load.start()],
    ['load/stop', () => load.stop()],
    ['kill', (query) => childOf(supervisor, query).kill()],
    ['pause', (query) => childOf(supervisor, query).pause()],
    ['resume', (query) => childOf(supervisor, query).resume()],
  ]);
  const server = await AdminServer.startConsole({
    address: `127.0.0.1:${port}`,
    clock,
    console: new ConsoleHandler({ overview, table: () => monitor.table(), acts }),
    onBug,
  });
  return {
    url: `http://${server.address}${CONSOLE_PATH}`,
    close: async () => {
      load.stop();
      await server.close();
      await session.close();
      await client.close();
    },
  };
}

/** Picks the middle of each of LOAD_UID_COUNT equal parts, which keeps clear of the small uids that people try. */
function spreadUids({ firstUid, lastUid }: PlaygroundOptions['geometry']): bigint[] {
  const [first, span] = [BigInt(firstUid), BigInt(lastUid) - BigInt(firstUid)];
  return Array.from(
    { length: LOAD_UID_COUNT },
    (_, part) => first + (span * BigInt(2 * part + 1)) / BigInt(2 * LOAD_UID_COUNT),
  );
}

async function takeNumber(client: SeqClient, query: URLSearchParams, clock: Clock): Promise<object> {
  const key = query.get('key');
  const startedMs = clock.nowMs();
  const seq = await (key === null ? client.uid(query.get('uid') ?? '') : client.key(key)).next();
  const counter = key === null ? `uid ${query.get('uid')}` : `key ${quoteIfNeeded(key)}`;
  return { counter, seq, tookMs: clock.nowMs() - startedMs };
}

function childOf({ children }: PlaygroundOptions['supervisor'], query: URLSearchParams): Child {
  const name = query.get('node') ?? '';
  const child = children.find(({ spec }) => spec.name === name);
  if (child !== undefined) return child;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `node must be one of ${children.map(({ spec }) => spec.name).join(', ')}, got ${show(name)}`,
  );
}

interface PlaygroundLoadOptions extends Pick<PlaygroundOptions, 'clock' | 'onBug'> {
  readonly next: (uid: bigint) => Promise<bigint>;
  readonly uids: readonly bigint[];
}

/** The numbers that the load has received for one uid. */
interface Received {
  readonly uid: bigint;
  readonly recent: Set<bigint>;
  highest: bigint;
}

/** Takes numbers and checks each one: it must be new, and exceed all numbers returned before its call began. */
export class CheckedLoad {
  readonly #options: PlaygroundLoadOptions;
  readonly #received: readonly Received[];
  readonly #counts = { checkedCount: 0, repeatCount: 0, violationCount: 0, failedCount: 0 };
  readonly #inFlight = new Set<{ readonly startedMs: number }>();
  /** Identifies the current run, so that a quick stop and start does not double the load. */
  #run: symbol | undefined;
  #watchedAtMs = 0;

  constructor(options: PlaygroundLoadOptions) {
    this.#options = options;
    this.#received = options.uids.map((uid) => ({ uid, recent: new Set(), highest: 0n }));
  }

  /** The counts cover all runs. In an outage, calls wait for a long time before they fail. */
  get stats(): Readonly<
    Record<'checkedCount' | 'repeatCount' | 'violationCount' | 'failedCount' | 'waitingCount', number> & {
      isRunning: boolean;
    }
  > {
    const nowMs = this.#options.clock.nowMs();
    const waitingCount = [...this.#inFlight].filter(({ startedMs }) => nowMs - startedMs >= WAITING_AFTER_MS).length;
    return { isRunning: this.#run !== undefined, ...this.#counts, waitingCount };
  }

  start(): void {
    this.keepAlive();
    if (this.#run !== undefined) return;
    this.#run = Symbol('run');
    for (const received of this.#received) this.#callInRounds(received, this.#run).catch(this.#options.onBug);
  }

  /** Calls in flight still complete and are checked. */
  stop(): void {
    this.#run = undefined;
  }

  keepAlive(): void {
    this.#watchedAtMs = this.#options.clock.nowMs();
  }

  async #callInRounds(received: Received, run: symbol): Promise<void> {
    const { clock } = this.#options;
    while (this.#run === run) {
      await Promise.all(Array.from({ length: CALLS_PER_ROUND }, () => this.#call(received)));
      if (received.recent.size >= REMEMBERED_MAX) received.recent.clear();
      await sleep(clock, ROUND_PAUSE_MS);
      if (clock.nowMs() - this.#watchedAtMs > UNWATCHED_LIMIT_MS) this.stop();
    }
  }

  async #call(received: Received): Promise<void> {
    const floor = received.highest;
    const call = { startedMs: this.#options.clock.nowMs() };
    this.#inFlight.add(call);
    try {
      const seq = await this.#options.next(received.uid);
      this.#counts.checkedCount += 1;
      if (received.recent.has(seq)) this.#counts.repeatCount += 1;
      else if (seq <= floor) this.#counts.violationCount += 1;
      received.recent.add(seq);
      if (seq > received.highest) received.highest = seq;
    } catch (error) {
      if (!SeqError.is(error)) throw error;
      this.#counts.failedCount += 1;
    } finally {
      this.#inFlight.delete(call);
    }
  }
}
