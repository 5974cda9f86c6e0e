// The process that sends the same calls to several servers at the same moments, and times each reply.
import { once } from 'node:events';
import { connect } from 'node:net';
import { splitAddress } from '../../../src/model/address.ts';
import { quietGrpc } from '../../../src/rpc/transport.ts';
import { pause, untilTrue } from '../../harness/until.ts';
import { answerParent } from '../child.ts';
import { connect as connectClient } from '../clients/connections.ts';
import { type Figures, percentilesOf } from '../results.ts';
import type { Target } from '../servers/server.ts';

const KEY_COUNT = 100_000;
const [NEWLINE, MINUS] = Buffer.from('\n-');
/** After a stall of this process, the calls of at most this long are sent late. */
const CATCH_UP_MS = 5;

/** The reply has the figures of each target. The targets of the first order stay connected. */
export interface TailOrder {
  readonly targets: readonly Target[];
  /** Whether the Redis protocol is spoken by ioredis instead of a bare socket. */
  readonly usesIoredis: boolean;
  readonly ratePerSecond: number;
  readonly seconds: number;
}

interface Side {
  /** The time at which each call was sent, which its reply replaces with the latency. */
  timesMs: Float64Array;
  answeredCount: number;
  send(keys: readonly string[], first: number): void;
}

let sides: Side[] | undefined;

quietGrpc();
answerParent(async ({ targets, usesIoredis, ratePerSecond, seconds }: TailOrder): Promise<Figures[]> => {
  const all = (sides ??= await Promise.all(
    targets.map((target) =>
      target.protocol === 'redis' && !usesIoredis ? openRedis(target.addresses[0]!) : openClient(target),
    ),
  ));
  const capacity = Math.ceil(ratePerSecond * seconds);
  for (const side of all) Object.assign(side, { timesMs: new Float64Array(capacity), answeredCount: 0 });
  let [sentCount, tickCount, sentUntilMs] = [0, 0, performance.now()];
  const timer = setInterval(() => {
    const nowMs = performance.now();
    sentUntilMs = Math.max(sentUntilMs, nowMs - CATCH_UP_MS);
    const length = Math.min(capacity - sentCount, Math.floor(((nowMs - sentUntilMs) * ratePerSecond) / 1_000));
    if (length === 0) return;
    const keys = Array.from({ length }, () => `${KEY_COUNT + Math.floor(Math.random() * KEY_COUNT)}`);
    // The order rotates, because the last server to be called may have to wait for a core.
    for (let at = 0; at < all.length; at++) {
      const side = all[(tickCount + at) % all.length]!;
      side.timesMs.fill(performance.now(), sentCount, sentCount + length);
      side.send(keys, sentCount);
    }
    tickCount += 1;
    sentCount += length;
    sentUntilMs += (length * 1_000) / ratePerSecond;
  }, 1);
  await pause(seconds * 1_000);
  clearInterval(timer);
  await untilTrue(() => all.every(({ answeredCount }) => answeredCount === sentCount));
  return all.map(({ timesMs }) => ({
    callsPerSecond: sentCount / seconds,
    ...percentilesOf(timesMs.subarray(0, sentCount)),
  }));
});

function answer(side: Side, index: number, nowMs: number): void {
  side.timesMs[index] = nowMs - side.timesMs[index]!;
  side.answeredCount += 1;
}

/** Replies go into one buffer, so that this process rarely collects garbage. */
async function openRedis(address: string): Promise<Side> {
  const buffer = Buffer.alloc(65_536);
  const callback = (length: number): boolean => {
    const nowMs = performance.now();
    for (let at = 0; at < length; at++) {
      if (buffer[at] === MINUS) throw new Error(`${address} answered ${buffer.toString('utf8', at, length)}`);
      if (buffer[at] === NEWLINE) answer(side, side.answeredCount, nowMs);
    }
    return true;
  };
  const socket = connect({ ...splitAddress(address), noDelay: true, onread: { buffer, callback } });
  const side: Side = {
    timesMs: new Float64Array(0),
    answeredCount: 0,
    send: (keys) => void socket.write(keys.map((key) => `*2\r\n$4\r\nINCR\r\n$${key.length}\r\n${key}\r\n`).join('')),
  };
  await once(socket, 'connect');
  return side;
}

async function openClient(target: Target): Promise<Side> {
  // One caller turns off the auto-pipelining of ioredis, which would delay these sparse calls.
  const client = await connectClient({ target, callers: 1 });
  const side: Side = {
    timesMs: new Float64Array(0),
    answeredCount: 0,
    send: (keys, first) =>
      keys.forEach((key, at) => void client.call(Number(key)).then(() => answer(side, first + at, performance.now()))),
  };
  return side;
}
