import { expect } from 'chai';
import type { RaftCore } from '../../../../src/raft/core.ts';
import { PendingReads } from '../../../../src/raft/driver/pending.ts';
import { DriverStats } from '../../../../src/raft/driver/stats.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** More than may wait at once, in a few rounds. */
const ROUNDS = 3;
const OF_ONE_ROUND = 5_000;
const TICKS = 10;

describe('PendingReads', () => {
  let reads: PendingReads;
  let contexts: number[];
  const core = (role: string, isLed = true) =>
    ({
      role,
      readIndex: (context: number) => {
        contexts.push(context);
        return isLed;
      },
    }) as unknown as RaftCore;

  beforeEach(() => {
    reads = new PendingReads({
      random: new SeededRandom(1),
      clock: new VirtualClock(),
      stats: new DriverStats({ heartbeatMs: 100 }),
    });
    contexts = [];
  });

  const ENDS: Readonly<Record<string, () => void>> = {
    'loss of leadership before the request': () => reads.rejectAll(),
    'loss of leadership after the request': () => {
      reads.request(core('leader'), 0);
      reads.rejectAll();
    },
    'loss of leadership after the confirmation': () => {
      reads.request(core('leader'), 0);
      reads.confirmed({ context: contexts.at(-1)!, index: 7 });
      reads.rejectAll();
    },
    'a timeout': () => {
      reads.request(core('leader'), 0);
      reads.expire(TICKS, TICKS);
    },
    'the lack of a leader': () => reads.request(core('follower', false), 0),
    'good answers': () => {
      reads.request(core('leader'), 0);
      reads.confirmed({ context: contexts.at(-1)!, index: 7 });
      reads.answer(7);
    },
  };
  for (const [name, end] of Object.entries(ENDS)) {
    it(`frees the capacity of reads that ended with ${name}`, async () => {
      for (let round = 0; round < ROUNDS; round += 1) {
        const waiting = Array.from({ length: OF_ONE_ROUND }, (_, at) => reads.add({ mustLead: at % 2 === 0 }));
        end();
        const codes = new Set(
          await Promise.all(
            waiting.map((read) =>
              read.then(
                () => 'answered',
                ({ code }: { code: string }) => code,
              ),
            ),
          ),
        );
        expect([...codes]).to.deep.equal([name === 'good answers' ? 'answered' : 'NOT_LEADER']);
      }
      const last = reads.add({ mustLead: true });
      reads.request(core('leader'), 0);
      reads.confirmed({ context: contexts.at(-1)!, index: 9 });
      reads.answer(9);
      expect(await last).to.equal(9);
    });
  }
});
