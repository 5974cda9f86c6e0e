import { expect } from 'chai';
import { DEFAULT_ADVANCE_LIMITS } from '../../../../src/alloc/api/limits.ts';
import type { SectionId } from '../../../../src/model/ids.ts';
import { versionToWire } from '../../../../src/rpc/codec/model.ts';
import { failureOf, KEY_SLOTS, ServiceFixture } from './service-fixture.ts';

describe('keys on an AllocSvr', () => {
  let fixture: ServiceFixture;
  const start = async (options?: ConstructorParameters<typeof ServiceFixture>[0]): Promise<void> => {
    fixture = new ServiceFixture(options);
    await fixture.start();
  };
  afterEach(() => fixture.finish());

  describe('without key slots', () => {
    beforeEach(() => start());

    it('are rejected with a hint to run seqctl keys enable, and served once slots exist', async () => {
      expect(await failureOf(fixture.call('nextKey', { key: 'a' }))).to.match(/^INVALID_ARGUMENT.*seqctl keys enable/);
      expect(await fixture.frame([{ on: 'a' }])).to.deep.equal(['INVALID_ARGUMENT']);
      fixture.enableKeys();
      expect(await fixture.frame([{ on: 'a' }, { on: 'a' }])).to.deep.equal([1n, 2n]);
    });

    it('fail with the retryable UNAVAILABLE if the caller has a newer table', async () => {
      const routingVersion = versionToWire({ ...fixture.version, value: fixture.version.value + 1 });
      expect(await fixture.frame([{ on: 'a' }], { routingVersion })).to.deep.equal(['UNAVAILABLE']);
    });

    it('fail with UNAVAILABLE in a STRICT frame if slots are enabled during its confirmation', async () => {
      const results = fixture.frame([{ on: 'a' }], { strict: true });
      await Promise.resolve();
      fixture.enableKeys();
      expect(await results).to.deep.equal(['UNAVAILABLE']);
    });
  });

  describe('with key slots', () => {
    beforeEach(async () => {
      await start();
      fixture.enableKeys();
    });

    // Checks rule 46.
    it('share one counter in frames and unary calls, compared by bytes and separate from uids', async () => {
      const keys = ['42', '\ufeff42', '\u00e9', 'e\u0301', '\u0000', '😀'.repeat(128)];
      const ops = keys.map((on) => ({ on }));
      expect(await fixture.frame([{ on: 42n, count: 9 }])).to.deep.equal([1n]);
      expect(await fixture.frame(ops)).to.deep.equal(keys.map(() => 1n));
      for (const key of keys)
        expect(await fixture.call('nextKey', { key, count: 2 })).to.include({ first: 2n, last: 3n });
      expect((await fixture.call('nextManyKeys', { keys })).items.map(({ seq }) => seq)).to.deep.equal(
        keys.map(() => 4n),
      );
      expect(await fixture.frame(ops)).to.deep.equal(keys.map(() => 5n));
      expect(fixture.service.exchangeStats.keyOpCount).to.equal(4 * keys.length);
    });

    it('take the fast path once their section is open', async () => {
      await fixture.frame([{ on: 'a' }]);
      fixture.node.tryServe = () => expect.fail('the slow path was taken');
      expect(await fixture.frame([{ on: 'a' }, { on: 'a', floor: 2n }])).to.deep.equal([2n, 3n]);
    });

    // Checks rule 46.
    it('fail individually if empty, too long or malformed', async () => {
      await fixture.frame(['a', 'b', 'c', 'd', 'e', 'f'].map((on) => ({ on })));
      for (const on of ['', 'x'.repeat(513), Buffer.of(0xed, 0xa0, 0x80)]) {
        const [bad, good] = await fixture.frame([{ on }, { on: 'a' }]);
        expect([bad, typeof good]).to.deep.equal(['INVALID_ARGUMENT', 'bigint']);
      }
      const { items } = await fixture.call('nextManyKeys', { keys: ['', 'b'] });
      expect(items.map(({ seq, error }) => error?.code ?? seq)).to.deep.equal(['INVALID_ARGUMENT', 2n]);
    });

    // Checks rule 46.
    it('are rejected, not repaired, if malformed in a unary call', async () => {
      expect(await failureOf(fixture.call('nextKey', Buffer.of(0x0a, 1, 0xff)))).to.match(
        /^INVALID_ARGUMENT.*well-formed UTF-8/,
      );
    });

    it('are limited to 10,000 keys and 1 MiB in nextManyKeys', async () => {
      const batch = (length: number, key: string) =>
        failureOf(fixture.call('nextManyKeys', { keys: Array.from({ length }, () => key) }));
      expect(await batch(10_001, '')).to.contain('at most 10000 keys, got 10001');
      expect(await batch(41_000, '')).to.contain('one of 82000 bytes has more');
      expect(await batch(2_100, 'x'.repeat(500))).to.contain('must not exceed 1048576 bytes');
    });

    // Checks rule 46.
    it('never have an exact current number', async () => {
      await fixture.call('advanceKey', { key: 'a', to: 7n });
      expect(await fixture.call('currentKey', { key: 'a' })).to.include({ seq: 7n, exact: false });
      expect(await fixture.frame([{ on: 'a' }, { on: 'a', count: 0 }])).to.deep.equal([8n, '~8']);
    });

    it('fail with UNAVAILABLE for a floor above the counter, and with NOT_OWNER after a move', async () => {
      expect(await fixture.frame([{ on: 'a' }, { on: 'a', floor: 5n }])).to.deep.equal([1n, 'UNAVAILABLE']);
      fixture.store.assign('b', fixture.sectionOf('a'));
      fixture.store.push();
      expect(await fixture.frame([{ on: 'a' }])).to.deep.equal(['NOT_OWNER']);
    });

    it('have their section confirmed when STRICT', async () => {
      expect(await fixture.frame([{ on: 'a' }], { strict: true })).to.deep.equal([1n]);
      fixture.store.assign('b', fixture.sectionOf('a'));
      expect(await fixture.frame([{ on: 'a' }], { strict: true })).to.deep.equal(['UNAVAILABLE']);
    });

    it('are stored in key sections whose size follows from the key slots', () => {
      expect(fixture.node.sections.get(5 as SectionId)?.counters).to.include({ uidCount: 500, isKeySection: true });
    });

    // Checks rule 46.
    it('get no number after the slots are retired, even if they were waiting', async () => {
      await fixture.frame([{ on: 'a' }]);
      fixture.store.held.add('raise');
      const waiting = fixture.frame([{ on: 'a', count: 500 }]);
      fixture.store.keySlots = { ...KEY_SLOTS, isRetired: true };
      fixture.store.version += 1;
      fixture.store.push();
      fixture.store.heal();
      expect([await waiting, await fixture.frame([{ on: 'a' }])].flat()).to.deep.equal([
        'INVALID_ARGUMENT',
        'INVALID_ARGUMENT',
      ]);
    });

    // Checks rule 46.
    it('cannot change their hash secret: adopt() throws on a table with a different one', () => {
      const assignment = fixture.store.assignment();
      const table = {
        ...assignment.table,
        version: { ...fixture.version, value: 99 },
        keySlots: { ...KEY_SLOTS, secret: new Uint8Array(16) },
      };
      expect(() => fixture.node.adopt({ ...assignment, table })).to.throw('key slots never change');
    });
  });

  it('emit largeAdvance with key slot and caller, but not for a small or repeated advance', async () => {
    await start();
    fixture.enableKeys();
    for (const to of [1_000_000n, 5_000_000n, 5_000_000n])
      await Promise.all([
        fixture.call('advanceKey', { key: 'a', to, requestedBy: 'x'.repeat(300) }),
        fixture.clock.elapse(10),
      ]);
    const lines = fixture.events.filter((event) => event.type === 'largeAdvance');
    expect(lines).to.have.length(1);
    expect(lines[0]).to.have.keys('type', 'keySlot', 'who', 'requestedBy', 'before', 'after', 'leftOutCount');
    expect(lines[0]).to.include({
      who: '10.0.0.1:4711',
      requestedBy: 'x'.repeat(200),
      before: 1_000_000n,
      after: 5_000_000n,
    });
  });

  it('rate-limit largeAdvance events below the highest counter, and report leftOutCount', async () => {
    await start();
    const advance = (uid: number, to: bigint) => fixture.call('advance', { uid: BigInt(uid), to });
    const lines = () => fixture.events.filter((event) => event.type === 'largeAdvance');
    await Promise.all([advance(0, 9_000_000n), fixture.clock.elapse(10)]);
    for (const to of [2_000_000n, 4_000_000n]) for (let uid = 1; uid <= 505; uid++) await advance(uid, to);
    expect(lines()).to.have.length(1 + 1_000);
    await Promise.all([advance(0, 11_000_000n), fixture.clock.elapse(10)]);
    expect(lines().at(-1)).to.include({ after: 11_000_000n, leftOutCount: 10 });
  });

  it('count against quotas and the advance limit', async () => {
    await start({
      limits: { operationsPerSecond: 0, numbersPerSecond: 2, burstMs: 1_000 },
      advanceLimits: { ...DEFAULT_ADVANCE_LIMITS, advanceMax: 10 },
    });
    fixture.enableKeys();
    expect(await failureOf(fixture.call('advanceKey', { key: 'a', to: 11n }))).to.contain('limits.advanceMax');
    await fixture.call('nextManyKeys', { keys: ['a', 'b', 'c'] });
    expect(await failureOf(fixture.call('nextKey', { key: 'a' }))).to.contain('RESOURCE_EXHAUSTED');
  });
});
