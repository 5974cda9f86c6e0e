import { RolledBack, SeqClient, SeqError } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { Proxy } from '../harness/network/proxy.ts';
import { pause, until } from '../harness/until.ts';
import { printFinding } from '../harness/counts.ts';
import { scaled } from '../harness/slowdown.ts';
import { atRate, type Delivery, inboxAt, Inboxes, type InboxLoad, uidBeside } from './inboxes.ts';
import { writeTimeoutConfig } from '../harness/load/reader-service.ts';
import { quantileOf } from '../harness/load/reader-trail.ts';

/** The latency goal. A reader that waits longer for a record counts as stalled. */
const GOAL_MS = scaled(500);
/** How long the writers keep writing after an event such as a drain. */
const TAIL_MS = 1_000;
const WAIT_LIMIT_MS = 60_000;
/** The `family` arguments of inboxAt() for counters that are idle, and for counters that no reader has read yet. */
const [IDLE_FAMILY, UNREAD_FAMILY] = [1, 2];
const EVENTS_PER_SECOND = 200;
const PLAIN_PER_SECOND = 30_000;
const PLAIN_PER_CALL = 300;
const GROUP_SIZE = 200;
const GROUP_MESSAGE_COUNT = 100;
/** The delay in each direction. It is far longer than a call's processing time, so round trips can be counted. */
const NETWORK_DELAY_MS = 100;

/** The cluster and the inboxes that all scenarios share. */
export interface Scene {
  readonly cluster: TestCluster;
  readonly inboxes: Inboxes;
  /** How long readers wait for a number that is not settled. */
  readonly stableAfterMs: number;
}

/** The scenarios in which readers might stall. Each prints its rows of the result table. */
export const STALLS: Readonly<Record<string, (scene: Scene) => Promise<void>>> = {
  async quiet({ inboxes }) {
    printTimes(inboxes, 'Nothing happens', readTimes(await inboxes.sendDuring(() => pause(3 * TAIL_MS))));
  },

  async moves(scene) {
    const { cluster } = scene;
    await measureMove(scene, 'Drain', () => seqctl(cluster, 'alloc drain alloc-1'));
    await measureMove(scene, 'Rebalance', async () => {
      await seqctl(cluster, 'alloc resume alloc-1');
      await seqctl(cluster, 'section rebalance --yes');
      await cluster.untilServing();
    });
    await cluster.stop('alloc-2');
    await measureMove(scene, 'A node returns', () => cluster.startAll());
  },

  restart: (scene) =>
    measureMove(scene, 'Rolling restart', async () => {
      for (const name of [...scene.cluster.storeNames, ...scene.cluster.allocNames]) {
        await scene.cluster.stop(name);
        await scene.cluster.startAll();
      }
    }),

  async rollback({ inboxes }) {
    const cause = new Error('the transaction was rolled back');
    const timesMs = await measureNextMessage(inboxes, async (inbox) => {
      const writing = inboxAt(inboxes.writing, inbox).write(() => Promise.reject(new RolledBack(cause)));
      if ((await writing.catch((error: unknown) => error)) !== cause)
        throw new Error('write did not reject with the cause of the rollback');
    });
    printTimes(inboxes, 'The message after a rollback', timesMs);
  },

  async abort({ cluster, inboxes }) {
    const aborted = await measureNextMessage(inboxes, async (inbox) => {
      const request = new AbortController();
      const store = (seq: bigint): void => {
        request.abort();
        inboxes.commit(inbox, seq);
      };
      // Half of the signals abort while the number is being requested, and the other half inside `store`.
      if (inbox % 4 < 2) setImmediate(() => request.abort());
      await inboxAt(inboxes.writing, inbox).write(store, { signal: request.signal }).catch(allow('ABORTED'));
    });
    printTimes(inboxes, "The message after a request's signal fired", aborted);

    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    const storing = new Set<number>();
    const writes = everyInbox(inboxes, (inbox) => {
      const store = async (seq: bigint, signal: AbortSignal): Promise<void> => {
        storing.add(inbox);
        await new Promise((resolve) => signal.addEventListener('abort', resolve));
        await pause(20);
        inboxes.commit(inbox, seq);
      };
      return inboxAt(client, inbox).write(store).catch(allow('CLOSED'));
    });
    await until('every write is storing', WAIT_LIMIT_MS, () => storing.size === inboxes.load.inboxCount || undefined);
    await Promise.all([client.close(), writes]);
    printTimes(
      inboxes,
      'The message after a client was closed during a write',
      await measureNextMessage(inboxes, () => Promise.resolve()),
    );
  },

  async first({ cluster, inboxes, stableAfterMs }) {
    await using plain = await SeqClient.connect({ endpoints: cluster.endpoints });
    await using reading = await SeqClient.connect({ endpoints: cluster.endpoints });
    // The plain numbers go to random uids in the inboxes' sections, so hardly any counter gets two.
    const neighbour = (): number =>
      uidBeside(Math.floor(Math.random() * inboxes.load.inboxCount), 10 + Math.floor(Math.random() * 99_000));
    const timesMs: number[] = [];
    const readFirst = async (inbox: number): Promise<void> => {
      const seq = await inboxAt(inboxes.writing, inbox, UNREAD_FAMILY).write(() => undefined);
      const startMs = performance.now();
      await inboxAt(reading, inbox, UNREAD_FAMILY).stable({ after: seq - 1n, waitMs: WAIT_LIMIT_MS });
      timesMs.push(performance.now() - startMs);
    };
    let plainCount = 0;
    const startMs = performance.now();
    await atRate(
      PLAIN_PER_SECOND / PLAIN_PER_CALL,
      // The readers start once the number of recent plain numbers that the owners must track has reached its peak.
      () => pause(stableAfterMs).then(() => eachInTurn(inboxes, readFirst)),
      async () => {
        const results = await plain.nextMany(Array.from({ length: PLAIN_PER_CALL }, neighbour));
        plainCount += results.filter((result) => typeof result === 'bigint').length;
      },
    );
    const rate = Math.round((1000 * plainCount) / (performance.now() - startMs));
    const waitCount = timesMs.filter((ms) => ms > GOAL_MS).length;
    const row = `A first reader beside ${rate.toLocaleString('en')} plain numbers a second`;
    const isMet = waitCount < timesMs.length / 100;
    printLatency(inboxes, [row, `${waitCount} of ${timesMs.length} wait`, 'under 1 in 100', isMet]);
  },

  async dead({ inboxes, stableAfterMs }) {
    // The owner sees a dead writer only as a reservation that is never settled, so the test just reserves.
    await everyInbox(inboxes, (inbox) => inboxAt(inboxes.writing, inbox).reserve());
    printShown(inboxes, 'Behind a dead writer', await inboxes.sendDuring(() => pause(stableAfterMs / 2)), 0);
  },

  async crash(scene) {
    const { cluster, inboxes, stableAfterMs } = scene;
    const victim = inboxes.writing.owner(0)!.id;
    const heir = cluster.allocNames.find((name) => name !== victim)!;
    const isVictims = Array.from(
      { length: inboxes.load.inboxCount },
      (_, inbox) => inbox % 2 === 0 && inboxes.writing.owner(uidBeside(inbox, 0))?.id === victim,
    );
    let takeoverAtMs = 0;
    const deliveries = await inboxes.sendDuring(async () => {
      await pause(TAIL_MS / 5);
      await cluster.kill(victim);
      const { sectionCount } = await cluster.allocStatus(heir);
      await until('another AllocSvr takes over', WAIT_LIMIT_MS, async () => {
        const askedAtMs = performance.now();
        if ((await cluster.allocStatus(heir)).sectionCount > sectionCount) return true;
        // Record the latest time at which the takeover is known not to have happened yet.
        takeoverAtMs = askedAtMs;
        return undefined;
      });
      await pause(stableAfterMs / 4);
    });
    printShown(
      inboxes,
      'After kill -9 of the owner, from the takeover',
      deliveries.filter(({ inbox }) => isVictims[inbox]),
      takeoverAtMs,
    );
    await measureMove(scene, 'The killed node returns', () => cluster.startAll());
  },

  async group({ inboxes }) {
    let storeCount = 0;
    for (let message = 0; message < GROUP_MESSAGE_COUNT; message++) {
      // 7 is coprime to the number of inboxes, so the members are distinct.
      const members = Array.from({ length: GROUP_SIZE }, (_, at) => (message + 7 * at) % inboxes.load.inboxCount);
      let deliveries: Delivery[] = [];
      const counters = members.map((inbox) => inboxAt(inboxes.writing, inbox));
      await inboxes.writing.writeMany(
        counters,
        (seqs) => {
          storeCount += 1;
          deliveries = members.map((inbox, at) => inboxes.commit(inbox, seqs[at]!));
        },
        { repeatable: true },
      );
      for (const delivery of deliveries) inboxes.expect(delivery);
      await pause(20);
    }
    const timesMs = readTimes(await inboxes.catchUp());
    const [transactions, trips] = [storeCount / GROUP_MESSAGE_COUNT, await measureRoundTrips()];
    const row = `One message to ${GROUP_SIZE} inboxes`;
    printRow(
      row,
      `${transactions} transaction, ${trips.toFixed(1)} round trips`,
      '1 and 2',
      transactions === 1 && Math.round(trips) === 2,
    );
    printTimes(inboxes, `${row}, until each is read`, timesMs);
  },
};

/** Runs the named scenarios and prints their results. Returns whether the readers received every record. */
export async function measureStalls(
  names: readonly string[],
  settings: { writeTimeoutMs: number; stableAfterMs: number; load: InboxLoad },
): Promise<boolean> {
  const cluster = await TestCluster.start({ storeConfig: writeTimeoutConfig(settings.writeTimeoutMs) });
  let isGood = false;
  try {
    await using inboxes = new Inboxes(cluster.endpoints, settings.load);
    await everyInbox(inboxes, (inbox) =>
      Promise.all([inboxes.send(inbox), inboxAt(inboxes.writing, inbox, IDLE_FAMILY).write(() => undefined)]),
    );
    await inboxes.catchUp();
    const scene = { cluster, inboxes, stableAfterMs: settings.stableAfterMs };
    console.log(
      `3 AllocSvrs, ${inboxes.load.inboxCount} followed counters, ${inboxes.load.writesPerSecond} writes a second, ` +
        `a write timeout of ${settings.writeTimeoutMs / 1000} s\n`,
    );
    console.log('| from commit to the reader | 99th percentile | goal | |\n|---|---|---|---|');
    for (const name of names) {
      await STALLS[name]!(scene);
      const ended = [...cluster.storeNames, ...cluster.allocNames].find((node) => !cluster.isRunning(node));
      if (ended !== undefined) throw new Error(`${ended} ended during '${name}': ${cluster.lastLines(ended, 5)}`);
    }
    console.log(`\n${inboxes.missedCount} of these records missed, ${inboxes.failedCount} writes failed\n`);
    isGood = inboxes.missedCount === 0;
    return isGood;
  } finally {
    await cluster.dispose({ keep: !isGood });
  }
}

/**
 * Measures two latencies during `move`: the delivery of new records, and a new device's request for the history of an
 * inbox that has no followers.
 */
async function measureMove({ cluster, inboxes }: Scene, name: string, move: () => Promise<unknown>): Promise<void> {
  await using device = await SeqClient.connect({ endpoints: cluster.endpoints });
  const idleMs: number[] = [];
  const readIdle = async (count: number): Promise<void> => {
    const startMs = performance.now();
    const inbox = inboxAt(device, (count * 7) % inboxes.load.inboxCount, IDLE_FAMILY);
    // A failed call is retried, and the measured time includes the failed attempts.
    await until('an idle inbox is read', WAIT_LIMIT_MS, () => inbox.stable({ after: 0n, waitMs: WAIT_LIMIT_MS }));
    idleMs.push(performance.now() - startMs);
  };
  const failedBefore = inboxes.failedCount;
  const moving = move().then(() => pause(TAIL_MS));
  const [deliveries] = await Promise.all([
    inboxes.sendDuring(() => moving),
    atRate(inboxes.load.idleReadsPerSecond, () => moving, readIdle),
  ]);
  printTimes(inboxes, name, readTimes(deliveries));
  printTimes(inboxes, `${name}: the history of an idle inbox`, idleMs);
  const failedCount = inboxes.failedCount - failedBefore;
  if (failedCount > 0) printRow(`${name}: failed writes`, `${failedCount}`, '0', false);
}

/** Counts the round trips of a group message, by dividing its time on a slow network by that of one request. */
async function measureRoundTrips(): Promise<number> {
  const proxy = new Proxy({ place: 'cluster', sourceOf: () => 'client' });
  const placeOf = (name: string) => ({
    host: '127.0.0.1',
    ...(name.startsWith('alloc') && { listenHost: '127.0.0.1' }),
  });
  const cluster = await TestCluster.start({ stores: 1, allocs: 2, placeOf, front: (_, route) => proxy.open(route) });
  try {
    await using client = await SeqClient.connect({ endpoints: cluster.endpoints });
    const group = Array.from({ length: GROUP_SIZE }, (_, at) => inboxAt(client, at));
    const send = (): Promise<unknown> => client.writeMany(group, () => undefined);
    await send();
    proxy.apply({ delayMs: { min: NETWORK_DELAY_MS, max: NETWORK_DELAY_MS } });
    return (await shortestOfThree(send)) / (await shortestOfThree(() => client.current(0)));
  } finally {
    await cluster.dispose();
    proxy.close();
  }
}

async function shortestOfThree(call: () => Promise<unknown>): Promise<number> {
  const timesMs: number[] = [];
  while (timesMs.length < 3) {
    const startMs = performance.now();
    await call();
    timesMs.push(performance.now() - startMs);
  }
  return Math.min(...timesMs);
}

/** Runs `event` once for each inbox, and measures the delivery time of the next message to that inbox. */
async function measureNextMessage(inboxes: Inboxes, event: (inbox: number) => Promise<unknown>): Promise<number[]> {
  await eachInTurn(inboxes, (inbox) => event(inbox).then(() => inboxes.send(inbox)));
  return readTimes(await inboxes.catchUp());
}

function everyInbox(inboxes: Inboxes, act: (inbox: number) => Promise<unknown>): Promise<unknown> {
  return Promise.all(Array.from({ length: inboxes.load.inboxCount }, (_, inbox) => act(inbox)));
}

function eachInTurn(inboxes: Inboxes, act: (inbox: number) => Promise<unknown>): Promise<unknown> {
  return everyInbox(inboxes, (inbox) => pause((1000 * inbox) / EVENTS_PER_SECOND).then(() => act(inbox)));
}

function allow(code: SeqError['code']): (error: unknown) => void {
  return (error) => {
    if (!SeqError.is(error) || error.code !== code) throw error;
  };
}

async function seqctl(cluster: TestCluster, line: string): Promise<void> {
  const { code, stderr } = await cluster.run(...line.split(' '), '--endpoints', cluster.storeEndpoints);
  if (code !== 0) throw new Error(`seqctl ${line} ended with ${code}: ${stderr}`);
}

function readTimes(deliveries: readonly Delivery[]): number[] {
  return deliveries.map(({ committedAtMs, readAtMs = Number.POSITIVE_INFINITY }) => readAtMs - committedAtMs);
}

function printShown(inboxes: Inboxes, name: string, deliveries: readonly Delivery[], fromMs: number): void {
  const timeOf = ({ committedAtMs, shownAtMs = Number.POSITIVE_INFINITY }: Delivery): number =>
    shownAtMs - Math.max(committedAtMs, fromMs);
  printTimes(inboxes, `${name}: shown`, deliveries.map(timeOf));
  console.log(
    `| ${name}: the saved cursor | ${(quantileOf(readTimes(deliveries), 0.99) / 1000).toFixed(1)} ` +
      's after the commit | it may trail | |',
  );
}

function printTimes(inboxes: Inboxes, name: string, timesMs: readonly number[]): void {
  const [p99, longest] = [quantileOf(timesMs, 0.99), quantileOf(timesMs, 1)];
  const result = `${p99.toFixed(0)} ms (longest of ${timesMs.length}: ${longest.toFixed(0)} ms)`;
  printLatency(inboxes, [name, result, `${GOAL_MS} ms`, p99 <= GOAL_MS]);
}

/** Prints a latency, and checks it against its goal only if the load has `checksLatency` set. */
function printLatency({ load }: Inboxes, [name, result, goal, isMet]: Parameters<typeof printRow>): void {
  if (!load.checksLatency) console.log(`| ${name} | ${result} | none at this load | |`);
  else printRow(name, result, goal, isMet);
}

function printRow(name: string, result: string, goal: string, isMet: boolean): void {
  console.log(`| ${name} | ${result} | ${goal} | ${isMet ? 'met' : 'NOT MET'} |`);
  if (isMet) return;
  printFinding('failed test', name);
  process.exitCode = 1;
}
