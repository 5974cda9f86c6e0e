import { getEventListeners } from 'node:events';
import { expect } from 'chai';
import { FRAMES_IN_FLIGHT, HOLD_MAX_MS } from '../../../src/client/transport/stream.ts';
import { expectIdle } from '../../harness/idle.ts';
import { ScriptedCluster } from './scripted-cluster.ts';

describe('SeqClient call handling', () => {
  let cluster: ScriptedCluster;
  let failingCount: number;

  beforeEach(async () => {
    cluster = new ScriptedCluster();
    failingCount = 0;
    cluster.client.on('endpoint', ({ state }) => (failingCount += Number(state === 'failing')));
    cluster.script = [{ seq: 1n }];
    await cluster.after(cluster.client.next(0));
    await cluster.clock.elapse(1_000);
    cluster.ops.length = 0;
  });

  afterEach(async () => {
    await cluster.client.close();
    await expectIdle(cluster.client, cluster.clock);
  });

  /** Leaves frames unanswered, so that further calls stay in the queue. */
  async function blockStream(): Promise<void> {
    for (let frame = 0; frame < FRAMES_IN_FLIGHT; frame++)
      await cluster.after(cluster.client.next(50 + frame), HOLD_MAX_MS);
  }

  describe('calls with options', () => {
    it('share one frame, one timer and one abort listener', async () => {
      const { client, clock } = cluster;
      const { signal } = new AbortController();
      cluster.answer = () => ({ seq: 9n });
      const calls = [
        client.next(1),
        client.next(2, { timeoutMs: 2_000, signal }),
        client.next(3, { floor: 5n, signal }),
        client.nextRange(4, 1, { signal }),
        client.uid(5).current({ signal }),
      ];
      await Promise.resolve();
      expect([clock.timerCount, getEventListeners(signal, 'abort').length]).to.deep.equal([1, 1]);
      expect(await cluster.after(Promise.all(calls))).to.deep.equal([
        9n,
        9n,
        9n,
        { first: 9n, last: 9n },
        { seq: 9n, exact: true },
      ]);
      expect(cluster.ops[0]?.frame).to.deep.include({ uids: [1n, 2n, 3n, 4n, 5n], floors: [5n], floorPlaces: [2] });
      expect(getEventListeners(signal, 'abort')).to.deep.equal([]);
    });

    it('keep their floor, signal and deadline in a retry', async () => {
      const abort = new AbortController();
      const aborted = cluster.client.next(1, { floor: 5n, signal: abort.signal });
      const timedOut = cluster.client.next(2, { timeoutMs: 1_500 });
      expect(await cluster.after(Promise.race([aborted, timedOut]), 1_499)).to.equal('pending');
      expect(cluster.ops.filter(({ frame }) => frame.uids.includes(1n)).at(-1)?.frame.floors).to.deep.equal([5n]);
      expect(await cluster.after(timedOut, 1)).to.include({ code: 'TIMEOUT', maybeAllocated: true, attempts: 2 });
      abort.abort('enough');
      expect(await cluster.after(aborted)).to.include({
        code: 'ABORTED',
        cause: 'enough',
        maybeAllocated: true,
        attempts: 2,
      });
    });
  });

  it('times out in the queue behind a call with a longer timeout', async () => {
    await blockStream();
    const long = cluster.client.next(1);
    const short = cluster.client.next(2, { timeoutMs: 50 });
    expect(await cluster.after(Promise.race([long, short]), 49)).to.equal('pending');
    expect(await cluster.after(short, 1)).to.include({ code: 'TIMEOUT', maybeAllocated: false, attempts: 0 });
    expect(await cluster.after(long)).to.equal('pending');
  });

  it('aborts all pending calls of a signal and no others, and never sends the queued ones', async () => {
    const [abort, other] = [new AbortController(), new AbortController()];
    const { client } = cluster;
    const sent = client.next(1, { signal: abort.signal });
    await cluster.after(sent);
    // Many finished calls must not displace the pending one.
    cluster.answer = () => ({ seq: BigInt(cluster.ops.length) });
    for (let call = 0; call < 300; call++) await cluster.after(client.next(2, { signal: abort.signal }));
    cluster.answer = () => 'lost';
    await blockStream();
    const queued = [client.next(3, { signal: abort.signal }), client.nextMany([3, 4], { signal: abort.signal })];
    const kept = client.next(5, { signal: other.signal });
    abort.abort();
    const errors = await Promise.all([sent, ...queued].map((call) => cluster.after(call)));
    expect(errors[0]).to.include({ code: 'ABORTED', maybeAllocated: true });
    for (const error of errors.slice(1)) expect(error).to.include({ code: 'ABORTED', maybeAllocated: false });
    expect(await cluster.after(kept, 1_000)).to.equal('pending');
    const uids = cluster.ops.flatMap(({ frame }) => frame.uids);
    expect([uids.includes(3n), uids.includes(5n)]).to.deep.equal([false, true]);
  });

  it('sends nothing for a signal that is already aborted', async () => {
    const options = { signal: AbortSignal.abort() };
    for (const call of [() => cluster.client.next(1, options), () => cluster.client.nextMany([1], options)])
      expect(await cluster.after(call())).to.include({ code: 'ABORTED', maybeAllocated: false });
    expect(cluster.ops).to.deep.equal([]);
  });

  it('rejects an aborted, partly answered nextMany with ABORTED and maybeAllocated', async () => {
    const abort = new AbortController();
    cluster.script = [{ seq: 7n }];
    const call = cluster.client.nextMany([1, 2], { signal: abort.signal });
    await cluster.after(call);
    abort.abort();
    expect(await cluster.after(call)).to.include({ code: 'ABORTED', maybeAllocated: true });
  });

  it('returns the numbers that a batch got before its timeout', async () => {
    cluster.script = [{ seq: 7n }];
    const [answered, lost] = (await cluster.after(cluster.client.nextMany([1, 2], { timeoutMs: 50 }), 50)) as unknown[];
    expect(answered).to.equal(7n);
    expect(lost).to.include({ code: 'TIMEOUT', maybeAllocated: true });
  });

  it('starts the timeout of a call when it is made, even late in a long turn', async () => {
    cluster.answer = () => ({ seq: 7n });
    const first = cluster.client.next(1);
    cluster.clock.stall(1_500);
    const second = cluster.client.next(2, { timeoutMs: 100 });
    expect(await cluster.after(Promise.all([first, second]), 1)).to.deep.equal([7n, 7n]);
  });

  describe('in a busy process', () => {
    it('reads a reply that arrived in time before it applies the timeout', async () => {
      cluster.script = [{ seq: 7n }];
      const call = cluster.client.next(1, { timeoutMs: 100 });
      await Promise.resolve();
      cluster.clock.stall(1_500);
      // As in Node, the timers run before the sockets are read.
      cluster.clock.fireDue();
      expect(await cluster.after(call)).to.equal(7n);
    });

    it('tolerates several event loop stalls before it marks a silent server as failing', async () => {
      const call = cluster.client.next(1, { timeoutMs: 60_000 });
      await cluster.after(call);
      const turnsUntil = async (count: number): Promise<void> => {
        for (let turn = 0; turn < count; turn++) {
          cluster.clock.stall(1_500);
          await cluster.clock.elapse(0);
        }
      };
      await turnsUntil(6);
      expect([cluster.ops.length, failingCount]).to.deep.equal([1, 0]);
      await turnsUntil(3);
      expect(failingCount).to.equal(1);
    });

    it('keeps a watch stream after a stall, and cancels it if the owner then stays silent', async () => {
      const watch = cluster.client.watch([{ counter: cluster.client.uid(1), after: 0n }]);
      await cluster.clock.elapse(0);
      const stream = cluster.watch;
      cluster.clock.stall(5_000);
      await cluster.clock.elapse(1);
      expect(stream.isCancelled).to.equal(false);
      await cluster.clock.elapse(3_000);
      expect(stream.isCancelled).to.equal(true);
      watch.close();
    });
  });
});
