import { randomBytes } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { UIDS_PER_REQUEST_MAX } from '../../../src/rpc/limits.ts';
import { NextManyKeysRequest, NextManyRequest, OpsFrame } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { Target } from '../../harness/network/raw-http2.ts';
import { pause } from '../../harness/until.ts';
import { type Attack, keep, type Pace } from '../attack.ts';
import { message, onSession, openCall, over, send } from './calls.ts';

const NEXT = '/seqsvr.v1.SeqService/Next';
const NEXT_MANY = '/seqsvr.v1.SeqService/NextMany';
const NEXT_MANY_KEYS = '/seqsvr.v1.SeqService/NextManyKeys';
const EXCHANGE = '/seqsvr.v1.SeqService/Exchange';
const CONNECTIONS = 8;
const MIB = 1024 * 1024;
/** As many as a server lets one connection have. */
const STREAMS_OF_ONE = 256;
/** Of the largest message that an AllocSvr may be sent, a little less. */
const UNFINISHED_BYTES = 4 * MIB - 1_024;
/** A node discards 1 MiB of a rejected request, and its windows and the abuser's buffers hold some more. */
const REJECTED_BYTES_MAX = 2.5 * MIB;
const READ_ON = `rejected calls read beyond ${REJECTED_BYTES_MAX / MIB} MiB`;
const NO_VERSIONS = { routingVersion: undefined, heardVersion: undefined, strict: false };
const FIRST_FRAME = message(
  OpsFrame.encode({
    id: 1,
    ...NO_VERSIONS,
    timeoutMs: 0,
    uids: [500_000n],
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
  }).finish(),
);
/** An HTTP/2 frame, about. */
const PART = 16_384;

/** Attacks by messages that are too long, or not what they say. */
export const MESSAGE_ATTACKS: readonly Attack[] = [
  {
    name: 'oversized-messages',
    what: 'messages of 16 MiB, and prefixes that say 4 GiB',
    forbidden: READ_ON,
    run: (target) =>
      keep(CONNECTIONS, () =>
        onSession(target, async (session) => {
          for (const path of [NEXT, NEXT_MANY, EXCHANGE]) {
            const call = openCall(session, path, { target });
            await send(call, message(Buffer.alloc(PART), { length: path === NEXT ? 0xff_ff_ff_ff : 16 * MIB }));
            let sent = 0;
            for (; sent < 16 * MIB && !call.destroyed && !call.closed; sent += PART)
              await send(call, Buffer.alloc(PART));
            if (sent > REJECTED_BYTES_MAX) target.note(READ_ON);
            await over(call);
          }
        }),
      ),
  },
  {
    name: 'unfinished-messages',
    what: 'streams that began well, each with a second message of 4 MiB of which the end never comes',
    run: (target) => leaveUnfinished(target, { connectionCount: CONNECTIONS, streamCount: STREAMS_OF_ONE, restMs: 0 }),
    light: {
      what: '12 streams at 7 MiB a second, which is more in all than the server buffers',
      run: (target) => leaveUnfinished(target, { connectionCount: 1, streamCount: 12, restMs: 25 }),
    },
  },
  {
    name: 'compression-bombs',
    what: 'messages of 512 KiB that unpack to 512 MiB',
    run: (target) => {
      // Members of a gzip file unpack one after the other (RFC 1952, 2.2). To pack all of it at once would take an
      // abuser longer than it is watched.
      const member = gzipSync(Buffer.alloc(16 * MIB));
      const bomb = message(Buffer.concat(Array.from({ length: 32 }, () => member)), { isCompressed: true });
      return keep(CONNECTIONS, () =>
        onSession(target, async (session) => {
          for (const path of [NEXT, NEXT_MANY, EXCHANGE]) {
            const call = openCall(session, path, { target, more: { 'grpc-encoding': 'gzip' } });
            await send(call, bomb);
            call.end();
            await over(call);
          }
        }),
      );
    },
  },
  {
    name: 'malformed-messages',
    what: 'messages of random bytes, on every method',
    run: (target) =>
      keep(CONNECTIONS, () =>
        onSession(target, async (session) => {
          const paths = [
            NEXT,
            NEXT_MANY,
            EXCHANGE,
            '/seqsvr.v1.RouteService/GetRoute',
            '/seqsvr.v1.SeqService/Nothing',
          ];
          for (let at = 0; at < 100 && !session.destroyed; at += 1) {
            const call = openCall(session, paths[at % paths.length] ?? NEXT, { target });
            await send(call, message(randomBytes(64)));
            call.end();
            await over(call);
          }
        }),
      ),
  },
  {
    name: 'large-batches',
    what: 'NextMany with as many uids as are let in, and with ten times as many',
    run: (target) => sendBatches(target, { connectionCount: CONNECTIONS, restMs: 0 }),
    light: {
      what: 'one call every 250 ms',
      run: (target) => sendBatches(target, { connectionCount: 1, restMs: 250 }),
    },
  },
  {
    name: 'batch-backlog',
    what: '1,600 NextManyKeys calls of 1 MB at a time',
    run: (target) => sendKeys(target, UIDS_PER_REQUEST_MAX, { connectionCount: 16, streamCount: 100, restMs: 0 }),
    fillsRequestBudget: true,
    light: {
      what: 'one call of 100 kB every 250 ms',
      run: (target) => sendKeys(target, 1_000, { connectionCount: 1, streamCount: 1, restMs: 250 }),
    },
  },
];

function leaveUnfinished(target: Target, { connectionCount, streamCount, restMs }: Pace): Promise<void> {
  return keep(connectionCount, () =>
    onSession(target, async (session) => {
      const streams = Array.from({ length: streamCount }, async () => {
        const call = openCall(session, EXCHANGE, { target });
        await send(call, FIRST_FRAME);
        await send(call, message(Buffer.alloc(PART), { length: UNFINISHED_BYTES + 512 }));
        for (let sent = PART; sent < UNFINISHED_BYTES && !call.destroyed; sent += PART) {
          await send(call, Buffer.alloc(PART));
          if (restMs > 0) await pause(restMs);
        }
        await over(call);
      });
      await Promise.race([Promise.all(streams), over(session)]);
    }),
  );
}

function sendBatches(target: Target, { connectionCount, restMs }: Omit<Pace, 'streamCount'>): Promise<void> {
  const batchOf = (count: number): Buffer => {
    const uids = Array.from({ length: count }, (_, at) => BigInt(at));
    return message(NextManyRequest.encode({ uids, floors: [], ...NO_VERSIONS }).finish());
  };
  const batches = [batchOf(UIDS_PER_REQUEST_MAX), batchOf(UIDS_PER_REQUEST_MAX * 10)];
  return keep(connectionCount, () =>
    onSession(target, async (session) => {
      for (const batch of batches) {
        const call = openCall(session, NEXT_MANY, { target });
        await send(call, batch);
        call.end();
        await over(call);
        if (restMs > 0) await pause(restMs);
      }
    }),
  );
}

/** A connection sends one request after the other, because a node ends calls if too many are incomplete. */
function sendKeys(target: Target, keyCount: number, { connectionCount, streamCount, restMs }: Pace): Promise<void> {
  const keys = Array.from({ length: keyCount }, (_, at) => String(at).padStart(100, 'k'));
  const batch = message(NextManyKeysRequest.encode({ keys, floors: [], ...NO_VERSIONS }).finish());
  return keep(connectionCount, () =>
    onSession(target, async (session) => {
      const ends: Promise<void>[] = [];
      while (ends.length < streamCount && !session.destroyed) {
        const call = openCall(session, NEXT_MANY_KEYS, { target });
        await send(call, batch);
        ends.push(over(call.end()));
      }
      await Promise.all(ends);
      await pause(restMs);
    }),
  );
}
