import { expect } from 'chai';
import { parseUid } from '../../../../src/model/ids.ts';
import { fakeBackend } from '../../../harness/fixtures/backend.ts';
import { ServiceFixture, STABLE_AFTER_MS } from './service-fixture.ts';

const next = (name: bigint | string, floor = 0n) =>
  ({ type: 'next', counter: typeof name === 'string' ? name : parseUid(name), count: 1, floor }) as const;

const stable = (counter: string, after = 0n) => ({ type: 'stable', counter, after, waitMs: 0 }) as const;

describe('AllocService.local, the in-process path of a gateway', () => {
  let fixture: ServiceFixture;
  const firstOf = (name: bigint | string, floor?: bigint) => fixture.service.local.tryServe(next(name, floor))?.first;

  async function start(options?: ConstructorParameters<typeof ServiceFixture>[0]): Promise<void> {
    fixture = new ServiceFixture(options);
    await fixture.start();
    fixture.enableKeys();
  }
  afterEach(() => fixture.finish());

  it('serves owned counters from the same state as gRPC, and returns undefined for others', async () => {
    await start();
    expect([1n, 'ada', 2_000n, 4_000n].map((name) => firstOf(name))).to.deep.equal([1n, 1n, undefined, undefined]);
    expect(await fixture.frame([{ on: 'ada' }])).to.deep.equal([2n]);
    expect([firstOf(1n, 9n), firstOf(1n, 1n)]).to.deep.equal([undefined, 2n]);
    for (const key of ['bob', 'b\u00f6b', '\u{1f511}'.repeat(128)]) {
      fixture.service.local.tryServe({ type: 'reserve', counter: key, id: '\u00e9', floor: 0n });
      expect(await fixture.frame([{ on: key, kind: 'settle', id: '\u00e9' }])).to.deep.equal(['inTime 1']);
    }
  });

  it('answers stable only while the latest number is stable', async () => {
    await start();
    const { local } = fixture.service;
    local.tryServe({ type: 'reserve', counter: 'ada', id: 'a', floor: 0n });
    expect(local.tryServe(stable('ada'))).to.equal(undefined);
    local.tryServe({ type: 'settle', counter: 'ada', id: 'a' });
    expect(local.tryServe(stable('ada'))).to.include({ stable: 1n, latest: 1n, latestStableInMs: 0 });
    expect(firstOf('ada')).to.equal(2n);
    expect(local.tryServe(stable('ada'))).to.equal(undefined);
    await fixture.clock.elapse(2 * STABLE_AFTER_MS);
    expect(local.tryServe(stable('ada'))).to.include({ stable: 2n, latest: 2n, latestStableInMs: 0 });
  });

  it('neither answers nor counts a stable whose cursor is above the counter', async () => {
    await start();
    const { local, exchangeStats: stats } = fixture.service;
    expect(local.tryServe(stable('ada', 1n))).to.equal(undefined);
    expect(stats).to.include({ opCount: 0, keyOpCount: 0, answeredCount: 0 });
    expect(local.tryServe(stable('ada'))).to.include({ stable: 0n });
    expect(stats).to.include({ opCount: 1, keyOpCount: 1, answeredCount: 1 });
  });

  it('returns undefined after the lease has expired', async () => {
    await start();
    fixture.clock.stall(fixture.store.leaseMs);
    expect(firstOf(1n)).to.equal(undefined);
    expect(fixture.service.local.tryServe(stable('ada'))).to.equal(undefined);
  });

  it('returns undefined on a node with isStrict', async () => {
    await start({ isStrict: true });
    expect(firstOf(1n)).to.equal(undefined);
  });

  it('is bypassed for a STRICT call', async () => {
    await start();
    const forwarded = { type: 'forwarded' };
    const backend = fakeBackend({ perform: () => Promise.resolve(forwarded) }, { local: fixture.service.local });
    const call = { holder: { name: 'a' }, timeoutMs: 1, strict: true, signal: undefined };
    expect(await backend.perform<'next'>(next(1n), call)).to.equal(forwarded);
  });

  it('returns undefined for a key if another set is the home set', async () => {
    await start();
    const entry = { seeds: ['a:1'], clusterId: 'a'.repeat(32) };
    const sets = [
      { ...entry, name: 'own', firstUid: 0n, lastUid: 3_999n },
      { ...entry, name: 'home', firstUid: 4_000n, lastUid: 4_999n },
    ];
    fixture.store.version += 1;
    fixture.store.push({ ...fixture.store.assignment(), sets: { version: 1, home: 'home', sets } });
    expect([firstOf(1n), firstOf('ada')]).to.deep.equal([1n, undefined]);
  });
});
