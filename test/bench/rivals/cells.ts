import { FRAMES_IN_FLIGHT } from '../../../src/client/transport/stream.js';
import type { ClientMachine } from './client/client-machine.js';
import type { Figures, Measurement, Work } from './figures.js';
import { findProgram } from './find-program.js';
import type { BenchOptions, Part } from './options.js';
import { transferredBytesOf } from './process-figures.js';
import type { Rivals } from './stage.js';
import { residentBytesOfSystem, type RivalSystem, type Target } from './system.js';
import type { OurCluster } from './systems/ours.js';
import { UIDS_PER_SECTION } from './systems/ours.js';
import { redisBenchmarkOf } from './systems/redis-benchmark.js';
import type { Uids } from './uids.js';

const WARM_UP_SHARE = 1 / 3;
export const CALLERS = 256;
const UNARY_CALLERS = 64;
export const FRAME = 256;
export const FRAMES_AT_ONCE = 16;
const SHAPE_SECONDS = 0.5;
/** The generator alone is so fast that a part of the time is enough. */
const GENERATOR_SHARE = 0.1;
const NOBODY: RivalSystem = { name: 'nobody', target: { type: 'nobody' }, pids: [], isShared: false, stop: () => Promise.resolve() };
const MIB = 1 << 20;
/** What every system is asked for, in the rows of the table. */
export const MILLION_UIDS: Uids = { sections: 10, perSection: 100_000, sectionSize: UIDS_PER_SECTION };

/** One measurement that is made once a round. */
export interface Cell {
  readonly work: Work;
  readonly name: string;
  readonly system: Pick<RivalSystem, 'pids' | 'isShared'>;
  run(seconds: number): Promise<Figures>;
}

/** What the asked-for parts measure in every round. */
export async function cellsOf({ options, ours, rivals, client }: Cast): Promise<readonly Cell[]> {
  const { everysec, always, etcd, postgres, echo, tcpEcho } = rivals;
  const closed = (work: Work, name: string, system: RivalSystem, callers: number): Cell => ({
    work,
    name,
    system,
    run: (seconds) => {
      const load = { callers, warmUpMs: seconds * WARM_UP_SHARE * 1_000, measureMs: seconds * 1_000, pids: system.pids };
      return client.closed(system.target, MILLION_UIDS, load);
    },
  });
  const [endpoint = ''] = ours.endpoints;
  const oneByOne: Target = { type: 'seqsvr', endpoints: ours.endpoints, frame: 1 };
  const generator = closed('next', 'the generator alone', NOBODY, CALLERS);
  const frames = closed('frames', 'ours', ours.as('ours', { ...oneByOne, frame: FRAME }), FRAMES_AT_ONCE);
  const shape = tcpEcho && (await shapeOf(frames, ours));
  const echoed = (name: string, { opsPerFrame, bytesPerOp }: FrameShape): Cell | undefined => {
    if (tcpEcho === undefined) return undefined;
    const frameBytes = Math.round(opsPerFrame * bytesPerOp);
    console.log(`${name}: ${frameBytes} bytes each way for ${opsPerFrame} operations, ${FRAMES_IN_FLIGHT} in flight on one connection`);
    return closed('frames', name, { ...tcpEcho, target: { type: 'echo-frames', port: tcpEcho.port, frameBytes, opsPerFrame } }, FRAMES_IN_FLIGHT);
  };
  const rows: readonly (readonly [Part[], Cell | undefined])[] = [
    [['next', 'keys', 'write', 'etcd', 'postgres'], closed('next', 'ours', ours.as('ours', oneByOne), CALLERS)],
    [['next'], everysec && closed('next', 'ioredis everysec', everysec, CALLERS)],
    [['next'], always && closed('next', 'ioredis always', always, CALLERS)],
    [['next'], { ...generator, run: (seconds) => generator.run(seconds * GENERATOR_SHARE) }],
    [['keys'], closed('keys', 'ours', ours.as('ours', { type: 'keys', endpoints: ours.endpoints }), CALLERS)],
    [['write'], closed('write', 'ours', ours.as('ours', { type: 'write', endpoints: ours.endpoints }), CALLERS)],
    [['frames'], frames],
    [['frames'], shape && echoed('C echo, 256 a frame', { ...shape, opsPerFrame: FRAME })],
    [['frames'], shape && echoed('C echo, frames as sent', shape)],
    [['frames'], everysec && redisBenchmark('everysec', everysec)],
    [['frames'], always && redisBenchmark('always', always)],
    [['unary'], closed('unary', 'ours', ours.as('ours', { type: 'unary', address: endpoint, route: endpoint }), UNARY_CALLERS)],
    [['unary'], echo && closed('unary', 'grpc-js echo', echo, UNARY_CALLERS)],
    [['etcd'], etcd && closed('commit', 'etcd', etcd, CALLERS)],
    [['postgres'], postgres && closed('commit', 'postgres', postgres, CALLERS)],
  ];
  return rows.flatMap(([parts, cell]) => (cell !== undefined && parts.some((part) => options.parts.has(part)) ? [cell] : []));
}

interface Cast {
  readonly options: BenchOptions;
  readonly ours: OurCluster;
  readonly rivals: Rivals;
  readonly client: ClientMachine;
}

export async function measure(cell: Cell, round: number, seconds: number): Promise<Measurement> {
  const figures = await cell.run(seconds);
  return { ...figures, work: cell.work, system: cell.name, round, residentMiB: residentBytesOfSystem(cell.system) / MIB };
}

/** Undefined: its C client is not installed. */
function redisBenchmark(fsync: string, system: NonNullable<Rivals['everysec']>): Cell | undefined {
  const program = findProgram('redis-benchmark');
  if (program === undefined) return undefined;
  return {
    work: 'frames',
    name: `redis-benchmark ${fsync}`,
    system,
    run: redisBenchmarkOf(system, { program, connections: FRAMES_AT_ONCE, pipeline: FRAME, keys: 1_000_000 }),
  };
}

interface FrameShape {
  readonly opsPerFrame: number;
  /** The mean of both directions, headers included. */
  readonly bytesPerOp: number;
}

/** Observes what a load really sends. The client merges waiting batches, so its frames are larger than one batch. */
async function shapeOf(cell: Cell, ours: OurCluster): Promise<FrameShape> {
  const read = () => Promise.all([ours.metric('seqsvr_alloc_frames_total'), ours.metric('seqsvr_alloc_frame_operations_total')]);
  await cell.run(SHAPE_SECONDS);
  const [framesBefore, opsBefore] = await read();
  const bytesBefore = transferredBytesOf(ours.allocPid);
  await cell.run(SHAPE_SECONDS);
  const bytes = transferredBytesOf(ours.allocPid) - bytesBefore;
  const [frames, ops] = await read();
  return { opsPerFrame: Math.round((ops - opsBefore) / (frames - framesBefore)), bytesPerOp: bytes / 2 / (ops - opsBefore) };
}
