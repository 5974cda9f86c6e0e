import { expect } from 'chai';
import {
  ACCEPTED_AHEAD_MAX,
  ADMISSION_DELAY_MAX_MS,
  ADMISSION_DELAY_TURNS_MAX,
  AdmissionQueue,
} from '../../../../src/rpc/server/admission.ts';

/** Returns the number of admissions after each turn of an event loop that accepts one connection per turn. */
function countAdmissions({ backlog, turnMs, turnCount }: { backlog: number; turnMs: number; turnCount: number }) {
  const deferred: (() => void)[] = [];
  let nowMs = 0;
  let count = 0;
  const queue = new AdmissionQueue({ nowMs: () => nowMs, defer: (fire) => deferred.push(fire) });
  return Array.from({ length: turnCount }, (_, turn) => {
    if (turn < backlog) {
      queue.noteAccepted();
      queue.enqueue(() => (count += 1), '10.0.0.1');
    }
    nowMs += turnMs;
    for (const fire of deferred.splice(0)) fire();
    return count;
  });
}

describe('AdmissionQueue', () => {
  it('admits the first connection immediately, and one per turn once the backlog is empty', () => {
    expect(countAdmissions({ backlog: 3, turnMs: 0, turnCount: 6 })).to.deep.equal([1, 1, 1, 2, 3, 3]);
  });

  it('delays an admission by at most ADMISSION_DELAY_TURNS_MAX turns while connections keep arriving', () => {
    const counts = countAdmissions({ backlog: 100, turnMs: 0, turnCount: 100 });
    expect(counts.indexOf(2)).to.equal(ADMISSION_DELAY_TURNS_MAX + 1);
  });

  it('stops growing at ACCEPTED_AHEAD_MAX connections during an endless flood', () => {
    const turnCount = 4 * ACCEPTED_AHEAD_MAX;
    expect(countAdmissions({ backlog: Infinity, turnMs: 0, turnCount }).at(-1)).to.equal(
      turnCount - ACCEPTED_AHEAD_MAX,
    );
  });

  it('admits a connection in every turn if a turn takes ADMISSION_DELAY_MAX_MS', () => {
    expect(countAdmissions({ backlog: 100, turnMs: ADMISSION_DELAY_MAX_MS, turnCount: 3 })).to.deep.equal([1, 2, 3]);
  });

  it('admits a connection from another address before the rest of a queued flood', () => {
    const deferred: (() => void)[] = [];
    const admitted: string[] = [];
    const queue = new AdmissionQueue({ nowMs: () => 0, defer: (fire) => deferred.push(fire) });
    for (const address of [...Array<string>(100).fill('10.0.0.1'), '10.0.0.2']) {
      queue.noteAccepted();
      queue.enqueue(() => admitted.push(address), address);
    }
    while (deferred.length > 0) deferred.shift()!();
    expect(admitted).to.have.lengthOf(101);
    expect(admitted.indexOf('10.0.0.2')).to.equal(1);
  });
});
