import { expect } from 'chai';
import { Canceller } from '../../../../src/base/cancellation.ts';
import { SeqError, type SeqErrorOptions } from '../../../../src/base/errors.ts';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import { type AttemptScope, Attempts } from '../../../../src/client/transport/attempt.ts';
import { CURRENT, rangeOp } from '../../../../src/client/transport/operations.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { tableToWire } from '../../../../src/rpc/codec/model.ts';
import type { OpsFrame, OpsReply } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { SkippingClock } from '../../../harness/skipping-clock.ts';
import { fakeChannels, type FakeStream } from '../fake-stream.ts';
import { tableOf } from '../tables.ts';

const OPTIONS = { timeoutMs: 100 };
const SCOPE: AttemptScope = {
  stopError: undefined,
  signal: new Canceller(),
  attempt: () => ({ ...OPTIONS, signal: new Canceller() }),
};
const UID = parseUid(5);

describe('client/attempt', () => {
  it('sends the version of its table, and none while it has none', async () => {
    const fixture = new Fixture({ seqs: [1n], routing: tableToWire(tableOf(3, ['a:1'])) });
    await fixture.attempts.run('a:1', { target: UID }, rangeOp(1), SCOPE);
    // Another uid: the same number twice for one would not be believed.
    await fixture.attempts.run('a:1', { target: parseUid(6) }, rangeOp(1), SCOPE);
    expect(fixture.requests.map((request) => request.routingVersion)).to.deep.equal([
      undefined,
      { generation: 7n, value: 3n },
    ]);
  });

  for (const { title, reply } of [
    { title: 'the number 0', reply: { seqs: [0n] } },
    { title: 'a number above 2^63-1', reply: { seqs: [2n ** 63n] } },
    { title: 'a range that ends above 2^63-1', reply: { seqs: [2n ** 63n - 4n] } },
    { title: 'more answers than asked', reply: { seqs: [1n, 2n] } },
    { title: 'an answer for an unknown index', reply: { seqs: [1n], places: [1] } },
  ]) {
    it(`rejects ${title} with PROTOCOL and maybeAllocated`, async () => {
      const fixture = new Fixture(reply);
      const error = await outcome(fixture.attempts.run('a:1', { target: UID }, rangeOp(5), SCOPE));
      expect(error).to.include({ code: 'PROTOCOL', maybeAllocated: true, endpoint: 'a:1', attempts: 1 });
      await fixture.idle();
    });
  }

  it('rejects a nextMany reply with too few items', async () => {
    const error = await outcome(
      new Fixture({ seqs: [1n] }).attempts
        .nextMany('a:1', [UID, UID], SCOPE)
        .then(([item]) => Promise.reject(item as SeqError)),
    );
    expect(error?.message).to.include('1 answers for a frame of 2');
  });

  it('converts item errors to SeqErrors with the endpoint and redirect', async () => {
    const detail = {
      code: 'NOT_OWNER',
      definite: true,
      retryAfterMs: 0,
      redirectId: 'b',
      redirectAddress: 'b:1',
      message: 'moved',
    };
    const [one, two] = await new Fixture({
      seqs: [9n, 0n],
      errors: [{ places: [1], error: detail }],
    }).attempts.nextMany('a:1', [UID, UID], SCOPE);
    expect(one).to.equal(9n);
    expect(two).to.include({ code: 'NOT_OWNER', endpoint: 'a:1', attempts: 1 });
    expect((two as SeqError).redirect).to.deep.equal({ id: 'b', address: 'b:1' });
  });

  it('drops a redirect with an invalid address', async () => {
    for (const address of ['nonsense', 'b:0', 'b:99999', '']) {
      const error = await outcome(
        failing('NOT_OWNER', { redirect: { id: 'b', address } }).run('a:1', { target: UID }, rangeOp(1), SCOPE),
      );
      expect(error).to.include({ code: 'NOT_OWNER', redirect: undefined });
    }
  });

  it('converts CLOSED from a server to UNAVAILABLE', async () => {
    const error = await outcome(failing('CLOSED', { definite: true }).run('a:1', { target: UID }, rangeOp(1), SCOPE));
    expect(error).to.include({ code: 'UNAVAILABLE', definite: true });
  });

  it('reports a node as failing if it does not answer, but not after a refusal or an abort', async () => {
    for (const { code, definite, outcomes } of [
      { code: 'UNAVAILABLE', definite: false, outcomes: ['UNAVAILABLE'] },
      { code: 'TIMEOUT', definite: false, outcomes: ['TIMEOUT'] },
      { code: 'UNAVAILABLE', definite: true, outcomes: [undefined] },
      { code: 'OUT_OF_RANGE', definite: true, outcomes: [undefined] },
      { code: 'ABORTED', definite: false, outcomes: [] },
    ] as const) {
      const fixture = new Fixture(new SeqError(code, 'so it was', { definite }));
      await outcome(fixture.attempts.run('a:1', { target: UID }, CURRENT, SCOPE));
      expect(fixture.outcomes).to.deep.equal(outcomes);
      await fixture.idle();
    }
  });

  it('caches the table of a reply and calls onTable once', async () => {
    const fixture = new Fixture({ seqs: [1n], routing: tableToWire(tableOf(2, ['b:1'])) });
    await fixture.attempts.run('a:1', { target: UID }, CURRENT, SCOPE);
    await fixture.attempts.run('a:1', { target: UID }, CURRENT, SCOPE);
    expect(fixture.tables).to.deep.equal(['0.0 -> 7.2']);
    expect(fixture.cache.pick(UID)).to.equal('b:1');
  });

  for (const { title, table } of [
    { title: 'runs that do not cover the set', table: { ...tableToWire(tableOf(2, ['b:1'])), runs: [] } },
    { title: 'an invalid address', table: tableToWire(tableOf(2, ['b'])) },
    { title: 'no version', table: { ...tableToWire(tableOf(2, ['b:1'])), version: undefined } },
    {
      title: 'an AllocSvr without a name',
      table: { ...tableToWire(tableOf(2, ['b:1'])), allocs: [{ id: '', address: 'b:1', zone: '' }] },
    },
    {
      title: 'an invalid geometry',
      table: { ...tableToWire(tableOf(2, ['b:1'])), geometry: { firstUid: 5n, lastUid: 1n, uidsPerSection: 1 } },
    },
  ]) {
    it(`ignores a table with ${title}, failing getRoute but not a normal call`, async () => {
      const fixture = new Fixture({ seqs: [1n], routing: table });
      expect((await outcome(fixture.attempts.getRoute('a:1', OPTIONS)))?.code).to.equal('PROTOCOL');
      expect((await fixture.attempts.run('a:1', { target: UID }, CURRENT, SCOPE)).seq).to.equal(1n);
      expect(fixture.cache.table).to.equal(undefined);
      expect(fixture.outcomes).to.include('PROTOCOL');
      await fixture.idle();
    });
  }

  it('rejects an empty getRoute reply with UNAVAILABLE only while it has no table', async () => {
    const fixture = new Fixture({});
    expect(await outcome(fixture.attempts.getRoute('a:1', OPTIONS))).to.include({
      code: 'UNAVAILABLE',
      definite: true,
    });
    fixture.cache.apply(tableOf(1, ['a:1']));
    expect(await outcome(fixture.attempts.getRoute('a:1', OPTIONS))).to.equal(undefined);
    await fixture.idle();
  });
});

describe('client/attempt, watermarks', () => {
  const OTHER = parseUid(6);
  let fixture: Fixture;
  const next = () => fixture.attempts.run('a:1', { target: UID }, rangeOp(1), SCOPE);
  const current = () => fixture.attempts.run('a:1', { target: UID }, CURRENT, SCOPE);

  beforeEach(async () => {
    fixture = new Fixture({ seqs: [7n], epoch: 4n });
    fixture.cache.apply(tableOf(1, ['a:1']));
    await fixture.attempts.run('a:1', { target: UID }, rangeOp(3), SCOPE);
  });

  it('sends the highest number seen for each uid as its floor', async () => {
    fixture.reply = { seqs: [10n], epoch: 4n };
    await next();
    fixture.reply = { seqs: [12n], epoch: 4n };
    await current();
    fixture.reply = {
      seqs: [13n, 1n],
      epoch: 4n,
    };
    await fixture.attempts.nextMany('a:1', [UID, OTHER], SCOPE);
    fixture.reply = { seqs: [2n], epoch: 4n };
    await fixture.attempts.run('a:1', { target: OTHER }, rangeOp(1), SCOPE);
    fixture.reply = { seqs: [3n, 14n], epoch: 4n };
    await fixture.attempts.nextMany('a:1', [parseUid(43n), UID], SCOPE);
    expect(fixture.requests.map(({ floors, floorPlaces }) => ({ floors, floorPlaces }))).to.deep.equal([
      { floors: [], floorPlaces: [] },
      { floors: [9n], floorPlaces: [] },
      { floors: [10n], floorPlaces: [] },
      { floors: [12n], floorPlaces: [0] },
      { floors: [1n], floorPlaces: [] },
      { floors: [13n], floorPlaces: [1] },
    ]);
  });

  it('uses a higher floor from the caller for that call only', async () => {
    const withFloor = (floor: bigint) => fixture.attempts.run('a:1', { target: UID, floor }, rangeOp(1), SCOPE);
    fixture.reply = { seqs: [2n ** 33n + 2n], epoch: 4n };
    expect(await withFloor(2n ** 33n + 1n)).to.deep.equal({ first: 2n ** 33n + 2n, last: 2n ** 33n + 2n });
    fixture.reply = { seqs: [2n ** 33n + 3n], epoch: 4n };
    await withFloor(5n);
    fixture.reply = { seqs: [2n ** 33n + 4n], epoch: 4n };
    expect(await outcome(withFloor(2n ** 33n + 4n)), 'at the floor').to.include({
      code: 'UNAVAILABLE',
      definite: false,
    });
    fixture.reply = { seqs: [7n], epoch: 4n };
    await fixture.attempts.run('a:1', { target: OTHER, floor: 7n }, CURRENT, SCOPE);
    expect(fixture.requests.map(({ floors }) => floors)).to.deep.equal([
      [],
      [2n ** 33n + 1n],
      [2n ** 33n + 2n],
      [2n ** 33n + 4n],
      [7n],
    ]);
    fixture.reply = { seqs: [2n ** 33n + 4n], epoch: 4n };
    expect((await next()).first, 'a floor that a caller named is not what was seen').to.equal(2n ** 33n + 4n);
    await fixture.idle();
  });

  it('rejects a number that violates the floor with a retryable UNAVAILABLE', async () => {
    for (const seq of [9n, 8n]) {
      fixture.reply = { seqs: [seq], epoch: 4n };
      expect(await outcome(next()), `${seq}`).to.include({ code: 'UNAVAILABLE', retryable: true, definite: false });
    }
    fixture.reply = {
      seqs: [10n, 9n],
      epoch: 4n,
    };
    const [above, below] = await fixture.attempts.nextMany('a:1', [UID, UID], SCOPE);
    expect([above, (below as SeqError).code]).to.deep.equal([10n, 'UNAVAILABLE']);
    fixture.reply = { seqs: [9n], epoch: 4n };
    expect(await outcome(current())).to.include({ code: 'UNAVAILABLE' });
    await fixture.idle();
  });

  it('does not raise the floor for an inexact current number', async () => {
    fixture.reply = { seqs: [500n], inexact: [0], epoch: 5n };
    expect(await current()).to.deep.equal({ seq: 500n, exact: false });
    fixture.reply = { seqs: [10n], epoch: 5n };
    expect(await next()).to.deep.equal({ first: 10n, last: 10n });
  });

  it('raises the floor for an allocated number even if the server marks it inexact', async () => {
    fixture.reply = { seqs: [40n], inexact: [0], epoch: 5n };
    expect(await next()).to.deep.equal({ first: 40n, last: 40n });
    fixture.reply = { seqs: [30n], epoch: 5n };
    expect(await outcome(next())).to.include({ code: 'UNAVAILABLE' });
    await fixture.idle();
  });

  it('rejects an answer from an older epoch, however high its number', async () => {
    fixture.reply = { seqs: [20n], epoch: 5n };
    await next();
    fixture.reply = { seqs: [30n], epoch: 4n };
    expect(await outcome(next())).to.include({ code: 'UNAVAILABLE', retryable: true });
    fixture.reply = { seqs: [21n], epoch: 5n };
    expect(await next()).to.deep.equal({ first: 21n, last: 21n });
    await fixture.idle();
  });

  for (const [title, epoch, code] of [
    ['accepts a reply of the previous epoch that was in flight when the new owner answered', 4n, undefined],
    ['rejects an in-flight reply that is two epochs old', 3n, 'UNAVAILABLE'],
  ] as const) {
    it(title, async () => {
      fixture.reply = { seqs: [20n], epoch: 5n };
      const late = outcome(fixture.attempts.run('b:1', { target: UID }, rangeOp(1), SCOPE));
      const answerLate = await fixture.holdNextFrame();
      await next();
      answerLate({ seqs: [19n], epoch });
      expect((await late)?.code).to.equal(code);
      await fixture.idle();
    });
  }
});

/** Every call gets `reply`, or fails with it. */
class Fixture {
  readonly clock = new SkippingClock();
  readonly cache = new RoutingCache();
  readonly requests: OpsFrame[] = [];
  readonly outcomes: (string | undefined)[] = [];
  readonly tables: string[] = [];
  readonly attempts: Attempts;
  reply: Partial<OpsReply> | SeqError;
  #hold: ((answer: (reply: Partial<OpsReply>) => void) => void) | undefined;

  constructor(reply: Partial<OpsReply> | SeqError) {
    this.reply = reply;
    this.attempts = new Attempts({
      pool: fakeChannels(
        (stream) => {
          stream.onFrame = (frame) => queueMicrotask(() => this.#answer(stream, frame));
        },
        () => (this.reply instanceof SeqError ? Promise.reject(this.reply) : Promise.resolve(this.reply)),
      ),
      cache: this.cache,
      clock: this.clock,
      events: {
        onTable: ({ version }, previous) =>
          this.tables.push(`${previous.generation}.${previous.value} -> ${version.generation}.${version.value}`),
        onSets: () => undefined,
        onOutcome: (_, error) => this.outcomes.push(error?.code),
      },
    });
    // Nothing of it outlives its test.
    worlds.push(this);
  }

  /** One more attempt is answered, and nothing is left of those before it. */
  async idle(): Promise<void> {
    this.reply = { seqs: [2n ** 50n], epoch: 10n };
    await expectIdle(() => this.attempts.run('a:1', { target: UID }, rangeOp(1), SCOPE), this.attempts, this.clock);
  }

  /** Resolves when the next frame arrives, with a function that answers it. */
  holdNextFrame(): Promise<(reply: Partial<OpsReply>) => void> {
    return new Promise((resolve) => (this.#hold = resolve));
  }

  /** A refusal is an answer of the server; any other error is that of the stream. */
  #answer(stream: FakeStream, frame: OpsFrame): void {
    this.requests.push(frame);
    const [reply, hold] = [this.reply, this.#hold];
    this.#hold = undefined;
    if (hold !== undefined) hold((late) => stream.reply({ id: frame.id, ...late }));
    else if (!(reply instanceof SeqError)) stream.reply({ id: frame.id, ...reply });
    else if (!reply.definite) stream.break(reply);
    else
      stream.reply({
        id: frame.id,
        seqs: frame.uids.map(() => 0n),
        errors: [{ places: [], error: errorToDetail(reply) }],
      });
  }
}

const worlds: Fixture[] = [];
afterEach(() => {
  for (const { attempts } of worlds.splice(0)) attempts.close(new SeqError('CLOSED', 'the test is over'));
});

function failing(code: 'NOT_OWNER' | 'PROTOCOL' | 'CLOSED', options: SeqErrorOptions, message = 'so it was'): Attempts {
  return new Fixture(new SeqError(code, message, options)).attempts;
}

async function outcome(promise: Promise<unknown>): Promise<SeqError | undefined> {
  return promise.then(
    () => undefined,
    (error: SeqError) => error,
  );
}
