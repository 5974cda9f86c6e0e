import { expect } from 'chai';
import type { RecordedOutcome } from '../../../src/verify/history.ts';
import { IncidentLog, INCIDENTS_MAX } from '../../../src/verify/incidents.ts';

describe('IncidentLog', () => {
  let log: IncidentLog;
  const note = ([fromMs, toMs]: [number, number], result: bigint | string, { key = 'a', isCutShort = false } = {}) => {
    const outcome: RecordedOutcome =
      typeof result === 'string'
        ? { type: 'unknown', error: result }
        : { type: 'numbers', first: result, last: result };
    const times = { invokedNs: fromMs * 1e6, returnedNs: toMs * 1e6 };
    log.note({ id: 0, client: 'c', call: 'next', key, count: 1, ...times, outcome }, { isCutShort });
  };

  beforeEach(() => (log = new IncidentLog()));

  it('reports nothing for quick calls, small gaps and the first number of each key', () => {
    note([0, 1], 5n);
    note([1, 499], 1_004n);
    note([500, 501], 90_000n, { key: 'b' });
    expect(log.faults).to.deep.equal([]);
  });

  it('joins the slow calls, failures and jumps of one outage, and keeps a later one apart', () => {
    note([0, 1], 5n);
    note([1_100, 2_100], 'TIMEOUT');
    note([1_000, 3_000], 'UNAVAILABLE');
    note([3_500, 3_501], 10_001n);
    note([9_000, 9_600], 10_002n);
    expect(log.faults).to.deep.equal([
      {
        fault: 'calls took up to 2s; counters jumped by up to 9996; 2 failed, the first with TIMEOUT',
        fromNs: 1_000e6,
        toNs: 3_501e6,
      },
      { fault: 'calls took up to 600ms', fromNs: 9_000e6, toNs: 9_600e6 },
    ]);
  });

  it('counts a call that the end of the run has cut short only if it was slow', () => {
    note([0, 1], 'ABORTED', { isCutShort: true });
    expect(log.faults).to.deep.equal([]);
    note([0, 2_000], 'ABORTED', { isCutShort: true });
    expect(log.faults.map(({ fault }) => fault)).to.deep.equal(['calls took up to 2s']);
  });

  it('keeps at most INCIDENTS_MAX', () => {
    for (let at = 0; at <= INCIDENTS_MAX; at++) note([at * 5_000, at * 5_000], 'UNAVAILABLE');
    expect(log.faults).to.have.length(INCIDENTS_MAX);
  });
});
