import { expect } from 'chai';
import { parseUid } from '../../../../src/model/ids.js';
import { fakeBackend } from '../../../harness/fixtures/backend.js';
import { ServiceFixture } from './service-fixture.js';

const next = (name: bigint | string, floor = 0n) =>
  ({ type: 'next', counter: typeof name === 'string' ? name : parseUid(name), count: 1, floor }) as const;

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
    fixture.service.local.tryServe({ type: 'reserve', counter: 'bob', id: '\u00e9', floor: 0n });
    expect(await fixture.frame([{ on: 'bob', kind: 'settle', id: '\u00e9' }])).to.deep.equal(['inTime 1']);
  });

  it('returns undefined after the lease has expired', async () => {
    await start();
    fixture.clock.stall(fixture.store.leaseMs);
    expect(firstOf(1n)).to.equal(undefined);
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
