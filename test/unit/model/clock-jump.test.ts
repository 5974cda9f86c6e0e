import { expect } from 'chai';
import { clockJumps } from '../../../src/model/clock-jump.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('clockJumps', () => {
  const rows: readonly (readonly [string, (clock: VirtualClock) => void, readonly string[]])[] = [
    ['no jump if all clocks advance equally', () => {}, []],
    ['a suspend if only the monotonic clock stood still', (clock) => clock.suspend(5_000), ['suspend 5000']],
    ['a date that was set forward', (clock) => clock.jumpWall(3_600_000), ['wallForward 3600000']],
    ['a date that was set back', (clock) => clock.jumpWall(-3_600_000), ['wallBack 3600000']],
    [
      'both jumps if the date was set back during a suspend',
      (clock) => {
        clock.suspend(5_000);
        clock.jumpWall(-60_000);
      },
      ['suspend 5000', 'wallBack 60000'],
    ],
    ['no jump for a 140 ms step, which is within the tolerance', (clock) => clock.jumpWall(140), []],
    ['a 151 ms step, which is just above the tolerance', (clock) => clock.jumpWall(151), ['wallForward 151']],
  ];
  for (const [name, happen, found] of rows) {
    it(`finds ${name}`, () => {
      const clock = new VirtualClock();
      const from = clock.now();
      clock.advance(1_000);
      happen(clock);
      expect(clockJumps(from, clock.now()).map(({ kind, ms }) => `${kind} ${ms}`)).to.deep.equal(found);
    });
  }

  it('finds no jump if the clock rates differ by less than the maximum drift', () => {
    const from = { monoMs: 0, wallMs: 0, uptimeMs: 0 };
    expect(clockJumps(from, { monoMs: 10_000, wallMs: 11_000, uptimeMs: 10_000 })).to.deep.equal([]);
    expect(clockJumps(from, { monoMs: 10_000, wallMs: 9_000, uptimeMs: 10_000 })).to.deep.equal([]);
  });
});
