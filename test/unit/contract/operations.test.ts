import { once } from 'node:events';
import { type ClientHttp2Stream, connect, type IncomingHttpHeaders } from 'node:http2';
import { status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { type Operation, OPERATIONS, type OperationType } from '../../../src/model/operation.ts';
import { PREFIX_BYTES, writeMessage } from '../../../src/rpc/message-reader.ts';
import { frameOf } from '../../harness/fixtures/exchange.ts';
import { type Answer, type Name, type Protocol, PROTOCOLS } from './protocols.ts';
import { LAST_UID, type Server, SERVERS } from './servers.ts';

type WithoutCounter<Each> = Each extends unknown ? Omit<Each, 'counter'> : never;
/** An operation, and the fields of its answer as text or the code of its error. */
type Step = readonly [WithoutCounter<Operation<Name>>, Readonly<Record<string, string>> | string, typeof RAW?];

/**
 * Marks a step that needs an id of the caller's choice or a duration, which a protocol with tickets keeps to itself.
 */
const RAW = 'raw';
/** The protocols that reserve, settle and poll many counters in one request. */
const PROTOCOLS_WITH_BATCHES = ['unary gRPC', 'HTTP'];
const INVALID = 'INVALID_ARGUMENT';
const next = (count = 1, floor = 0n) => ({ type: 'next', count, floor }) as const;
const current = (floor = 0n) => ({ type: 'current', floor }) as const;
const advance = (to: bigint) => ({ type: 'advance', to }) as const;
const reserve = (id: string, floor = 0n) => ({ type: 'reserve', id, floor }) as const;
const settle = (id: string, more: { seq?: bigint; cancel?: boolean } = {}) =>
  ({ type: 'settle', id, ...more }) as const;
const stable = (after = 0n, waitMs = 0) => ({ type: 'stable', after, waitMs }) as const;

/** Each script runs on a new counter. */
const SCRIPTS: Readonly<Record<OperationType, readonly Step[]>> = {
  next: [
    [next(), { first: '1', last: '1' }],
    [next(1_000_000, 1n), { first: '2', last: '1000001' }],
    [next(1_000_001), INVALID],
    [next(1, 2n ** 63n), INVALID],
  ],
  current: [
    [current(), { seq: '0' }],
    [next(2), { last: '2' }],
    [current(2n), { seq: '2' }],
    [current(2n ** 63n), INVALID],
  ],
  advance: [
    [advance(0n), INVALID],
    [advance(2n ** 40n + 1n), INVALID],
    [advance(2n ** 40n), { seq: String(2n ** 40n) }],
    [advance(7n), { seq: String(2n ** 40n) }],
    [next(), { first: String(2n ** 40n + 1n) }],
  ],
  reserve: [
    [reserve('\u00e9'.repeat(64)), { seq: '1' }],
    [reserve('other', 1n), { seq: '2' }],
    [reserve('\u00e9'.repeat(64)), { seq: '1' }, RAW],
    [reserve('\u00e9'.repeat(65)), INVALID, RAW],
  ],
  settle: [
    [settle('a'), { outcome: 'unknown' }],
    [reserve('a'), { seq: '1' }],
    [settle('a'), { outcome: 'inTime' }],
    [settle('a'), { outcome: 'inTime' }],
    [reserve('a'), { seq: '1', lastsMs: '0' }, RAW],
    [settle(''), INVALID],
    [reserve('b'), { seq: '2' }],
    [settle('b', { seq: 1n }), { outcome: 'unknown' }],
    [settle('b', { seq: 1n, cancel: true }), { outcome: 'unknown' }],
    [settle('b', { seq: 2n ** 63n }), INVALID],
    [stable(), { stable: '1' }],
    [settle('b', { seq: 2n, cancel: true }), { outcome: 'late' }],
    [stable(), { stable: '2' }],
    [settle('b', { seq: 2n }), { outcome: 'late' }],
    [settle('early', { cancel: true }), { outcome: 'late' }, RAW],
    [reserve('early'), { seq: '3', lastsMs: '0' }, RAW],
    [stable(), { stable: '3' }, RAW],
    [settle('wrong', { seq: 9n * 10n ** 18n, cancel: true }), {}, RAW],
    [reserve('wrong'), { seq: '4', lastsMs: '0' }, RAW],
    [settle('taken', { seq: 1n, cancel: true }), { outcome: 'late' }, RAW],
    [reserve('taken'), { seq: '5', lastsMs: '0' }, RAW],
  ],
  stable: [
    [stable(), { stable: '0', latest: '0' }],
    [stable(), { latestStableInMs: '0' }, RAW],
    [reserve('a'), { seq: '1' }],
    [next(), { first: '2' }],
    [stable(0n, 1), { stable: '0', latest: '2' }],
    [settle('a'), { outcome: 'inTime' }],
    [stable(), { stable: '1', latest: '2' }],
    [stable(2n ** 63n), INVALID],
  ],
};

const FRAME = messageOf(frameOf([{ uid: LAST_UID, count: 0 }]));
const EXCHANGES: readonly (readonly [string, Buffer, status])[] = [
  ['whole frames', Buffer.concat([FRAME, messageOf(frameOf([{ uid: LAST_UID, count: 0 }], { id: 2 }))]), status.OK],
  ['a truncated message', FRAME.subarray(0, -1), status.INTERNAL],
  ['a frame and half a prefix', Buffer.concat([FRAME, FRAME.subarray(0, 3)]), status.INTERNAL],
  ['a message that is marked as compressed', Buffer.concat([Buffer.of(1), FRAME.subarray(1)]), status.INTERNAL],
  ['a frame with the tag 0', messageOf(Buffer.concat([FRAME.subarray(PREFIX_BYTES), Buffer.of(0)])), status.INTERNAL],
  ['a message that is not a valid frame', messageOf(Buffer.of(0x0f)), status.INTERNAL],
];

for (const [serverName, start] of Object.entries(SERVERS)) {
  describe(`the contract of ${serverName}`, () => {
    let server: Server;
    let counterCount = 0;
    const newName = (kind: 'uid' | 'key'): Name =>
      kind === 'uid' ? BigInt(++counterCount) : `inbox/${++counterCount}`;

    before(async () => {
      server = await start();
    });
    after(() => server.close());

    for (const [protocolName, open] of Object.entries(PROTOCOLS)) {
      describe(`over ${protocolName}`, () => {
        let protocol: Protocol;

        async function play(counter: Name, steps: readonly Step[]): Promise<void> {
          for (const [at, [operation, wanted, level]] of steps.entries()) {
            if (level === RAW && protocol.hasTickets) continue;
            const outcome = await protocol.perform({ ...operation, counter }).then(
              (answer) => Object.fromEntries(Object.keys(wanted).map((name) => [name, String(answer[name])])),
              (error: unknown) => (SeqError.is(error) ? error.code : error),
            );
            expect(outcome, `step ${at + 1}, ${operation.type}`).to.deep.equal(wanted);
          }
        }

        before(async () => {
          protocol = await open(server.address, server.local);
          expect('performMany' in protocol, 'has batches').to.equal(PROTOCOLS_WITH_BATCHES.includes(protocolName));
        });
        after(() => protocol.close());

        for (const kind of ['uid', 'key'] as const) {
          for (const type of Object.keys(OPERATIONS) as OperationType[])
            it(`serves ${type} for a ${kind}`, () => play(newName(kind), SCRIPTS[type]));

          it(`serves a batch of ${kind}s in order`, async () => {
            const [one, other] = [newName(kind), newName(kind)];
            expect(await protocol.nextMany([one, other, one])).to.deep.equal(['1', '1', '2']);
          });

          it(`ends a long poll for a ${kind} when a write is settled`, async () => {
            const counter = newName(kind);
            await play(counter, [[reserve('a'), { seq: '1' }]]);
            await Promise.all([
              play(counter, [[stable(0n, 9_000), { stable: '1' }]]),
              play(counter, [[settle('a'), { outcome: 'inTime' }]]),
            ]);
          });
        }

        it('ends a long poll with a token when a write is settled above an open one', async () => {
          const counter = newName('key');
          await play(counter, [
            [reserve('a'), { seq: '1' }],
            [reserve('b'), { seq: '2' }],
          ]);
          const token = BigInt(String((await protocol.perform({ ...stable(), counter }))['token']));
          const poll = protocol.perform({ ...stable(0n, 9_000), counter, token });
          await play(counter, [[settle('b'), { outcome: 'inTime' }]]);
          const answer = await poll;
          expect([String(answer['stable']), String(answer['latest'])]).to.deep.equal(['0', '2']);
          expect(String(answer['token'])).not.to.equal(String(token));
        });

        if (PROTOCOLS_WITH_BATCHES.includes(protocolName)) {
          it('reserves, settles, cancels and polls 600 counters per request', async () => {
            const many = protocol.performMany!.bind(protocol);
            const counters = Array.from({ length: 600 }, (_, at) => newName(at % 10 === 0 ? 'uid' : 'key'));
            const all = <Fields>(fields: Fields) => counters.map((counter) => ({ ...fields, counter }));
            const valuesOf = (answers: Answer[], name: string) => [
              answers.length,
              ...new Set(answers.map((answer) => String(answer[name]))),
            ];
            expect(valuesOf(await many(all(reserve('a'))), 'seq')).to.deep.equal([600, '1']);
            expect(valuesOf(await many(all(reserve('b'))), 'seq')).to.deep.equal([600, '2']);
            expect(valuesOf(await many(all(settle('b', { seq: 2n, cancel: true }))), 'outcome')).to.deep.equal([
              600,
              'late',
            ]);
            const poll = many(all(stable()), 9_000);
            await play(counters[599]!, [[settle('a', { seq: 1n }), { outcome: 'inTime' }]]);
            expect((await poll).map((answer) => String(answer['stable'])).join('')).to.equal(`${'0'.repeat(599)}2`);
            expect(valuesOf(await many(all(settle('a', { seq: 1n }))), 'outcome')).to.deep.equal([600, 'inTime']);
            expect(valuesOf(await many(all(stable())), 'stable')).to.deep.equal([600, '2']);
          });

          it('fails batch items individually without waiting, and rejects a batch of 1,001 items', async () => {
            const many = protocol.performMany!.bind(protocol);
            for (const fields of [stable(), reserve('a'), settle('a')]) {
              const answers = await many(
                [LAST_UID + 1n, newName('key')].map((counter) => ({ ...fields, counter })),
                fields.type === 'stable' ? 60_000 : undefined,
              );
              expect(answers.map(({ error }) => (error as SeqError | undefined)?.code)).to.deep.equal([
                INVALID,
                undefined,
              ]);
              const tooMany = many(Array.from({ length: 1_001 }, () => ({ ...fields, counter: 1n })));
              expect(await tooMany.catch((error: SeqError) => error.code)).to.equal(INVALID);
            }
          });
        }

        it('keeps a key separate from the uid with the same digits, and marks only the uid exact', async () => {
          const uid = newName('uid');
          await play(uid, [[next(5), { last: '5' }]]);
          await play(String(uid), [[current(), { seq: '0', exact: 'false' }]]);
          await play(uid, [[current(), { seq: '5', exact: 'true' }]]);
        });

        it('rejects a uid outside the set and a key that is empty or too long', async () => {
          for (const name of [LAST_UID + 1n, '', 'x'.repeat(513)]) await play(name, [[next(), INVALID]]);
          expect(await protocol.nextMany([LAST_UID + 1n, newName('uid')])).to.deep.equal([INVALID, '1']);
        });
      });
    }

    it('omits stable from the first stability() result after next()', async () => {
      await using client = SeqClient.lazy({ endpoints: [server.address], timeoutMs: 20_000 });
      const counter = client.uid(newName('uid'));
      await counter.next();
      expect(await counter.stability())
        .to.include({ latest: 1n })
        .and.not.to.have.property('stable');
    });

    for (const [what, bytes, code] of EXCHANGES) {
      it(`ends an Exchange stream with ${status[code]} after ${what}`, async () => {
        expect(await statusOfExchange(server.address, (stream) => stream.end(bytes))).to.equal(code);
      });
    }

    it('closes an Exchange stream after an invalid frame even if the caller keeps it open', async () => {
      const bytes = Buffer.concat([FRAME, messageOf(Buffer.of(0x0f))]);
      expect(await statusOfExchange(server.address, (stream) => stream.write(bytes))).to.equal(status.INTERNAL);
    });
  });
}

/** Resolves once the stream is closed. */
async function statusOfExchange(address: string, send: (stream: ClientHttp2Stream) => void): Promise<number> {
  const session = connect(`http://${address}`);
  const stream = session.request({
    ':method': 'POST',
    ':path': '/seqsvr.v1.SeqService/Exchange',
    'content-type': 'application/grpc',
    te: 'trailers',
  });
  const headers: IncomingHttpHeaders = {};
  for (const event of ['response', 'trailers'])
    stream.on(event, (more: IncomingHttpHeaders) => Object.assign(headers, more));
  send(stream.resume());
  await once(stream, 'close');
  session.close();
  return Number(headers['grpc-status']);
}

function messageOf(body: Buffer): Buffer {
  return writeMessage(body, Buffer.alloc(PREFIX_BYTES + body.length));
}
