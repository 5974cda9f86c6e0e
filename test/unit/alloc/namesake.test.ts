import { expect } from 'chai';
import { requireNoNamesake } from '../../../src/alloc/namesake.ts';
import { NAME_WAIT_MS, NameInUseError, register } from '../../../src/alloc/registration.ts';
import { SeqError } from '../../../src/base/errors.ts';
import {
  HealthCheckResponse_ServingStatus as Health,
  HealthService,
} from '../../../src/rpc/gen/grpc/health/v1/health.ts';
import { type CallTarget, misdirected } from '../../../src/rpc/misdirected.ts';
import { CLUSTER_ID, run, TestReplica } from '../../harness/fixtures/store.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const ORIGINAL = { node: 'a1', cluster: CLUSTER_ID, status: Health.SERVING as Health };

describe('registering a name that may be in use', () => {
  /** `other` answers at the advertised address. */
  function start(world: { other?: typeof ORIGINAL | undefined; isOffline?: boolean; refusal?: SeqError }) {
    const clock = new VirtualClock();
    const timeout = () => Promise.reject(new SeqError('TIMEOUT', 'no answer'));
    const store = {
      route: async () => (world.isOffline ? timeout() : TestReplica.with(run('a1')).state.table()),
      register: async () => (world.refusal ? Promise.reject(world.refusal) : 'registered'),
    };
    const channel = ({ target }: { target: () => CallTarget }) => ({
      close: () => undefined,
      call: async (method: unknown) => {
        const { other } = world;
        if (other === undefined) return timeout();
        if (method === HealthService.check) return other;
        if (target().node !== other.node || target().cluster !== other.cluster) throw misdirected('node', 'another');
        return {};
      },
    });
    let outcome: unknown = 'waiting';
    void register({
      store: store as never,
      caller: run('a1', 2),
      address: 'a1:7000',
      zone: '',
      clock,
      random: new SeededRandom(1),
      observe: () => undefined,
      signal: new AbortController().signal,
      checkName: (address, call) =>
        requireNoNamesake({ id: 'a1', address, store, clock, wire: { channel } as never }, call),
    })
      .catch((error: unknown) => error)
      .then((value) => (outcome = value));
    return { world, after: (ms: number) => clock.elapse(ms).then(() => outcome) };
  }

  for (const [title, world] of Object.entries({
    'a namesake serves at its address': { other: ORIGINAL },
    'the store knows its replacement': {
      refusal: new SeqError('NOT_OWNER', 'no', { superseded: true, retryAfterMs: 1 }),
    },
  }))
    it(`gives up after 10 s if ${title}`, async () => {
      const { after } = start(world);
      expect(await after(NAME_WAIT_MS - 1)).to.equal('waiting');
      expect(await after(2_000)).to.be.instanceOf(NameInUseError);
    });

  for (const [title, other] of Object.entries({
    'nothing answers, as at the former address of a pod': undefined,
    'another node answers': { ...ORIGINAL, node: 'a2' },
    'a node of another cluster answers': { ...ORIGINAL, cluster: 'd'.repeat(32) },
  }))
    it(`registers if ${title}`, async () => void expect(await start({ other }).after(1)).to.equal('registered'));

  it('waits for as long as a namesake drains', async () => {
    const { world, after } = start({ other: { ...ORIGINAL, status: Health.NOT_SERVING } });
    expect(await after(10 * NAME_WAIT_MS)).to.equal('waiting');
    world.other = undefined;
    expect(await after(2_000)).to.equal('registered');
  });

  it("takes another store's word, but not the silence that only its own store reports", async () => {
    const stores = ['own:1', 'other:1'].map((address) => ({ address }));
    const store = { route: async () => ({ ...TestReplica.with(run('a1')).state.table(), stores }) };
    const outcomeOf = (replies: Record<string, object>) => {
      const channel = ({ address }: { address: string }) => ({
        close: () => undefined,
        call: async () => {
          const reply = replies[address] ?? new SeqError('TIMEOUT', 'no answer');
          return reply instanceof SeqError ? Promise.reject(reply) : reply;
        },
      });
      const options = { id: 'a1', address: 'a1:7000', store, wire: { channel } };
      return requireNoNamesake(options as never, { timeoutMs: 1 }).then(() => 'free', String);
    };
    expect(await outcomeOf({ 'own:1': {}, 'other:1': { isServing: true } })).to.include('already serves');
    expect(await outcomeOf({ 'own:1': {} })).to.include('only one store answers');
    expect(await outcomeOf({ 'own:1': { isLeader: true } })).to.equal('free');
    expect(await outcomeOf({ 'own:1': {}, 'other:1': {} })).to.equal('free');
  });

  it('finds a namesake after starting without a network', async () => {
    const { world, after } = start({ isOffline: true });
    await after(NAME_WAIT_MS);
    Object.assign(world, { isOffline: false, other: ORIGINAL });
    expect(await after(2 * NAME_WAIT_MS)).to.be.instanceOf(NameInUseError);
  });
});
