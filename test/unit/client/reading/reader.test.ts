import { once } from 'node:events';
import { expect } from 'chai';
import { type EarlyRange, SeqError } from '../../../../src/client/client.ts';
import { CURSOR_CHECKS_MAX } from '../../../../src/client/reading/cursor-checks.ts';
import { StableTracker, WAITING_MAX } from '../../../../src/client/reading/stable-tracker.ts';
import { POLL_EVERY_MS, POLLS_MAX } from '../../../../src/client/transport/watched-owner.ts';
import { stableAfterMsOf } from '../../../../src/model/stable.ts';
import { RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import { WATCH_SILENCE_MAX_MS } from '../../../../src/rpc/limits.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { violation } from '../../../harness/violation.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const STRETCHED_MS = stableAfterMsOf({});

describe('StableTracker', () => {
  // Checks rule 46.
  it('advances only after latestStableInMs has passed on all clocks', () => {
    const [clock, tracker] = [new VirtualClock(), new StableTracker()];
    const start = clock.now();
    tracker.observe({ latest: 5n, latestStableInMs: 100 }, start);
    for (const name of ['monoMs', 'wallMs', 'uptimeMs'] as const)
      tracker.advance({ ...start, [name]: start[name] + 500 });
    expect(tracker.stable).to.equal(0n);
    clock.advance(100);
    expect([tracker.advance(clock.now()), tracker.stable]).to.deep.equal([undefined, 5n]);
  });

  it('restarts all waits together when the date steps back, not one after another', () => {
    const [clock, tracker] = [new VirtualClock(), new StableTracker()];
    for (const latest of [1n, 2n, 3n]) {
      tracker.observe({ latest, latestStableInMs: 100 }, clock.now());
      clock.advance(10);
    }
    const stableAfter = (ms: number): bigint => {
      clock.advance(ms);
      tracker.advance({ ...clock.now(), wallMs: clock.wallMs() - 3_600_000 });
      return tracker.stable;
    };
    expect([stableAfter(0), stableAfter(99), stableAfter(1)]).to.deep.equal([0n, 0n, 3n]);
  });

  it('never advances early, and at most 10 ms late, with more than WAITING_MAX answers', () => {
    const [clock, tracker] = [new VirtualClock(), new StableTracker()];
    const waitMs = WAITING_MAX * 4;
    for (let ms = 1; ms < waitMs * 3; ms++) {
      clock.advance(1);
      tracker.observe({ latest: BigInt(ms), latestStableInMs: waitMs }, clock.now());
      expect(Number(tracker.stable)).to.be.within(ms - waitMs - 10, Math.max(0, ms - waitMs));
    }
  });

  it('never lowers its stable number', () => {
    const tracker = new StableTracker();
    for (const stable of [5n, 3n])
      tracker.observe({ stable, latest: 9n, latestStableInMs: 100 }, new VirtualClock().now());
    expect(tracker.stable).to.equal(5n);
  });
});

describe('client/reading/reader', () => {
  let cluster: ScriptedCluster;

  beforeEach(() => {
    cluster = new ScriptedCluster();
  });

  afterEach(() => expectIdle(() => cluster.client.close(), cluster.client, cluster.clock));

  const known = (stable: bigint) => ({ seq: 9n, kind: RESULT_KIND.stable, stable, durationMs: 2_000 });
  const unknown = (seq: number) => ({ seq: BigInt(seq), kind: RESULT_KIND.stableUnknown, durationMs: STRETCHED_MS });
  const stable = (options: { after: bigint; waitMs?: number; signal?: AbortSignal }) =>
    cluster.client.uid(1).stable(options);

  async function follow(after: bigint, signal?: AbortSignal): Promise<{ ranges: string[]; ended: Promise<unknown> }> {
    const ranges: string[] = [];
    const read = async (): Promise<void> => {
      for await (const range of cluster.client.uid(1).follow(after, { signal }))
        ranges.push(`${range.after}-${range.upTo}`);
    };
    const ended = read().catch((error: unknown) => error);
    await cluster.clock.elapse(20);
    return { ranges, ended };
  }

  describe('stable', () => {
    // Checks rule 46.
    it('returns the larger of the cursor and the answer', async () => {
      cluster.answer = () => known(5n);
      expect(await cluster.after(Promise.all([stable({ after: 3n }), stable({ after: 7n })]))).to.deep.equal([5n, 7n]);
      expect(await cluster.after(cluster.client.uid(1).stability({ after: 7n }))).to.deep.equal({
        stable: 7n,
        latest: 9n,
        latestStableInMs: 2_000,
      });
    });

    // Checks rule 46.
    it('omits stable from stability() when the owner reports it as unknown', async () => {
      cluster.answer = () => ({ ...known(0n), kind: RESULT_KIND.stableUnknown });
      expect(await cluster.after(cluster.client.uid(1).stability({ after: 7n, waitMs: 50 }), 50)).to.deep.equal({
        latest: 9n,
        latestStableInMs: 2_000,
      });
    });

    // Checks rule 46.
    it('rejects a plain number in place of a stable one with PROTOCOL', async () => {
      cluster.answer = () => ({ seq: 1n });
      expect(await cluster.after(stable({ after: 0n }))).to.include({ code: 'PROTOCOL' });
    });

    // Checks rule 46.
    it('advances over time with waitMs 0, unaffected by the cursor of another reader', async () => {
      cluster.answer = () => unknown(cluster.ops.length * 60);
      expect(await cluster.after(stable({ after: 50n, waitMs: 0 }))).to.equal(50n);
      expect(await cluster.after(stable({ after: 0n, waitMs: 0 }), STRETCHED_MS)).to.equal(0n);
      expect(await cluster.after(stable({ after: 0n, waitMs: 0 }))).to.equal(120n);
    });

    it("advances after latestStableInMs even if the owner's stable number does not", async () => {
      cluster.answer = () => known(5n);
      expect(await cluster.after(stable({ after: 5n, waitMs: 0 }), 2_000)).to.equal(5n);
      expect(await cluster.after(stable({ after: 5n, waitMs: 0 }))).to.equal(9n);
    });

    it('waits until stable passes the cursor, waitMs ends, or the call is aborted', async () => {
      const controller = new AbortController();
      cluster.answer = () => known(5n);
      const [short, long, aborted] = [{ waitMs: 10 }, { waitMs: 900 }, { waitMs: 900, signal: controller.signal }].map(
        (options) => stable({ after: 5n, ...options }),
      );
      expect(await cluster.after(short!, 10)).to.equal(5n);
      controller.abort();
      expect(await cluster.after(aborted!)).to.include({ code: 'ABORTED' });
      cluster.watch.tell({ stable: 6n });
      expect(await cluster.after(long!)).to.equal(6n);
      await expectIdle(cluster.client, cluster.clock);
    });

    it('never uses latest as a floor, since it may be an upper bound', async () => {
      cluster.script = [known(5n), known(5n)];
      for (let call = 0; call < 2; call++) await cluster.after(stable({ after: 0n }));
      expect(cluster.ops[1]?.frame.floors).to.deep.equal([]);
    });

    it('rejects a stable number above the latest', async () => {
      cluster.script = [known(10n)];
      expect(await cluster.after(stable({ after: 0n }))).to.include({ code: 'PROTOCOL' });
      const { ended } = await follow(0n);
      cluster.watch.tell({ stable: 10n, latest: 9n });
      expect(await cluster.after(ended)).to.include({ code: 'PROTOCOL' });
    });
  });

  describe('follow', () => {
    // Checks rule 46.
    it('yields adjacent ranges above its cursor, and ends with its signal', async () => {
      const controller = new AbortController();
      const { ranges, ended } = await follow(3n, controller.signal);
      for (const number of [2n, 5n, 5n, 4n, 8n]) {
        cluster.watch.tell({ stable: number, latest: 9n, latestStableInMs: 1_000 });
        await cluster.clock.settle();
      }
      controller.abort();
      expect([await cluster.after(ended), ranges, cluster.watch.watched.size]).to.deep.equal([
        undefined,
        ['3-5', '5-8'],
        0,
      ]);
      await expectIdle(cluster.client, cluster.clock);
      cluster.watch.tell({});
      expect(cluster.watch.isCancelled).to.equal(true);
    });

    // Checks rule 46.
    it('waits no longer than one write timeout, however often owners change', async () => {
      const { ranges } = await follow(0n);
      for (let owner = 1; owner <= 5; owner++) {
        cluster.watch.tell({ latest: BigInt(owner * 100), latestStableInMs: 1_800 });
        cluster.table = tableOf(owner + 1, [`owner:${owner}`]);
        if (owner % 2 === 0) cluster.watch.emit('error', new SeqError('UNAVAILABLE', 'killed'));
        else cluster.watch.tell({ error: errorToDetail(new SeqError('NOT_OWNER', 'moved')) });
        await cluster.clock.elapse(600);
        expect([cluster.watch.address, ranges.length]).to.deep.equal([`owner:${owner}`, Math.max(0, owner - 2)]);
      }
    });

    // Checks rule 46.
    it('switches to the new owner after WATCH_SILENCE_MAX_MS without a heartbeat', async () => {
      await follow(0n);
      await cluster.clock.elapse(2_000);
      cluster.watch.emit('data', { events: [] });
      cluster.table = tableOf(2, ['b:1']);
      await cluster.clock.elapse(WATCH_SILENCE_MAX_MS - 1);
      expect(cluster.watch.address).to.equal('a:1');
      await cluster.clock.elapse(100);
      expect(cluster.watch.address).to.equal('b:1');
    });

    it('resumes after an outage at startup and after one that ends in a restore', async () => {
      cluster.isDown = true;
      const { ranges } = await follow(0n);
      for (const generation of [7, 8]) {
        await cluster.clock.elapse(20_000);
        cluster.isDown = false;
        cluster.table = tableOf(1, [`restored:${generation}`], generation);
        await cluster.clock.elapse(1_000);
        cluster.watch.tell({ stable: BigInt(generation) });
        cluster.isDown = true;
      }
      await cluster.clock.settle();
      expect(ranges).to.deep.equal(['0-7', '7-8']);
    });

    it('polls an owner that refuses the stream, and watches again once it accepts', async () => {
      cluster.hasWatch = false;
      cluster.answer = () => unknown(cluster.ops.length);
      const { ranges } = await follow(0n);
      await cluster.clock.elapse(STRETCHED_MS + POLL_EVERY_MS);
      expect(ranges).to.deep.equal(['0-1', '1-2']);
      cluster.hasWatch = true;
      cluster.script = ['lost'];
      await cluster.clock.elapse(POLLS_MAX * POLL_EVERY_MS);
      expect(cluster.watches).to.have.length.above(1);
    });

    it('ends a pending next() on return and on close', async () => {
      const [one, other] = [1, 2].map((uid) => cluster.client.uid(uid).follow(0));
      const pending = Promise.all([one!.next(), other!.next()]);
      await one!.return?.();
      expect(cluster.client.underWay).to.include({ subscriptions: 1 });
      await cluster.client.close();
      expect((await pending).map(({ done }) => done)).to.deep.equal([true, true]);
    });
  });

  describe('stabilityMany', () => {
    const many = (queries: readonly { after?: bigint; token?: bigint }[], waitMs = 1_000) =>
      cluster.client.stabilityMany(
        queries.map((query, uid) => ({ ...query, counter: cluster.client.uid(uid) })),
        { waitMs },
      );
    const answerOf = (token: bigint) => ({ stable: 5n, latest: 9n, latestStableInMs: 2_000, token });
    beforeEach(() => {
      cluster.answer = () => ({ ...known(5n), token: 1n });
    });

    it('answers all counters when the token of one changes, and not before', async () => {
      const call = many([{ after: 5n }, { after: 5n, token: 1n }]);
      expect(await cluster.after(call, 100)).to.equal('pending');
      expect([...cluster.watch.watched.values()].map(({ early }) => early)).to.deep.equal([false, true]);
      cluster.watch.tell(answerOf(1n));
      expect(await cluster.after(call, 100)).to.equal('pending');
      cluster.watch.tell(answerOf(2n));
      expect(await cluster.after(call)).to.deep.equal([answerOf(2n), answerOf(2n)]);
    });

    it('does not wait with an outdated token, unless nothing is above the cursor', async () => {
      expect(await cluster.after(many([{ after: 5n, token: 7n }]))).to.deep.equal([answerOf(1n)]);
      expect(await cluster.after(many([{ after: 9n, token: 7n }]), 999)).to.equal('pending');
    });

    it('resolves after latestStableInMs even if the owner reports stable as unknown', async () => {
      cluster.answer = () => ({ ...known(0n), kind: RESULT_KIND.stableUnknown });
      const call = many([{ after: 5n }], 5_000);
      expect([await cluster.after(call, 1_999), await cluster.after(call, 1)]).to.deep.equal([
        'pending',
        [{ stable: 9n, latest: 9n, latestStableInMs: 0 }],
      ]);
    });

    it('fails items individually, and the whole call for invalid arguments', async () => {
      const [good, bad] = (await cluster.after(many([{ after: 5n }, { after: 10n }]))) as unknown[];
      expect([good, SeqError.is(bad, 'OUT_OF_RANGE')]).to.deep.equal([answerOf(1n), true]);
      const tooMany = Array.from({ length: 1_001 }, () => ({}));
      for (const call of [
        () => many([]),
        () => many(tooMany),
        () => many([{ token: 0n }]),
        () => many([{ after: -1n }]),
        () => many([{}], -1),
      ])
        expect(await cluster.after(call())).to.include({ code: 'INVALID_ARGUMENT' });
    });
  });

  describe('an early reader', () => {
    let ranges: string[];
    const tell = async (event: Parameters<typeof cluster.watch.tell>[0]): Promise<string[]> => {
      cluster.watch.tell({ latestStableInMs: 1_000, ...event });
      await cluster.clock.settle();
      return ranges.splice(0);
    };
    beforeEach(async () => {
      ranges = [];
      const read = async (reader: AsyncIterable<EarlyRange>): Promise<void> => {
        for await (const { after, upTo, showUpTo } of reader) ranges.push(`${after}-${upTo}, show ${showUpTo}`);
      };
      void read(cluster.client.uid(1).follow(100n, { early: true }));
      await cluster.clock.elapse(20);
    });

    // Checks rule 46.
    it('yields showUpTo on each new token, but advances upTo only to stable numbers', async () => {
      expect(await tell({ stable: 100n, latest: 103n, token: 1n })).to.deep.equal(['100-100, show 103']);
      expect(await tell({ stable: 100n, latest: 103n, token: 2n })).to.deep.equal(['100-100, show 103']);
      expect(await tell({ stable: 100n, latest: 104n, token: 2n })).to.deep.equal([]);
      expect(await tell({ stable: 101n, latest: 104n, token: 3n })).to.deep.equal(['100-101, show 104']);
      await cluster.clock.elapse(1_000);
      expect(ranges).to.deep.equal(['101-104, show 104']);
    });

    it('is not woken by a new token while nothing is above its cursor', async () => {
      for (const token of [1n, 2n]) expect(await tell({ stable: 100n, token })).to.deep.equal([]);
    });

    it('waits for the token of a new owner if it was idle', async () => {
      await tell({ stable: 100n, token: 1n });
      expect([await tell({ latest: 500n }), await tell({ latest: 500n, token: 2n })]).to.deep.equal([
        [],
        ['100-100, show 500'],
      ]);
    });

    // Checks rule 46.
    it('yields immediately after a takeover if reservations were open', async () => {
      await tell({ stable: 100n, latest: 101n, token: 1n });
      expect([await tell({ latest: 500n }), await tell({ latest: 500n })]).to.deep.equal([['100-100, show 500'], []]);
    });
  });

  describe('a cursor above the counter', () => {
    const watchAll = async (count: number, options: Parameters<typeof cluster.client.watch>[1] = {}) => {
      const { client } = cluster;
      const watch = client.watch(
        Array.from({ length: count }, (_, uid) => ({ counter: client.uid(uid), after: 10n })),
        options,
      );
      await cluster.clock.elapse(20);
      cluster.watch.tell({ stable: 9n });
      await cluster.clock.elapse(0);
      return watch;
    };
    beforeEach(() => {
      cluster.answer = () => known(9n);
    });

    // Checks rule 46.
    it('is rejected by stable, stability and follow', async () => {
      const { ended } = await follow(10n);
      cluster.watch.tell({ stable: 9n });
      for (const call of [
        stable({ after: 10n }),
        cluster.client.uid(1).stability({ after: 10n, waitMs: 500 }),
        ended,
      ].map((each) => each.catch((error: unknown) => error))) {
        const error = await cluster.after(call);
        expect(error).to.include({ code: 'OUT_OF_RANGE', definite: true });
        expect(String(error)).to.contain('the cursor 10 is above the counter of uid 1, which stands at 9');
      }
      expect(await cluster.after(stable({ after: 9n }))).to.equal(9n);
    });

    // Checks rule 46.
    it('is accepted if only an outdated owner is below it', async () => {
      cluster.answer = ({ frame }) => (frame.strict ? { ...known(11n), seq: 11n } : known(9n));
      expect(await cluster.after(stable({ after: 10n }))).to.equal(11n);
      const { ended } = await follow(10n);
      cluster.watch.tell({ stable: 9n });
      expect(await cluster.after(ended, 100)).to.equal('pending');
    });

    it('makes a watch emit an event, and throw OUT_OF_RANGE', async () => {
      const seen: unknown[] = [];
      cluster.answer = () => known(9n);
      cluster.client.on('cursorAhead', ({ counter, after, latest }) => seen.push([counter.uid, after, latest]));
      const watch = await watchAll(1);
      cluster.watch.tell({ stable: 9n });
      expect(await cluster.after(watch.next(), 100)).to.include({ code: 'OUT_OF_RANGE' });
      expect(seen).to.deep.equal([[0n, 10n, 9n]]);
    });

    it('can be reset from the onCursorAhead handler of a watch', async () => {
      const watch = cluster.client.watch([{ counter: cluster.client.uid(1), after: 10n }], {
        onCursorAhead: (_error, counter) => watch.add(counter, 0n),
      });
      await cluster.clock.elapse(20);
      cluster.watch.tell({ stable: 9n });
      await cluster.clock.elapse(0);
      expect((await watch.next()).value).to.include({ after: 0n, upTo: 9n });
    });

    it('is verified for at most CURSOR_CHECKS_MAX counters concurrently, and retried on failure', async () => {
      cluster.table = tableOf(1, ['a:1', 'a:1', 'a:1']);
      cluster.answer = () => 'lost';
      let reportedCount = 0;
      await watchAll(CURSOR_CHECKS_MAX + 10, { onCursorAhead: () => reportedCount++ });
      expect(cluster.client.underWay).to.include({ calls: CURSOR_CHECKS_MAX });
      await cluster.clock.elapse(11_000);
      cluster.answer = () => known(9n);
      // The owner has been silent, so it gets all counters back only after a heartbeat.
      cluster.watch.emit('data', { events: [] });
      await cluster.clock.settle();
      cluster.watch.tell({ stable: 9n });
      await cluster.clock.elapse(2_000);
      expect(reportedCount).to.equal(CURSOR_CHECKS_MAX + 10);
    });
  });

  describe('watch.subscribe', () => {
    it('gives each device of a counter its own cursor, next to that of add()', async () => {
      const counter = cluster.client.uid(1);
      const watch = cluster.client.watch([{ counter, after: 1n }], { early: true });
      const [phone, tablet] = [watch.subscribe(counter, 0n), watch.subscribe(counter, '4')];
      watch.add(counter, 2n);
      await cluster.clock.elapse(20);
      cluster.watch.tell({ stable: 5n, latest: 9n, latestStableInMs: 2_000 });
      const range = { counter, upTo: 5n, showUpTo: 9n };
      expect((await watch.batches().next()).value, violation('a device missed a range')).to.deep.equal([
        { ...range, after: 0n, subscription: phone },
        { ...range, after: 4n, subscription: tablet },
        { ...range, after: 2n },
      ]);
    });

    it('keeps yielding to one device after another has left, or the counter was deleted', async () => {
      const counter = cluster.client.uid(1);
      const watch = cluster.client.watch();
      const [phone, tablet] = [watch.subscribe(counter, 0n), watch.subscribe(counter, 0n)];
      await cluster.clock.elapse(20);
      cluster.watch.tell({ stable: 3n });
      tablet.close();
      tablet.close();
      expect([watch.delete(counter), watch.size]).to.deep.equal([false, 1]);
      cluster.watch.tell({ stable: 5n });
      expect((await watch.batches().next()).value, violation('a device missed a range')).to.deep.equal([
        { counter, after: 0n, upTo: 5n, subscription: phone },
      ]);
    });

    it('tells the handlers which subscription has a wrong cursor or counter', async () => {
      const { client } = cluster;
      cluster.answer = () => known(9n);
      const reports: unknown[] = [];
      const report = ({ code }: SeqError, ...source: unknown[]) => reports.push([code, ...source]);
      const [counter, unserved] = [client.uid(1), client.uid(5_000)];
      const watch = client.watch([{ counter, after: 10n }], { onError: report, onCursorAhead: report });
      watch.subscribe(counter, 9n);
      const [ahead, failed] = [watch.subscribe(counter, 10n), watch.subscribe(unserved, 0n)];
      await cluster.clock.elapse(500);
      cluster.watch.tell({ stable: 9n });
      await cluster.clock.elapse(20);
      expect(reports).to.have.deep.members([
        ['INVALID_ARGUMENT', unserved, failed],
        ['OUT_OF_RANGE', counter],
        ['OUT_OF_RANGE', counter, ahead],
      ]);
      expect(watch.size).to.equal(3);
    });

    it('rejects a malformed cursor, and holds nothing once the watch is closed', async () => {
      const counter = cluster.client.uid(1);
      const watch = cluster.client.watch();
      expect(() => watch.subscribe(counter, -1)).to.throw(SeqError, '-1');
      watch.subscribe(counter, 0n);
      await cluster.clock.elapse(20);
      watch.close();
      watch.subscribe(counter, 0n);
      expect(watch.size).to.equal(0);
      expect(cluster.client.underWay).to.include({ subscriptions: 0 });
    });
  });

  describe('watch', () => {
    it('yields ready counters from batches(), and closes when that iterator returns', async () => {
      const { client } = cluster;
      const watch = client.watch(Array.from({ length: 5 }, (_, uid) => ({ counter: client.uid(uid), after: 0 })));
      const batches = watch.batches(3);
      const first = batches.next();
      await cluster.clock.elapse(20);
      cluster.watch.tell({ stable: 2n });
      const uids = [await first, await batches.next()].map(({ value }) =>
        value.map(({ counter }: { counter: { uid: bigint } }) => counter.uid),
      );
      expect(uids).to.deep.equal([
        [0n, 1n, 2n],
        [3n, 4n],
      ]);
      expect(() => watch.batches(0)).to.throw('[1, 100000], got 0');
      const pending = batches.next();
      await batches.return?.();
      expect([(await pending).done, watch.size]).to.deep.equal([true, 0]);
    });

    it('uses one stream per owner, and joins the ranges that a slow consumer has not taken', async () => {
      const { client } = cluster;
      cluster.table = tableOf(
        1,
        Array.from({ length: 11 }, () => 'a:1'),
      );
      const watch = client.watch(Array.from({ length: 1_100 }, (_, uid) => ({ counter: client.uid(uid), after: 1 })));
      await cluster.clock.elapse(20);
      expect(cluster.watches.map(({ addCounts }) => addCounts)).to.deep.equal([[256, 256, 256, 256, 76]]);
      for (const number of [2n, 3n]) cluster.watch.tell({ stable: number });
      expect([watch.delete(client.uid(0)), watch.delete(client.uid(0)), watch.size]).to.deep.equal([
        true,
        false,
        1_099,
      ]);
      expect((await watch.next()).value).to.deep.equal({ counter: client.uid(1), after: 1n, upTo: 3n });
    });

    it('warns once and keeps retrying while the owner returns RESOURCE_EXHAUSTED', async () => {
      const warnings: string[] = [];
      cluster = new ScriptedCluster({ onWarning: (message) => warnings.push(message) });
      const watch = cluster.client.watch([{ counter: cluster.client.uid(1), after: 0 }]);
      await cluster.clock.elapse(20);
      for (let count = 0; count < 3; count++) {
        cluster.watch.tell({ error: errorToDetail(new SeqError('RESOURCE_EXHAUSTED', 'the owner is full')) });
        await cluster.clock.elapse(1_000);
      }
      expect(warnings).to.have.length(1);
      expect(warnings[0]).to.match(/^cannot watch uid 1 yet.*the owner is full/);
      cluster.watch.tell({ stable: 3n });
      expect((await watch.next()).value).to.include({ upTo: 3n });
    });

    it('warns again after a minute if the owner still returns RESOURCE_EXHAUSTED', async () => {
      const warnedAtMs: number[] = [];
      cluster = new ScriptedCluster({ onWarning: () => warnedAtMs.push(cluster.clock.nowMs()) });
      cluster.client.watch([{ counter: cluster.client.uid(1), after: 0 }]);
      await cluster.clock.elapse(20);
      const startMs = cluster.clock.nowMs();
      for (let second = 0; second < 65; second++) {
        cluster.watch.tell({ error: errorToDetail(new SeqError('RESOURCE_EXHAUSTED', 'the owner is full')) });
        await cluster.clock.elapse(1_000);
      }
      expect(warnedAtMs).to.deep.equal([startMs, startMs + 60_000]);
    });

    it('keeps watching and emits a process warning if onWarning throws', async () => {
      cluster = new ScriptedCluster({ onWarning: () => expect.fail('no logger') });
      const warned = once(process, 'warning');
      const watch = cluster.client.watch([1, 2].map((uid) => ({ counter: cluster.client.uid(uid), after: 0 })));
      await cluster.clock.elapse(20);
      cluster.watch.tell({ error: errorToDetail(new SeqError('RESOURCE_EXHAUSTED', 'the owner is full')) });
      await cluster.clock.elapse(1_000);
      cluster.watch.tell({ stable: 3n });
      expect((await watch.batches().next()).value).to.have.length(2);
      expect(String(await warned)).to.match(/the owner is full.*no logger/);
    });

    it('rejects for an invalid counter, or drops it and continues if onError is set', async () => {
      const { client } = cluster;
      const counters = [client.uid(1), client.uid(5_000), client.key('a')].map((counter) => ({ counter, after: 0 }));
      expect(await cluster.after(client.watch(counters).next(), 500)).to.include({ code: 'INVALID_ARGUMENT' });
      const failed: unknown[] = [];
      const watch = client.watch(counters, { onError: (_error, { uid, key }) => failed.push(uid ?? key) });
      await cluster.clock.elapse(500);
      expect([failed, watch.size]).to.deep.equal([[5_000n, 'a'], 1]);
    });
  });
});
