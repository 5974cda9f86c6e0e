import { expect } from 'chai';
import { sleep } from '../../../../src/base/clock.js';
import { SeqError } from '../../../../src/base/errors.js';
import { RouteRefresh } from '../../../../src/client/routing/route-refresh.js';
import type { ChannelCallOptions } from '../../../../src/rpc/client/channel.js';
import { expectIdle } from '../../../harness/idle.js';
import { SeededRandom } from '../../../harness/seeded-random.js';
import { VirtualClock } from '../../../harness/virtual-clock.js';

describe('client/route-refresh', () => {
  it('asks one node, and no other once it has answered', async () => {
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
    it(`asks ${askedCount} of 3 slow seeds after a ${stallMs} ms stall, knowing ${known.length} nodes`, async () => {
      const fixture = new Fixture(['a:1', 'b:1', 'c:1'], { delayMs: 2_000, known });
      const refresh = fixture.route.refresh();
      fixture.clock.stall(stallMs);
      await fixture.clock.elapse(3_000);
      expect([await refresh, fixture.asked.length]).to.deep.equal([undefined, askedCount]);
    });
  }

  it('is one fetch however many ask for it', async () => {
    const fixture = new Fixture(['a:1']);
    await Promise.all(Array.from({ length: 100 }, () => fixture.route.refresh()));
    expect(fixture.asked).to.have.length(1);
  });

  it('fetches at most every 50 ms, and always after it was asked to', async () => {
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

  it('finds the one seed that lives among dead ones, whatever the dice', async () => {
    for (let seed = 0; seed < 30; seed++) {
      const fixture = new Fixture(['a:1', 'b:1', 'c:1', 'd:1'], { seed, dead: ['a:1', 'b:1', 'c:1'] });
      expect(await fixture.route.refresh()).to.equal(undefined);
      expect(fixture.asked).to.include('d:1');
    }
  });

  it('asks another seed beside one that hangs, without waiting for its deadline', async () => {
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

  it('says what went wrong when nobody answers, and that nothing was handed out', async () => {
    const fixture = new Fixture(['a:1', 'b:1'], { dead: ['a:1', 'b:1'] });
    expect(await fixture.route.refresh()).to.include({ code: 'UNAVAILABLE', definite: true });
    await expectIdle(() => fixture.route.refresh(), fixture.clock);
    expect(fixture.route.isRunning).to.equal(false);
  });

  it('prefers an error that may pass to one that will not', async () => {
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

  it('asks nodes of the table too, so that a client outlives its seeds', async () => {
    const fixture = new Fixture(['a:1'], { dead: ['a:1'], known: ['x:1', 'y:1'] });
    expect(await fixture.route.refresh()).to.equal(undefined);
  });

  it('ends when the client is closed', async () => {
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
