import { SeqClient } from '../../src/client/client.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { pause } from '../harness/until.ts';
import { BATCH_SIZE, startMetered, takeBatches, usedBytesOf, warmUp } from './memory.ts';
import { pinSections, UIDS_PER_SECTION, withSections } from './servers/seqsvr.ts';
import { cpuMicrosOfAll } from './servers/server.ts';
import type { Stage } from './stage.ts';

export const GROWTH_FACTOR = 10;
/** The smaller size of each dimension. */
export const SMALL_SIZES = { uids: 1_000_000, sections: 1_000, clients: 100, AllocSvrs: 1 } as const;
type Dimension = keyof typeof SMALL_SIZES;

const REST_MS = 500;
const CALLS_PER_UID = 0.1;
const CALLS_PER_SECTION = 100;
const CALLS_PER_CLIENT = 5;
const BATCHES_PER_ALLOC = 400;
const SECTIONS_PER_ALLOC = 10;

/** One size of a dimension, ready to be measured. */
interface Subject {
  readonly cluster: TestCluster;
  readonly bytes: number;
  /** Does an amount of work that is proportional to the size. */
  readonly work: () => Promise<unknown>;
}

/** Creates the state of a size, and returns its work. */
type Grow = (client: SeqClient, size: number, cluster: TestCluster) => Promise<Subject['work']>;

/**
 * Measures what the same number of calls costs at ten times the size. Each dimension gets fresh servers. What they use
 * at rest is subtracted: it grows with both the size and the duration, and would make linear code look quadratic.
 */
export async function measureGrowth(stage: Stage): Promise<void> {
  const dimensions: readonly (readonly [Dimension, (sizes: readonly number[]) => Promise<Subject[]>])[] = [
    ['uids', (sizes) => growState(stage, sizes, growUids)],
    ['sections', (sizes) => growState(stage, sizes, growSections)],
    ['clients', (sizes) => growState(stage, sizes, clientGrower(stage))],
    ['AllocSvrs', (sizes) => growClusters(stage, sizes)],
  ];
  for (const [dimension, prepare] of dimensions) {
    const subjects = await prepare([SMALL_SIZES[dimension], SMALL_SIZES[dimension] * GROWTH_FACTOR]);
    // The collections have discarded compiled code.
    for (const { work } of subjects) await work();
    for (let round = 0; round < stage.options.loadRounds; round += 1) {
      for (const [at, { cluster, bytes, work }] of subjects.entries()) {
        const pids = [...cluster.pids.keys()];
        const busy = await costOf(pids, async () => {
          for (let count = at === 0 ? GROWTH_FACTOR : 1; count > 0; count -= 1) await work();
        });
        const resting = await costOf(pids, () => pause(REST_MS));
        const cpuMs = busy.cpuMs - (resting.cpuMs * busy.passedMs) / resting.passedMs;
        stage.record([dimension, at === 0 ? 'small' : 'large'], { cpuMs, bytes });
      }
    }
    await stage.clear();
  }
}

async function costOf(pids: readonly number[], act: () => Promise<unknown>) {
  const [beforeUs, startMs] = [cpuMicrosOfAll(pids), performance.now()];
  await act();
  return { cpuMs: (cpuMicrosOfAll(pids) - beforeUs) / 1_000, passedMs: performance.now() - startMs };
}

/** Grows one AllocSvr to each size. Memory counts from a warm process, whose own size would hide any growth. */
async function growState(stage: Stage, sizes: readonly number[], grow: Grow): Promise<Subject[]> {
  const cluster = await startMetered(stage);
  const client = await connect(stage, cluster);
  await warmUp(client);
  const warmBytes = await usedBytesOf(cluster);
  const subjects: Subject[] = [];
  for (const size of sizes) {
    const work = await grow(client, size, cluster);
    subjects.push({ cluster, work, bytes: (await usedBytesOf(cluster)) - warmBytes });
  }
  return subjects;
}

async function growUids(client: SeqClient, size: number): Promise<Subject['work']> {
  await takeBatches(size, (uids) => client.nextMany(uids));
  return () => takeBatches(size * CALLS_PER_UID, (indexes) => client.nextMany(indexes.map(() => randomBelow(size))));
}

async function growSections(client: SeqClient, size: number): Promise<Subject['work']> {
  await takeBatches(size, (sections) => client.nextMany(sections.map((section) => section * UIDS_PER_SECTION)));
  return () =>
    takeBatches(size * CALLS_PER_SECTION, (indexes) =>
      client.nextMany(indexes.map(() => randomBelow(size) * UIDS_PER_SECTION)),
    );
}

/** The larger size includes the clients of the smaller one. They call one after another, so each call is a message. */
function clientGrower(stage: Stage): Grow {
  const clients: SeqClient[] = [];
  return async (_, size, cluster) => {
    while (clients.length < size) clients.push(await connect(stage, cluster));
    const work = async (): Promise<void> => {
      for (let call = 0; call < size * CALLS_PER_CLIENT; call += 1) await clients[call % size]!.next(call % BATCH_SIZE);
    };
    await work();
    return work;
  };
}

/** Starts a cluster of each size. A batch has one owner, so every AllocSvr gets as many frames of the same size. */
async function growClusters(stage: Stage, sizes: readonly number[]): Promise<Subject[]> {
  const subjects: Subject[] = [];
  for (const allocs of sizes) {
    const sectionCount = allocs * SECTIONS_PER_ALLOC;
    const cluster = await startMetered(stage, { allocs, storeConfig: { ...withSections(sectionCount), keySlots: 0 } });
    await pinSections(cluster, sectionCount);
    const client = await connect(stage, cluster);
    const take = (indexes: number[]) => {
      const first = randomBelow(sectionCount) * UIDS_PER_SECTION;
      return client.nextMany(indexes.map((index) => first + (index % BATCH_SIZE)));
    };
    const work = () => takeBatches(allocs * BATCHES_PER_ALLOC * BATCH_SIZE, take, allocs);
    await work();
    subjects.push({ cluster, work, bytes: await usedBytesOf(cluster) });
  }
  return subjects;
}

async function connect(stage: Stage, { endpoints }: TestCluster): Promise<SeqClient> {
  const client = await SeqClient.connect({ endpoints });
  await stage.keep({ stop: () => client.close() });
  return client;
}

function randomBelow(count: number): number {
  return Math.floor(Math.random() * count);
}
