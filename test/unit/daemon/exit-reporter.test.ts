import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { ExitReporter, type ReportEvent } from '../../../src/daemon/exit-reporter.ts';
import type { StoreClient } from '../../../src/store/client/client.ts';
import { run } from '../../harness/fixtures/store.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

type Ask = Parameters<StoreClient['reportDeath']>;

const { allocId: name, incarnation } = run('a1');
const CHILD = {
  spec: { name, role: 'alloc', id: 1, configFile: 'x', logFile: undefined },
  incarnation,
  pid: 7,
} as const;

/** A store that answers each report as `answer` does. */
function fixture(answer: () => Promise<void>) {
  const asked: Ask[] = [];
  const events: ReportEvent[] = [];
  const store = {
    reportDeath: (...ask: Ask) => {
      asked.push(ask);
      return answer();
    },
    close: () => undefined,
  };
  return {
    asked,
    events,
    reports: new ExitReporter({ store, clock: new VirtualClock(), observe: (event) => void events.push(event) }),
  };
}

describe('ExitReporter', () => {
  it('calls reportDeath with the incarnation, the reason and a timeout longer than a lease', async () => {
    const { asked, events, reports } = fixture(() => Promise.resolve());
    await reports.report(CHILD, 'was killed by SIGKILL');
    const [who, { timeoutMs }] = asked[0]!;
    expect(who).to.deep.equal({
      allocId: name,
      incarnation,
      reason: 'a1 was killed by SIGKILL, as its supervisor saw',
    });
    expect(timeoutMs).to.be.within(4_000, 60_000);
    expect(events).to.deep.equal([{ type: 'deathReported', allocId: name, incarnation, tookMs: 0 }]);
  });

  it('does not report a child that was never spawned', async () => {
    const { asked, reports } = fixture(() => Promise.resolve());
    await reports.report({ ...CHILD, pid: 0 }, 'could not be started');
    expect(asked).to.deep.equal([]);
  });

  it('emits deathNotReported instead of throwing when the store rejects the report', async () => {
    const error = new SeqError('INVALID_ARGUMENT', 'there is no AllocSvr a1', { definite: true });
    const { events, reports } = fixture(() => Promise.reject(error));
    await reports.report(CHILD, 'ended with exit code 2');
    expect(events).to.deep.equal([{ type: 'deathNotReported', allocId: name, incarnation, error }]);
  });

  it('aborts a pending report on close without emitting an event', async () => {
    let refuse: (error: SeqError) => void = () => undefined;
    const { asked, events, reports } = fixture(() => new Promise((_resolve, reject) => (refuse = reject)));
    const done = reports.report(CHILD, 'was killed by SIGKILL');
    reports.close();
    expect(asked[0]![1].signal?.aborted).to.equal(true);
    refuse(new SeqError('ABORTED', 'closed'));
    await done;
    expect(events).to.deep.equal([]);
  });

  it('rethrows an error that is not a SeqError', async () => {
    const { reports } = fixture(() => Promise.reject(new Error('bug')));
    expect(await reports.report(CHILD, 'x').catch((error: unknown) => (error as Error).message)).to.equal('bug');
  });

  it('limits pending reports to 256', async () => {
    const { asked, reports } = fixture(() => new Promise(() => undefined));
    for (let count = 0; count < 300; count += 1) void reports.report(CHILD, 'was killed by SIGKILL');
    expect(asked).to.have.length(256);
  });
});
