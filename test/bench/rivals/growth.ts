import { FRAME, FRAMES_AT_ONCE } from './cells.js';
import type { ClientMachine } from './client/client-machine.js';
import { inUse, memoryEnv } from './memory.js';
import { cpuMicrosOf } from './process-figures.js';
import type { Cost, Growth } from './results.js';
import type { Stage } from './stage.js';
import { type OurCluster, UIDS_PER_SECTION as sectionSize } from './systems/ours.js';
import type { Uids } from './uids.js';

export const GROWTH_FACTOR = 10;
const ROUNDS_MAX = 3;
const OPS_PER_SECTION = 256;
const CALLS_PER_CLIENT = 5;
const BATCHES_PER_ALLOC = 400;
const SECTIONS_PER_ALLOC = 10;
const FEW_UIDS: Uids = { sections: 1, perSection: 1_000, sectionSize };
const WARM_UP_CALLS = 3_000;

interface Dimension {
  readonly name: string;
  readonly smallSize: number;
  /** Creates the state of this size, if the work itself might leave some of it out. */
  readonly fill?: (ours: OurCluster, size: number) => Promise<void>;
  /** Does an amount of work that is proportional to `size`. */
  readonly work: (ours: OurCluster, size: number) => Promise<void>;
}

interface Subject {
  readonly ours: OurCluster;
  readonly size: number;
  readonly bytes: number;
}

/** Measures what ten times the size costs, with ten times the work. Each dimension gets fresh servers. */
export async function* measureGrowth(stage: Stage, client: ClientMachine): AsyncGenerator<Growth> {
  const scattered = (
    name: string,
    smallSize: number,
    { opsEach, uidsOf }: { readonly opsEach: number; readonly uidsOf: (size: number) => Uids },
  ): Dimension => ({
    name,
    smallSize,
    fill: ({ endpoints }, size) => client.touch(endpoints, uidsOf(size), 1),
    work: ({ endpoints }, size) =>
      client.counted({ type: 'seqsvr', endpoints, frame: FRAME }, uidsOf(size), { callers: FRAMES_AT_ONCE, callCount: (size * opsEach) / FRAME }),
  });
  const uids = scattered('uids', 1_000_000, {
    opsEach: 0.25,
    uidsOf: (size) => ({ sections: size / sectionSize, perSection: sectionSize, sectionSize }),
  });
  const sections = scattered('sections', 1_000, { opsEach: OPS_PER_SECTION, uidsOf: (size) => ({ sections: size, perSection: 1, sectionSize }) });
  const clients: Dimension = {
    name: 'clients',
    smallSize: 100,
    work: ({ endpoints }, size) =>
      client.counted({ type: 'crowd', endpoints, clientCount: size, frame: 1 }, FEW_UIDS, {
        callers: FRAMES_AT_ONCE,
        callCount: size * CALLS_PER_CLIENT,
      }),
  };
  // Each batch has one owner, so that every AllocSvr of either cluster gets as many frames of the same size.
  const allocs: Dimension = {
    name: 'AllocSvrs',
    smallSize: 1,
    work: ({ endpoints }, size) =>
      client.counted(
        { type: 'crowd', endpoints, clientCount: 1, frame: FRAME },
        { ...FEW_UIDS, sections: size * SECTIONS_PER_ALLOC },
        { callers: size, callCount: size * BATCHES_PER_ALLOC },
      ),
  };
  for (const dimension of [uids, sections, clients, allocs]) {
    const [small, large] = await (dimension === allocs ? growCluster(stage, dimension) : growState(stage, client, dimension));
    const rounds: Growth['rounds'][number][] = [];
    for (let round = 0; round < Math.min(stage.options.rounds, ROUNDS_MAX); round += 1) {
      rounds.push({ small: await costOf(dimension, small), large: await costOf(dimension, large) });
    }
    yield { dimension: dimension.name, smallSize: dimension.smallSize, rounds };
    await client.disconnect();
    await stage.clear();
  }
}

/** Grows one AllocSvr to both sizes. Memory counts from a warm process, whose own size would hide any growth. */
async function growState(stage: Stage, client: ClientMachine, { smallSize, fill, work }: Dimension): Promise<[Subject, Subject]> {
  const ours = await stage.startOurs({ stores: 1, allocEnv: memoryEnv(stage.folder) });
  await client.counted({ type: 'seqsvr', endpoints: ours.endpoints, frame: FRAME }, FEW_UIDS, { callers: 2, callCount: WARM_UP_CALLS });
  const before = await inUse(ours, stage.folder);
  const growTo = async (size: number): Promise<Subject> => {
    await client.disconnect();
    await (fill ?? work)(ours, size);
    return { ours, size, bytes: (await inUse(ours, stage.folder)).bytes - before.bytes };
  };
  const subjects: [Subject, Subject] = [await growTo(smallSize), await growTo(smallSize * GROWTH_FACTOR)];
  // The timed work must not pay for connecting, or for compiling again after the collections.
  for (const { size } of subjects) await work(ours, size);
  return subjects;
}

/** Starts a cluster of each size. Memory is all that its AllocSvrs have in use. */
async function growCluster(stage: Stage, { smallSize, work }: Dimension): Promise<[Subject, Subject]> {
  const start = async (size: number): Promise<Subject> => {
    const ours = await stage.startOurs({ stores: 1, allocs: size, sections: size * SECTIONS_PER_ALLOC, allocEnv: memoryEnv(stage.folder) });
    await ours.pinSections();
    await work(ours, size);
    const { bytes } = await inUse(ours, stage.folder);
    await work(ours, size);
    return { ours, size, bytes };
  };
  return [await start(smallSize), await start(smallSize * GROWTH_FACTOR)];
}

async function costOf({ work }: Dimension, { ours, size, bytes }: Subject): Promise<Cost> {
  const [beforeUs, startMs] = [cpuMicrosOf(ours.pids), performance.now()];
  await work(ours, size);
  return { elapsedMs: performance.now() - startMs, cpuMs: (cpuMicrosOf(ours.pids) - beforeUs) / 1_000, bytes };
}
