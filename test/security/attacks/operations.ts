import type { ClientHttp2Session, ClientHttp2Stream } from 'node:http2';
import { OPS_PER_FRAME_MAX } from '../../../src/rpc/limits.ts';
import { GetRouteRequest, NextRequest, OpsFrame } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { Target } from '../../harness/network/raw-http2.ts';
import { pause } from '../../harness/until.ts';
import { type Attack, keep, type Pace } from '../attack.ts';
import { message, onSession, openCall, over, send } from './calls.ts';

const NEXT = '/seqsvr.v1.SeqService/Next';
const EXCHANGE = '/seqsvr.v1.SeqService/Exchange';
const GET_ROUTE = '/seqsvr.v1.RouteService/GetRoute';
const CONNECTIONS = 4;
const STREAMS_OF_ONE = 16;
const CALLS_OF_ONE = 200;
const FULL: Pace = { connectionCount: CONNECTIONS, streamCount: STREAMS_OF_ONE, restMs: 0 };
const CROWD: Pace = { connectionCount: CONNECTIONS, streamCount: 100, restMs: 0 };
const LIGHT: Pace = { connectionCount: 1, streamCount: 2, restMs: 250 };
const LIGHT_IN_WORDS = 'two streams with four frames a second';
const COUNT_MAX = 0xff_ff_ff_ff;
const FLOOR_MAX = 2n ** 63n - 1n;
/** No uid that the good client takes numbers for. */
const FIRST_UID = 200_000;
/** A table that is never made: who has heard of it waits for it. */
const FAR_VERSION = { generation: 0n, value: 2n ** 40n };
/** So little of an answer is asked for at a time. */
const SMALL_WINDOW_BYTES = 1;

const NO_VERSIONS = { routingVersion: undefined, heardVersion: undefined, strict: false };

/** Attacks by operations that can be read, and should not be asked for. */
export const OPERATION_ATTACKS: readonly Attack[] = [
  {
    name: 'huge-counts',
    what: 'frames and calls that ask for 2^32 - 1 numbers at once',
    run: async (target) => {
      const counts = full(() => COUNT_MAX);
      await Promise.all([
        stream(target, (id) => framed({ id, counts })),
        call(target, NextRequest.encode({ uid: 0n, count: COUNT_MAX, floor: 0n, ...NO_VERSIONS }).finish()),
      ]);
    },
  },
  {
    name: 'frame-ids',
    what: 'frames whose ids come again before they are answered',
    run: (target) => stream(target, repeatedFrame),
    light: { what: LIGHT_IN_WORDS, run: (target) => stream(target, repeatedFrame, { pace: LIGHT }) },
  },
  {
    name: 'huge-floors',
    what: 'frames in which every uid has seen 2^63 - 1 already',
    run: (target) => {
      const floors = full(() => FLOOR_MAX);
      return stream(target, (id) => framed({ id, floors }));
    },
  },
  {
    name: 'waiters',
    what: 'frames of operations that all wait: for raises, for tables that nobody has made, for a confirmation',
    run: (target) => sendWaiters(target, FULL),
    light: { what: `${LIGHT_IN_WORDS}, of each kind`, run: (target) => sendWaiters(target, LIGHT) },
  },
  {
    name: 'frame-backlog',
    what: 'full frames on 400 streams, sent faster than they can be answered',
    run: (target) => sendBacklog(target, CROWD),
    fillsRequestBudget: true,
    light: { what: LIGHT_IN_WORDS, run: (target) => sendBacklog(target, LIGHT) },
  },
  {
    name: 'slow-reader',
    what: 'full frames without end, whose answers are never read',
    run: (target) => stream(target, (id) => framed({ id }), { reads: false }),
  },
  {
    name: 'slow-reader-of-tables',
    what: 'calls for the routing table whose answers are never read, on as many streams as there may be',
    run: (target) =>
      keep(CONNECTIONS, () =>
        onSession(
          target,
          async (session) => {
            const request = message(GetRouteRequest.encode({ routingVersion: undefined, setsVersion: 0n }).finish());
            await Promise.all(
              Array.from({ length: CALLS_OF_ONE }, async () => {
                const one = openCall(session, GET_ROUTE, { target, reads: false });
                await send(one, request);
                one.end();
                await over(one);
              }),
            );
          },
          { initialWindowSize: SMALL_WINDOW_BYTES },
        ),
      ),
  },
];

/** The frames are STRICT, so that the first one is under way when the second one comes. */
function repeatedFrame(id: number): Buffer {
  return Buffer.concat([framed({ id, strict: true }), framed({ id, strict: true })]);
}

async function sendWaiters(target: Target, pace: Pace): Promise<void> {
  const counts = full(() => 1_000_000);
  const timeoutMs = 10_000;
  await Promise.all([
    stream(target, (id) => framed({ id, counts, timeoutMs }), { pace }),
    stream(target, (id) => framed({ id, timeoutMs, heardVersion: FAR_VERSION }), { pace }),
    stream(target, (id) => framed({ id, timeoutMs, strict: true }), { pace }),
  ]);
}

/** The ids repeat only after a stream has sent more frames than any node reads ahead. */
function sendBacklog(target: Target, pace: Pace): Promise<void> {
  return stream(target, (id) => framed({ id, timeoutMs: 10_000, strict: true }), { pace, idCount: 1_000 });
}

/** One value for every operation of a full frame. */
function full<Value>(valueAt: (place: number) => Value): Value[] {
  return Array.from({ length: OPS_PER_FRAME_MAX }, (_, place) => valueAt(place));
}

const UIDS = full((place) => BigInt(FIRST_UID + place));

function framed(fields: Partial<OpsFrame> & { readonly id: number }): Buffer {
  return message(
    OpsFrame.encode({
      ...NO_VERSIONS,
      timeoutMs: 0,
      uids: UIDS,
      counts: [],
      floors: [],
      floorPlaces: [],
      traceparent: '',
      keys: Buffer.alloc(0),
      keyEnds: [],
      kinds: [],
      reservationIds: Buffer.alloc(0),
      reservationIdEnds: [],
      settleSeqs: [],
      cancels: [],
      ...fields,
    }).finish(),
  );
}

/** Exchange streams on which frame after frame is sent, by default as fast as they are taken. */
function stream(
  target: Target,
  frameOf: (id: number) => Buffer,
  { reads = true, pace = FULL, idCount = STREAMS_OF_ONE } = {},
): Promise<void> {
  // Encoding a frame takes an abuser longer than a server takes to answer it.
  const frames = Array.from({ length: idCount }, (_, id) => frameOf(id + 1));
  const one = async (session: ClientHttp2Session): Promise<void> => {
    const exchange: ClientHttp2Stream = openCall(session, EXCHANGE, { target, reads });
    for (let sent = 0; !exchange.destroyed && !exchange.closed; sent += 1) {
      await send(exchange, frames[sent % frames.length] ?? Buffer.alloc(0));
      target.note('sent');
      if (pace.restMs > 0) await pause(pace.restMs);
    }
  };
  return keep(pace.connectionCount, () =>
    onSession(target, async (session) => {
      await Promise.all(Array.from({ length: pace.streamCount }, () => one(session)));
    }),
  );
}

function call(target: Target, request: Uint8Array): Promise<void> {
  return keep(CONNECTIONS, () =>
    onSession(target, async (session) => {
      for (let at = 0; at < CALLS_OF_ONE && !session.destroyed; at += 1) {
        const one = openCall(session, NEXT, { target });
        await send(one, message(request));
        one.end();
        await over(one);
      }
    }),
  );
}
