import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { PROBES_MAX } from '../../../../src/client/transport/watch.ts';
import { sharedCore } from '../../../../src/gateway/backend.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { tableToWire } from '../../../../src/rpc/codec/model.ts';
import { errorToDetail } from '../../../../src/rpc/status.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ScriptedCluster } from '../scripted-cluster.ts';
import { tableOf } from '../tables.ts';

const COUNT = 2_500;
const OUTAGE = new SeqError('UNAVAILABLE', 'no lease');
const FULL = new SeqError('RESOURCE_EXHAUSTED', 'the owner is full');

describe('Subscriptions during an outage', () => {
  async function start({ isDown = false } = {}) {
    const cluster = Object.assign(new ScriptedCluster(), { isDown });
    const core = sharedCore({ ...cluster.options, onWarning: () => undefined });
    const seen = { retryCount: 0 };
    const stops = Array.from({ length: COUNT }, () =>
      core.subscriptions.subscribe({
        target: parseUid(1),
        after: 0n,
        onStability: () => undefined,
        onError: ({ message }) => expect.fail(message),
        onRetry: () => seen.retryCount++,
      }),
    );
    await cluster.clock.elapse(100);
    seen.retryCount = 0;
    return { cluster, clock: cluster.clock, core, seen, stops };
  }

  for (const [what, fail] of [
    ['breaks every stream', ({ watch }: ScriptedCluster) => watch.emit('error', OUTAGE)],
    [
      'refuses every counter',
      ({ watch }: ScriptedCluster) => watch.watched.size > 0 && watch.tell({ error: errorToDetail(OUTAGE) }),
    ],
  ] as const) {
    it(`retries only a few subscriptions while the owner ${what}, and all once it answers`, async () => {
      const { cluster, clock, seen } = await start();
      for (let count = 0; count < 50; count++) {
        fail(cluster);
        await clock.elapse(100);
      }
      expect(seen.retryCount).to.be.within(COUNT + PROBES_MAX, COUNT + 50 * PROBES_MAX);
      await clock.elapse(600);
      cluster.watch.tell({ stable: 1n });
      await clock.settle();
      expect(cluster.watch.watched.size).to.equal(COUNT);
    });
  }

  it('retries only a few subscriptions at a full owner, and two more for each that it admits', async () => {
    const { cluster, clock, seen } = await start();
    const { watch } = cluster;
    for (let count = 0; count < 50; count++) {
      if (watch.watched.size > 0) watch.tell({ error: errorToDetail(FULL) });
      watch.emit('data', { events: [{ watchId: 0 }] }); // An answer about another counter.
      await clock.elapse(100);
    }
    expect(seen.retryCount).to.be.within(COUNT + PROBES_MAX, COUNT + 50 * PROBES_MAX);
    await clock.elapse(600);
    for (let count = 0; count < Math.log2(COUNT / PROBES_MAX); count++) {
      watch.tell({ stable: 1n });
      await clock.settle();
    }
    expect(watch.watched.size).to.equal(COUNT);
  });

  it('moves the subscriptions that a full owner has refused to the next owner at once', async () => {
    const { cluster, clock } = await start();
    cluster.watch.tell({ error: errorToDetail(FULL) });
    cluster.table = tableOf(2, ['b:1']);
    await clock.elapse(600);
    expect([cluster.watch.address, cluster.watch.watched.size]).to.deep.equal(['b:1', COUNT]);
  });

  it('moves all subscriptions to a successor without waiting for its answer', async () => {
    const { cluster, clock } = await start();
    cluster.watch.emit('error', OUTAGE);
    await clock.elapse(1_000);
    cluster.table = tableOf(2, ['b:1']);
    await clock.elapse(600);
    expect([cluster.watch.address, cluster.watch.watched.size]).to.deep.equal(['b:1', COUNT]);
  });

  it('retries only a few subscriptions until the first routing table arrives', async () => {
    const { cluster, clock, seen } = await start({ isDown: true });
    await clock.elapse(5_000);
    expect(seen.retryCount).to.be.within(1, 20 * PROBES_MAX);
    cluster.isDown = false;
    await clock.elapse(700);
    expect(cluster.watch.watched.size).to.equal(COUNT);
  });

  it('keeps the subscriptions that return to an owner before their removal was sent', async () => {
    const { cluster, clock } = await start();
    const { watch } = cluster;
    const write = watch.write.bind(watch);
    watch.write = (request) => !write(request);
    for (const [version, owner] of [
      [2, 'b:1'],
      [3, 'a:1'],
    ] as const) {
      cluster.watch.tell({}, tableToWire(tableOf(version, [owner])));
      await clock.elapse(10);
    }
    watch.write = write;
    watch.emit('drain');
    await clock.elapse(10);
    expect(cluster.watches.map(({ watched }) => watched.size)).to.deep.equal([COUNT, 0]);
  });

  it('reads nothing more in the turn of a large response', async () => {
    const { cluster, clock } = await start();
    cluster.watch.tell({ stable: 1n });
    expect(cluster.watch.isPaused).to.equal(true);
    await clock.settle();
    expect(cluster.watch.isPaused).to.equal(false);
  });

  it('returns to idle when the waiting subscriptions are stopped', async () => {
    const { cluster, clock, core, stops } = await start();
    cluster.watch.emit('error', OUTAGE);
    await clock.elapse(1_000);
    for (const stop of stops) stop();
    await expectIdle(core, clock);
  });
});

describe('Subscriptions during a planned move', () => {
  async function start() {
    const cluster = Object.assign(new ScriptedCluster(), { table: tableOf(1, ['a:1', 'a:1']) });
    const core = sharedCore({ ...cluster.options, onWarning: () => undefined });
    const [visited, retried] = [new Set<number>(), new Set<number>()];
    for (const uid of [1, 2, 101])
      core.subscriptions.subscribe({
        get target() {
          visited.add(uid);
          return parseUid(uid);
        },
        after: 0n,
        onStability: () => undefined,
        onError: ({ message }) => expect.fail(message),
        onRetry: () => retried.add(uid),
      });
    await cluster.clock.elapse(100);
    for (const uids of [visited, retried]) uids.clear();
    cluster.table = tableOf(2, ['a:1', 'b:1']);
    return { cluster, routing: tableToWire(cluster.table), visited, retried };
  }

  it('visits only the subscriptions of the sections that moved', async () => {
    const { cluster, routing, visited } = await start();
    cluster.watch.emit('data', { events: [], routing });
    await cluster.clock.settle();
    expect([[...visited], cluster.watches.map(({ watched }) => watched.size)]).to.deep.equal([[101], [2, 1]]);
  });

  it('follows NOT_OWNER without a retry only if the table names another owner', async () => {
    const { cluster, routing, retried } = await start();
    cluster.watch.tell({ error: errorToDetail(new SeqError('NOT_OWNER', 'moved')) }, routing);
    await cluster.clock.elapse(600);
    expect([...retried]).to.deep.equal([1, 2]);
    expect(cluster.watches.map(({ watched }) => watched.size)).to.deep.equal([2, 1]);
  });
});
