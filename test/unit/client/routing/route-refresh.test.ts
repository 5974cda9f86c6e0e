import { expect } from 'chai';
import { sleep } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { RouteRefresh } from '../../../../src/client/routing/route-refresh.ts';
import type { ChannelCallOptions } from '../../../../src/rpc/client/channel.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('client/route-refresh', () => {
  it('queries only one node if that node responds', async () => {
    const fixture = new Fixture(['a:1', 'b:1', 'c:1']);
    expect(await fixture.route.refresh()).to.equal(undefined);
    await fixture.clock.elapse(1_000);
    expect(fixture.asked).to.have.length(1);
    expect(fixture.clock.timerCount).to.equal(0);
  });

  for (const [stallMs, known, askedCount] of [
    [0, [], 3],
    [200, [], 1],
    [200, ['a:1'], 3],
  ] as const) {
    const title =
      `refresh() queries ${askedCount} of 3 slow seeds after an event loop stall of ${stallMs} ms, ` +
      `${known.length === 0 ? 'without' : 'with'} nodes from a routing table`;
    it(title, async () => {
      const fixture = new Fixture(['a:1', 'b:1', 'c:1'], { delayMs: 2_000, known });
      const refresh = fixture.route.refresh();
      fixture.clock.stall(stallMs);
      await fixture.clock.elapse(3_000);
      expect([await refresh, fixture.asked.length]).to.deep.equal([undefined, askedCount]);
    });
  }

  it('coalesces concurrent refresh() calls into one fetch', async () => {
    const fixture = new Fixture(['a:1']);
    await Promise.all(Array.from({ length: 100 }, () => fixture.route.refresh()));
    expect(fixture.asked).to.have.length(1);
  });

  it('delays a second refresh() until 50 ms after the previous fetch', async () => {
    const fixture = new Fixture(['a:1']);
    await fixture.route.refresh();
    let isDone = false;
    const again = fixture.route.refresh().then(() => (isDone = true));
    await fixture.clock.elapse(49);
    expect(isDone).to.equal(false);
    await fixture.clock.elapse(1);
    await again;
    expect(fixture.asked).to.have.length(2);
  });

  it('finds the only live seed among dead ones, in any random order', async () => {
    for (let seed = 0; seed < 30; seed++) {
      const fixture = new Fixture(['a:1', 'b:1', 'c:1', 'd:1'], { seed, dead: ['a:1', 'b:1', 'c:1'] });
      expect(await fixture.route.refresh()).to.equal(undefined);
      expect(fixture.asked).to.include('d:1');
    }
  });

  it('queries another seed in parallel when one hangs', async () => {
    const fixture = new Fixture(['a:1', 'b:1', 'c:1'], { hanging: ['a:1', 'b:1'] });
    const startMs = fixture.clock.nowMs();
    let doneAtMs = 0;
    void fixture.route.refresh().then(() => (doneAtMs = fixture.clock.nowMs()));
    await fixture.clock.elapse(1_000);
    expect(doneAtMs - startMs).to.be.at.most(200);
    await expectIdle(() => fixture.route.refresh(), fixture.clock);
  });

  it('waits for a slow seed although another has already failed', async () => {
    for (let seed = 0; seed < 4; seed++) {
      const fixture = new Fixture(['a:1', 'b:1'], { seed, dead: ['a:1'], delayMs: 300 });
      const refreshed = fixture.route.refresh();
      await fixture.clock.elapse(300);
      expect(await refreshed).to.equal(undefined);
      await expectIdle(fixture.clock);
    }
  });

  it('returns a definite UNAVAILABLE if all seeds are down', async () => {
    const fixture = new Fixture(['a:1', 'b:1'], { dead: ['a:1', 'b:1'] });
    expect(await fixture.route.refresh()).to.include({ code: 'UNAVAILABLE', definite: true });
    await expectIdle(() => fixture.route.refresh(), fixture.clock);
    expect(fixture.route.isRunning).to.equal(false);
  });

  it('returns a retryable error in preference to a permanent one', async () => {
    for (let seed = 0; seed < 10; seed++) {
      const fixture = new Fixture(['a:1', 'b:1'], { seed, dead: ['a:1'], foreign: ['b:1'] });
      expect((await fixture.route.refresh())?.code).to.equal('UNAVAILABLE');
    }
    const foreign = new Fixture(['a:1'], { foreign: ['a:1'] });
    expect((await foreign.route.refresh())?.code).to.equal('PROTOCOL');
  });

  it('asks the nodes that failed last time only after all others', async () => {
    for (let seed = 0; seed < 20; seed++) {
      const fixture = new Fixture(['a:1', 'b:1', 'c:1'], { seed, failing: ['a:1', 'c:1'] });
      await fixture.route.refresh();
      expect(fixture.asked).to.deep.equal(['b:1']);
    }
  });

  it('eventually asks a node that failed, although another keeps answering with its old table', async () => {
    const fixture = new Fixture(['a:1'], { known: ['a:1', 'b:1', 'c:1'], failing: ['b:1', 'c:1'] });
    for (let count = 0; count < 40; count++) {
      await fixture.route.refresh();
      await fixture.clock.elapse(50);
    }
    expect(fixture.asked.filter((address) => address !== 'a:1').length).to.be.within(1, 10);
  });

  it('uses the nodes of the routing table if all seeds are down', async () => {
    const fixture = new Fixture(['a:1'], { dead: ['a:1'], known: ['x:1', 'y:1'] });
    expect(await fixture.route.refresh()).to.equal(undefined);
  });

  it('resolves a pending refresh() on close()', async () => {
    for (const isAsking of [false, true]) {
      const fixture = new Fixture(['a:1'], { hanging: ['a:1'] });
      const refresh = fixture.route.refresh();
      if (isAsking) await fixture.clock.settle();
      fixture.route.close();
      await refresh;
      await expectIdle(fixture.clock);
    }
  });
});

interface Behaviour {
  /** How long a healthy node takes to respond. */
  readonly delayMs?: number;
  readonly seed?: number;
  readonly dead?: readonly string[];
  readonly hanging?: readonly string[];
  readonly foreign?: readonly string[];
  readonly failing?: readonly string[];
  readonly known?: readonly string[];
}

class Fixture {
  readonly clock = new VirtualClock();
  readonly asked: string[] = [];
  readonly route: RouteRefresh;
  readonly #how: Behaviour;

  constructor(seeds: readonly string[], how: Behaviour = {}) {
    this.#how = how;
    this.clock.defer = queueMicrotask;
    this.route = new RouteRefresh({
      clock: this.clock,
      random: new SeededRandom(how.seed ?? 1),
      seeds: () => seeds,
      known: () => how.known ?? [],
      onFailure: () => undefined,
      isFailing: (address) => how.failing?.includes(address) === true,
      fetchFrom: (address, options) => this.#ask(address, options),
    });
  }

  async #ask(address: string, { timeoutMs, signal }: ChannelCallOptions): Promise<void> {
    this.asked.push(address);
    if (this.#how.dead?.includes(address)) throw new SeqError('UNAVAILABLE', 'refused');
    if (this.#how.foreign?.includes(address)) throw new SeqError('PROTOCOL', 'unimplemented');
    if (this.#how.delayMs !== undefined) await sleep(this.clock, this.#how.delayMs);
    if (!this.#how.hanging?.includes(address)) return;
    await new Promise<void>((_, reject) => {
      const cancel = this.clock.after(timeoutMs, () => reject(new SeqError('TIMEOUT', 'no answer')));
      signal?.addEventListener('abort', () => {
        cancel();
        reject(new SeqError('ABORTED', 'cut'));
      });
    });
  }
}
