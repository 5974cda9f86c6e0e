import { randomUUID } from 'node:crypto';
import { FrameServer } from '../../../src/alloc/api/frame.js';
import { decodeOpsFrame } from '../../../src/rpc/codec/exchange.js';
import { encodeFrame, type FrameOp, KEY_SLOTS, ServiceFixture } from '../../unit/alloc/api/service-fixture.js';

/**
 * `node --expose-gc dist/test/bench/micro/reservations.js`: the memory of an open reservation, and the CPU time that an
 * AllocSvr spends on each kind of operation from the bytes of a frame to those of its reply.
 */
const OPS_PER_FRAME = 250;
const OP_COUNT = 50_000;
const ROUNDS = 12;

const fixture = new ServiceFixture();
Object.assign(fixture.store, { raiseBy: 1_000_000n, geometry: { firstUid: 0n, lastUid: 399_999n, uidsPerSection: 100_000 } });
await fixture.start();
fixture.enableKeys({ ...KEY_SLOTS, slotCount: 2 ** 26, slotsPerSection: 2 ** 18 });
const server = new FrameServer(fixture.node);
const ids = Array.from({ length: OP_COUNT }, () => randomUUID());
const uidAt = (at: number): bigint => BigInt((at * 7_919) % 200_000);

for (const counterCount of [100, OP_COUNT]) {
  const reserves = framesOf((at, id) => ({ on: uidAt(at % counterCount), kind: 'reserve', id }));
  const settles = framesOf((at, id) => ({ on: uidAt(at % counterCount), kind: 'settle', id }));
  const before = heapBytes();
  serve(reserves);
  console.log(`an open reservation, ${counterCount} uids: ${Math.round((heapBytes() - before) / fixture.node.stabilityStats.openCount)} bytes`);
  serve(settles);
  time(
    `reserve and settle, ${counterCount} uids`,
    reserves.flatMap((frame, at) => [frame, settles[at]!]),
  );
}
time(
  'next of a uid',
  framesOf((at) => ({ on: uidAt(at) })),
);
time(
  'next of a UUID key',
  framesOf((_, id) => ({ on: id })),
);
time(
  'stable of a uid',
  framesOf((at) => ({ on: uidAt(at), kind: 'stable' })),
);
fixture.node.stop();

function framesOf(opAt: (at: number, id: string) => FrameOp): Buffer[] {
  const ops = ids.map((id, at) => opAt(at, id));
  return Array.from({ length: OP_COUNT / OPS_PER_FRAME }, (_, at) => encodeFrame(ops.slice(at * OPS_PER_FRAME, (at + 1) * OPS_PER_FRAME)));
}

function serve(frames: readonly Buffer[]): void {
  for (const bytes of frames) {
    const frame = decodeOpsFrame(bytes);
    for (let from = 0; from < frame.opCount; from = server.stoppedAt) {
      server.serve(frame, { now: fixture.clock.now(), from });
      server.reply.encode(frame);
    }
  }
  if (Object.values(server.reply.failedCounts).some((count) => count > 0)) throw new Error('an operation failed');
}

/** Prints the median of several rounds. */
function time(name: string, frames: readonly Buffer[]): void {
  const roundsNs = Array.from({ length: ROUNDS }, () => {
    const before = process.cpuUsage();
    serve(frames);
    const { user, system } = process.cpuUsage(before);
    return ((user + system) * 1_000) / OP_COUNT;
  });
  console.log(`${name}: ${Math.round(roundsNs.sort((one, other) => one - other)[ROUNDS / 2]!)} ns`);
}

function heapBytes(): number {
  if (globalThis.gc === undefined) throw new Error('run node with --expose-gc');
  globalThis.gc();
  return process.memoryUsage().heapUsed;
}
