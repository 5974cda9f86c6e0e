import { expect } from 'chai';
import * as thisClient from '../../../src/client/client.ts';
import { ATTEMPT_MAX_MS } from '../../../src/client/retry.ts';
import { MemorySeqServer, type MemorySeqFault } from '../../../src/testing/server.ts';
import { checkHistory } from '../../../src/verify/check-history.ts';
import { failedOf, lastSeqsOf, type Skips } from '../history/history-figures.ts';
import { History } from '../history/history.ts';
import { until } from '../until.ts';
import { violation } from '../violation.ts';
import { CallLoad, ONE_CALLER_EACH } from './call-load.ts';
import { assertUndisturbed, FollowLoad, type LoadReport, type Usage } from './follow-load.ts';
import type { ClientModule } from './watched-client.ts';

const [CALLED, FOLLOWED] = [7n, 8n];
const LIMIT_MS = 10_000;
/** The server holds the attempt until it closes, so the client's attempt times out. */
const SILENCE: MemorySeqFault = { type: 'delay', delayMs: 60 * ATTEMPT_MAX_MS };

describe('the load generators', function () {
  this.timeout(2 * LIMIT_MS);
  let server: MemorySeqServer;
  /** A test sets these functions to falsify numbers after the real client has checked them. */
  let plant: { next?: (seq: bigint) => bigint; write?: (seq: bigint) => bigint };

  beforeEach(async () => {
    server = await MemorySeqServer.start();
    plant = {};
  });

  afterEach(() => server.close());

  describe('CallLoad', () => {
    /**
     * Takes number 1, runs `disturb`, and takes another number. With `batch`, the second call is a `nextMany` of it.
     */
    async function twoCalls(disturb: () => void, batch?: bigint[]): Promise<Skips & { readonly history: History }> {
      const history = new History();
      const clients = { planted: plantedModule() };
      const load = await CallLoad.start({
        endpoints: [server.address],
        pattern: ONE_CALLER_EACH,
        uids: [],
        history,
        clients,
      });
      try {
        await load.next(CALLED, LIMIT_MS);
        disturb();
        await (batch === undefined ? load.next(CALLED, LIMIT_MS) : load.sweep(batch));
      } finally {
        await load.close();
      }
      return { history, ...load.skips() };
    }

    it('records a repeated number, which checkHistory reports', async () => {
      const { history } = await twoCalls(() => (plant.next = () => 1n));
      expect(checkHistory(history.operations).violations.map(({ kind }) => kind)).to.include('uniqueness');
    });

    it('records a failed call', async () => {
      const { history } = await twoCalls(() => inject({ type: 'error', code: 'PERMISSION_DENIED' }));
      expect(failedOf(history.operations)).to.have.length(1);
      expect([...lastSeqsOf(history.operations)]).to.deep.equal([[CALLED, 1n]]);
    });

    it('counts a gap, not a jump, if one batch item times out and another gets UNAVAILABLE', async () => {
      const disturb = (): void => {
        server.setLastSeq(CALLED, 2n);
        inject({ type: 'error', code: 'UNAVAILABLE', retryAfterMs: 10 });
        inject(SILENCE);
      };
      const { gaps, jumps } = await twoCalls(disturb, [FOLLOWED, CALLED]);
      expect([gaps.map(({ uid }) => uid), jumps]).to.deep.equal([[CALLED], []]);
    });

    const rows: readonly [title: string, faults: MemorySeqFault[], skippedCount: bigint, kind: keyof Skips][] = [
      ['a skip without a lost attempt', [], 1n, 'jumps'],
      ['the number of an attempt that timed out', [SILENCE], 1n, 'gaps'],
      ['more numbers than an attempt that timed out can take', [SILENCE], 2n, 'jumps'],
      ['a skip after a refused attempt', [{ type: 'error', code: 'UNAVAILABLE' }], 1n, 'jumps'],
      ['the number of a stream that the server closed', [{ type: 'dropReply' }], 0n, 'jumps'],
      ['the number of a closed stream although the retry timed out', [{ type: 'dropReply' }, SILENCE], 0n, 'jumps'],
    ];
    for (const [title, faults, skippedCount, kind] of rows) {
      it(`counts ${title} among the ${kind}`, async () => {
        const { gaps, jumps } = await twoCalls(() => {
          server.setLastSeq(CALLED, 1n + skippedCount);
          faults.forEach(inject);
        });
        expect({ gaps: gaps.length, jumps: jumps.length }).to.deep.equal({ gaps: 0, jumps: 0, [kind]: 1 });
      });
    }
  });

  describe('FollowLoad', () => {
    const usage: Usage = {
      calledUids: [CALLED],
      followedUids: [FOLLOWED],
      saveTimesMs: [1],
      paceMs: 5,
      usesNewCalls: true,
    };

    /** Runs `disturb` once the called uid has a number, and finishes once `uid` has received more numbers. */
    async function reportOf(uid: bigint, disturb: () => void, changes?: Partial<Usage>): Promise<LoadReport> {
      const clients = { planted: plantedModule() };
      const load = await FollowLoad.start({ endpoints: [server.address], usage: { ...usage, ...changes }, clients });
      try {
        await untilTaken(CALLED);
        disturb();
        await untilTaken(uid);
        await untilTaken(uid);
        return await load.finish();
      } finally {
        await load.close();
      }
    }

    it('reports nothing on a healthy server', async () => {
      const report = await reportOf(CALLED, () => undefined);
      assertUndisturbed(report, { readerDelayMaxMs: LIMIT_MS });
      expect(report.rollbackCount).to.be.within(1, report.recordCount - 1);
    });

    it('reports a repeated number of a call', async () => {
      const report = await reportOf(CALLED, () => (plant.next = () => 1n));
      expect(report.failures.join()).to.include('uniqueness');
      expect(() => assertUndisturbed(report)).to.throw('to deeply equal');
    });

    it('reports a repeated number of a record', async () => {
      const { failures } = await reportOf(FOLLOWED, () => (plant.write = () => 1n), { usesNewCalls: false });
      expect(failures.includes(violation(`two records of uid ${FOLLOWED} have the number 1`))).to.equal(true);
    });

    it('reports a jump', async () => {
      const report = await reportOf(CALLED, () => server.setLastSeq(CALLED, 1_000n));
      expect([report.failures, report.gaps, report.jumps.length]).to.deep.equal([[], [], 1]);
      expect(() => assertUndisturbed(report)).to.throw('to deeply equal');
    });

    it('reports a record that was stored behind the cursor', async () => {
      const report = await reportOf(FOLLOWED, () => (plant.write = (seq) => -seq), { usesNewCalls: false });
      expect(report.failures).to.deep.equal([]);
      expect(/GUARANTEE VIOLATED: planted missed -\d+ of uid 8/.test(report.missed.join())).to.equal(true);
      expect(() => assertUndisturbed(report)).to.throw('to deeply equal');
    });
  });

  function inject(fault: MemorySeqFault): void {
    server.inject({ method: 'next', fault });
  }

  async function untilTaken(uid: bigint): Promise<void> {
    const before = server.lastSeqOf(uid);
    await until(`uid ${uid} receives a number`, LIMIT_MS, () => server.lastSeqOf(uid) > before || undefined);
  }

  /** Returns this build's client module, wrapped so that `next` and `write` pass their numbers through `plant`. */
  function plantedModule(): ClientModule {
    const connect = async (options: thisClient.SeqClientOptions): Promise<thisClient.SeqClient> => {
      const client = await thisClient.SeqClient.connect(options);
      const [next, uid] = [client.next.bind(client), client.uid.bind(client)];
      client.next = (...args) => next(...args).then((seq) => plant.next?.(seq) ?? seq);
      client.uid = (id) => {
        const counter = uid(id);
        const write = counter.write.bind(counter);
        counter.write = (store) => write((seq, ...others) => store(plant.write?.(seq) ?? seq, ...others));
        return counter;
      };
      return client;
    };
    return { SeqError: thisClient.SeqError, SeqClient: { connect } as ClientModule['SeqClient'] };
  }
});
