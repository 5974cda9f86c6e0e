import { expect } from 'chai';
import { SimProcess, MachineClock } from '../process.ts';
import { TimeStandsStill, World } from '../world.ts';

const processOn = (world: World, machine: MachineClock): SimProcess =>
  new SimProcess({ name: 'a1', host: 'a1', world, machine });

describe('the time of a simulated world', () => {
  it('World.run rejects with TimeStandsStill on an endless chain of zero-delay timers', async () => {
    const world = new World(1);
    const { clock } = processOn(world, new MachineClock(world, { rate: 1, wallOffMs: 0 }));
    const again = (): void => void clock.after(0, again);
    again();
    let error: unknown;
    await world.run(1, () => false).catch((thrown: unknown) => (error = thrown));
    expect(error).to.be.instanceOf(TimeStandsStill);
  });

  for (const sleptMs of [0, 400, 1_000]) {
    it(`does not advance the monotonic clock in a 1 s suspend that ends after ${sleptMs} ms`, async () => {
      const world = new World(1);
      const process = processOn(world, new MachineClock(world, { rate: 1.05, wallOffMs: 0 }));
      const before = process.clock.now();
      process.suspend(1_000);
      let after = before;
      world.after(sleptMs, 'resume', () => {
        process.resume();
        after = process.clock.now();
      });
      await world.run(2_000, () => after !== before);
      expect(after.monoMs).to.be.closeTo(before.monoMs, 1e-6);
      expect(after.uptimeMs - before.uptimeMs).to.be.closeTo(sleptMs * 1.05, 1e-6);
    });
  }

  it('reaches every deadline of a process, whatever the rate and the pauses of its clock', async () => {
    for (let seed = 1; seed <= 500; seed++) {
      const world = new World(seed);
      const random = world.fork();
      const machine = new MachineClock(world, { rate: 1 + (random.below(20_001) - 10_000) / 1e6, wallOffMs: 0 });
      const { clock } = processOn(world, machine);
      await world.run(random.below(1e9) / 1e4, () => false);
      for (let suspends = random.below(3); suspends > 0; suspends--)
        world.after(random.below(1e6) / 1e3, 'suspend', () => machine.suspended(random.below(1e6) / 1e3));
      const deadlineMs = clock.nowMs() + random.below(1e6) / 1e3;
      let isOver = false;
      const wait = (): void => {
        const leftMs = deadlineMs - clock.nowMs();
        if (leftMs > 0) clock.after(leftMs, wait);
        else isOver = true;
      };
      wait();
      await world.run(10_000, () => isOver);
      expect(isOver, `seed ${seed}`).to.equal(true);
    }
  });
});
