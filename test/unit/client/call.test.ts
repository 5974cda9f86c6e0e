import { expect } from 'chai';
import { type ErrorCode, SeqError, type SeqErrorOptions } from '../../../src/base/errors.ts';
import { ClientStats } from '../../../src/client/metrics.ts';
import { ATTEMPT_MAX_MS, callOwner, CallScope, type CallDependencies } from '../../../src/client/retry.ts';
import { RoutingCache } from '../../../src/client/routing/table.ts';
import { WaitingCalls } from '../../../src/client/waiting-calls.ts';
import { parseUid } from '../../../src/model/ids.ts';
import type { ChannelCallOptions } from '../../../src/rpc/client/channel.ts';
import { expectIdle } from '../../harness/idle.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { tableOf } from './tables.ts';

const UID = parseUid(5);

describe('callOwner', () => {
  it('sends to the owner in the cached table without a refresh', async () => {
    const fixture = new Fixture(['a:1']);
    expect(await fixture.call(async (address) => address)).to.equal('a:1');
    expect(fixture.refreshCount).to.equal(0);
    expect(fixture.clock.timerCount).to.equal(0);
  });

  it('fetches a table first when it has none', async () => {
    const fixture = new Fixture();
    fixture.onRefresh = () => fixture.cache.apply(tableOf(1, ['a:1']));
    expect(await fixture.call(async (address) => address)).to.equal('a:1');
    expect(fixture.refreshCount).to.equal(1);
  });

  it('refreshes the table after the owner failed, and goes to the new owner', async () => {
    const fixture = new Fixture(['a:1']);
    fixture.onRefresh = () => fixture.cache.apply(tableOf(2, ['b:1']));
    const call = fixture.call(async (address) => (address === 'a:1' ? fail('UNAVAILABLE') : address));
    await fixture.clock.elapse(10);
    expect(await call).to.equal('b:1');
    await fixture.idle();
  });

  it('follows a redirect immediately, without backoff or refresh', async () => {
    const fixture = new Fixture(['a:1']);
    const asked: string[] = [];
    const call = fixture.call(async (address) => {
      asked.push(address);
      return address === 'a:1'
        ? fail('NOT_OWNER', { endpoint: 'a:1', redirect: { id: 'b', address: 'b:1' } })
        : address;
    });
    expect(await call).to.equal('b:1');
    expect(asked).to.deep.equal(['a:1', 'b:1']);
    expect(fixture.refreshCount).to.equal(0);
    await fixture.idle();
  });

  it('reaches the new owner within about 100 ms after a 3.2 s outage, for 50 random seeds', async () => {
    for (let seed = 0; seed < 50; seed++) {
      const fixture = new Fixture(['a:1'], seed);
      const startMs = fixture.clock.nowMs();
      fixture.onRefresh = () => fixture.clock.nowMs() - startMs >= 3_200 && fixture.cache.apply(tableOf(2, ['b:1']));
      const call = fixture.call(async (address) =>
        address === 'a:1' ? fail('UNAVAILABLE') : fixture.clock.nowMs() - startMs,
      );
      await fixture.clock.elapse(5_000);
      // It looks for a newer table every 100 ms at least, whatever the backoff says.
      expect(await call).to.be.within(3_200, 3_301);
    }
  });

  it('reaches the new owner within 5 s if the old one hangs for 3.2 s', async () => {
    const fixture = new Fixture(['a:1']);
    const startMs = fixture.clock.nowMs();
    fixture.onRefresh = () => fixture.clock.nowMs() - startMs >= 3_200 && fixture.cache.apply(tableOf(2, ['b:1']));
    const call = fixture.call(async (address, options) => (address === 'a:1' ? fixture.hang(options) : address));
    await fixture.clock.elapse(5_000);
    expect(await call).to.equal('b:1');
    await fixture.idle();
  });

  it('limits each attempt to ATTEMPT_MAX_MS and to the remaining time', async () => {
    const fixture = new Fixture(['a:1']);
    const timeoutsMs: number[] = [];
    const call = outcome(
      fixture.call(async (_, options) => {
        timeoutsMs.push(options.timeoutMs);
        return fixture.hang(options);
      }, 2_500),
    );
    await fixture.clock.elapse(2_500);
    expect((await call)?.code).to.equal('TIMEOUT');
    expect(timeoutsMs[0]).to.equal(ATTEMPT_MAX_MS);
    expect(timeoutsMs.at(-1)).to.be.below(ATTEMPT_MAX_MS);
    await fixture.idle();
  });

  it('rejects with TIMEOUT at the deadline, with the last failure as its cause', async () => {
    const fixture = new Fixture(['a:1']);
    const call = outcome(
      fixture.call(() => fail('UNAVAILABLE', { definite: true, attempts: 1, endpoint: 'a:1' }), 300),
    );
    await fixture.clock.elapse(300);
    const error = await call;
    expect(error).to.include({ code: 'TIMEOUT', definite: true, endpoint: 'a:1' });
    expect(error?.attempts).to.be.above(2);
    expect(error?.cause).to.include({ code: 'UNAVAILABLE' });
    expect(error?.message).to.include('300 ms');
    await fixture.idle();
  });

  it('sets maybeAllocated if any attempt had an unknown outcome', async () => {
    const fixture = new Fixture(['a:1']);
    let count = 0;
    const call = outcome(fixture.call(() => fail('UNAVAILABLE', { definite: ++count !== 2, attempts: 1 }), 300));
    await fixture.clock.elapse(300);
    expect((await call)?.maybeAllocated).to.equal(true);
    await fixture.idle();
  });

  it('rejects with a definite TIMEOUT if no routing table arrives', async () => {
    const fixture = new Fixture();
    fixture.onRefresh = () => new Promise(() => undefined);
    const call = outcome(fixture.call(async () => 'never', 100));
    await fixture.clock.elapse(100);
    expect(await call).to.include({ code: 'TIMEOUT', attempts: 0, definite: true });
  });

  it('rejects with ABORTED during backoff, with the abort reason as its cause', async () => {
    const fixture = new Fixture(['a:1']);
    const abort = new AbortController();
    const call = outcome(fixture.call(() => fail('RESOURCE_EXHAUSTED', { retryAfterMs: 1_000 }), 5_000, abort.signal));
    await fixture.clock.elapse(10);
    const reason = new Error('changed my mind');
    abort.abort(reason);
    const error = await call;
    expect(error).to.include({ code: 'ABORTED', cause: reason });
    await fixture.idle();
  });

  it('sends nothing when the signal is aborted already', async () => {
    const fixture = new Fixture(['a:1']);
    let isSent = false;
    const call = fixture.call(async () => (isSent = true), 5_000, AbortSignal.abort());
    expect(await outcome(call)).to.include({ code: 'ABORTED', definite: true });
    expect(isSent).to.equal(false);
    await fixture.idle();
  });

  it('waits for an owner while no AllocSvr serves the section', async () => {
    const fixture = new Fixture(['']);
    fixture.onRefresh = () => fixture.clock.nowMs() > 1_400 && fixture.cache.apply(tableOf(2, ['b:1']));
    const call = fixture.call(async (address) => address);
    await fixture.clock.elapse(2_000);
    expect(await call).to.equal('b:1');
    await fixture.idle();
  });

  it('refuses a uid outside the set before anything is sent', async () => {
    const fixture = new Fixture(['a:1']);
    let isSent = false;
    const call = callOwner(fixture.deps, fixture.scope(100), parseUid(100), async () => (isSent = true));
    expect(await outcome(call)).to.include({ code: 'INVALID_ARGUMENT' });
    expect(isSent).to.equal(false);
  });

  it('rethrows an error that is not a SeqError unchanged', async () => {
    const fixture = new Fixture(['a:1']);
    const bug = new TypeError('a bug');
    const call = fixture.call(() => Promise.reject(bug));
    expect(await call.catch((error: unknown) => error)).to.equal(bug);
    await fixture.idle();
  });
});

/** A client's inside on a virtual clock, with a route that a test answers. */
class Fixture {
  readonly clock = new VirtualClock();
  readonly cache = new RoutingCache();
  readonly deps: CallDependencies;
  readonly stats = new ClientStats();
  refreshCount = 0;
  onRefresh: () => unknown = () => undefined;

  constructor(owners: readonly string[] = [], seed = 1) {
    if (owners.length > 0) this.cache.apply(tableOf(1, owners));
    const refresh = async (): Promise<SeqError | undefined> => {
      this.refreshCount++;
      await this.onRefresh();
      return undefined;
    };
    const retry = { maxAttempts: 32, baseMs: 10, maxMs: 500 };
    const waiting = new WaitingCalls({ clock: this.clock, refresh, isFailing: () => false });
    this.deps = {
      cache: this.cache,
      route: { refresh },
      retry,
      waiting,
      random: new SeededRandom(seed),
      stats: this.stats,
    };
  }

  scope(timeoutMs: number, signal?: AbortSignal): CallScope {
    return new CallScope({ clock: this.clock, timeoutMs, signal });
  }

  call<Value>(
    send: (address: string, options: ChannelCallOptions) => Promise<Value>,
    timeoutMs = 5_000,
    signal?: AbortSignal,
  ): Promise<Value> {
    const scope = this.scope(timeoutMs, signal);
    return callOwner(this.deps, scope, UID, (address) => send(address, scope.attempt())).finally(() => scope.end());
  }

  /** One more call is answered, and no timer is left of those before it. */
  idle(): Promise<void> {
    return expectIdle(() => this.call(async (address) => address), this.clock);
  }

  /** A server that never answers: the attempt ends by its own deadline or by the signal. */
  hang({ timeoutMs, signal }: ChannelCallOptions): Promise<never> {
    return new Promise((_, reject) => {
      const cancel = this.clock.after(timeoutMs, () => reject(new SeqError('TIMEOUT', 'no answer', { attempts: 1 })));
      signal?.addEventListener('abort', () => {
        cancel();
        reject(new SeqError('ABORTED', 'cut', { attempts: 1 }));
      });
    });
  }
}

function fail(code: ErrorCode, options: SeqErrorOptions = {}): Promise<never> {
  return Promise.reject(new SeqError(code, `it was ${code}`, options));
}

async function outcome(promise: Promise<unknown>): Promise<SeqError | undefined> {
  return promise.then(
    () => undefined,
    (error: SeqError) => error,
  );
}
