import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SET_CALLS_IN_FLIGHT_MAX } from '../../../../src/client/options.ts';
import {
  QUESTIONS_PER_TURN,
  QUEUED_QUESTIONS_MAX,
  READERS_SHARE,
  ReaderShare,
  UNPACED_QUESTIONS_MAX,
} from '../../../../src/client/reading/reader-share.ts';
import { sharedCore } from '../../../../src/gateway/backend.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { OP_KIND, RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const SHARE = READERS_SHARE * SET_CALLS_IN_FLIGHT_MAX;
const TERMS = { timeoutMs: 1_000, signal: undefined, strict: false, floor: undefined };

describe("the readers' share of a client's calls", function () {
  this.timeout(120_000);

  /** Uids below 100 belong to a:1, and the others to b:1. `silent.address` answers no question. */
  async function start() {
    const cluster = new ScriptedCluster({ timeoutMs: 30_000 });
    const silent = { address: '' };
    let seq = 0n;
    cluster.table = tableOf(1, ['a:1', 'b:1']);
    cluster.answer = ({ address, kind }) => {
      if (kind !== OP_KIND.stable) return { seq: ++seq };
      return address === silent.address ? 'lost' : { seq, kind: RESULT_KIND.stable, stable: seq };
    };
    await cluster.after(cluster.client.next(100), 1);
    const ask = (count: number) =>
      Promise.all(Array.from({ length: count }, () => cluster.client.uid(1).stable({ after: 0n })));
    return { cluster, client: cluster.client, silent, ask };
  }

  it('answers a burst of questions, and lets a later call pass those that queue', async () => {
    const { cluster, client, ask } = await start();
    const [answers, seq] = [ask(2 * UNPACED_QUESTIONS_MAX), client.next(2)];
    expect(await cluster.after(answers, 10)).to.have.length(2 * UNPACED_QUESTIONS_MAX);
    expect(await seq).to.equal(2n);
    expect(cluster.ops.findLastIndex(({ kind }) => kind !== OP_KIND.stable)).to.equal(1 + UNPACED_QUESTIONS_MAX);
    await expectIdle(client, cluster.clock);
  });

  it('serves other readers until the questions for a silent owner fill the share, and writers even then', async () => {
    const { cluster, client, silent, ask } = await start();
    silent.address = 'a:1';
    await cluster.after(ask(SHARE - 1));
    expect(await cluster.after(client.uid(100).stable({ after: 0n }))).to.equal(1n);
    expect(await cluster.after(ask(SET_CALLS_IN_FLIGHT_MAX - SHARE + 2))).to.equal('pending');
    expect(client.status().inFlightCount).to.equal(SHARE);
    expect(await cluster.after(client.next(100))).to.equal(2n);
    await client.close();
  });

  it('ends a queued question at its own timeout, abort or close, without sending it', async () => {
    const { cluster, client, silent, ask } = await start();
    silent.address = 'a:1';
    await cluster.after(ask(SHARE));
    const [counter, leaving] = [client.uid(100), new AbortController()];
    const late = counter.stable({ after: 0n, timeoutMs: 50 });
    const [aborted, closed] = [counter.stable({ after: 0n, signal: leaving.signal }), counter.stable({ after: 0n })];
    leaving.abort();
    expect(await cluster.after(aborted)).to.include({ code: 'ABORTED', definite: true });
    expect(await cluster.after(counter.stable({ after: 0n, signal: leaving.signal }))).to.include({ code: 'ABORTED' });
    expect(await cluster.after(late, 49)).to.equal('pending');
    expect(await cluster.after(late, 2)).to.include({ code: 'TIMEOUT', definite: true });
    void client.close();
    expect(await cluster.after(closed)).to.include({ code: 'CLOSED' });
    expect(cluster.ops.filter(({ address }) => address === 'b:1')).to.have.length(1);
  });

  it("does not apply to a gateway's core", async () => {
    const { cluster, silent } = await start();
    silent.address = 'a:1';
    const core = sharedCore(cluster.options);
    await cluster.after(core.perform({ type: 'next', counter: parseUid(1), count: 1, floor: 0n }, TERMS), 1);
    const question = { type: 'stable', counter: parseUid(1), after: 0n, waitMs: 0 } as const;
    await cluster.after(Promise.all(Array.from({ length: SHARE + 1 }, () => core.perform(question, TERMS))), 10);
    expect(core.calls.inFlightCount).to.equal(SHARE + 1);
    await core.close();
  });
});

describe('ReaderShare', () => {
  function filled(setCount = 1) {
    const clock = new VirtualClock();
    const turns: (() => void)[] = [];
    const timeless = { ...systemClock, nowMs: () => clock.nowMs(), after: () => () => undefined };
    const share = new ReaderShare({ ...timeless, defer: (turn) => turns.push(turn) }, () => setCount);
    while (share.tryEnter());
    const leftMs: number[] = [];
    const queue = (count: number): void => {
      for (let at = 0; at < count; at++) void share.enter(TERMS).then((it) => leftMs.push(it));
    };
    return { clock, turns, share, leftMs, queue };
  }

  it('starts a limited number of queued questions in each turn, with the rest of their time', async () => {
    const { clock, turns, leftMs, queue } = filled();
    queue(2 * QUESTIONS_PER_TURN);
    clock.advance(300);
    turns.shift()?.();
    await clock.settle();
    expect(leftMs).to.deep.equal(Array.from({ length: QUESTIONS_PER_TURN }, () => 700));
  });

  it("divides the readers' part of all calls among many sets", async () => {
    const { clock, turns, leftMs, queue } = filled(10);
    queue(5_000);
    while (turns.length > 0) turns.shift()?.();
    await clock.settle();
    expect(UNPACED_QUESTIONS_MAX + leftMs.length).to.equal(3_000);
  });

  it('rejects a question when the queue is full', async () => {
    const { share, queue } = filled();
    queue(QUEUED_QUESTIONS_MAX);
    expect(await share.enter(TERMS).catch((error: unknown) => error)).to.include({ code: 'RESOURCE_EXHAUSTED' });
  }).timeout(60_000);
});
