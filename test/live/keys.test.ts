import { renameSync } from 'node:fs';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { violation } from '../harness/violation.ts';

const KEY_COUNT = 100_000;
const BATCH_SIZE = 500;
const CALLER_COUNT = 4;
/** This timeout outlasts a takeover on a busy machine, so the test can require that no call fails. */
const CALL_TIMEOUT_MS = 30_000;
const GEOMETRY = { firstUid: 0, lastUid: 599, uidsPerSection: 100 };

/** `onesRange` bounds how many keys get the number 1: one for each slot in use, unless a retry skipped it. */
const ROWS = [
  { name: 'the default slots', config: {}, onesRange: [90_000, KEY_COUNT] },
  { name: '1,000 slots, so that all are shared', config: { keySlots: 1_000 }, onesRange: [0, 1_000] },
] as const;

for (const { name, config, onesRange } of ROWS) {
  describe(`100,000 random keys on a real cluster with ${name}`, function () {
    this.timeout(120_000);
    this.bail(true);
    const clusters: TestCluster[] = [];
    let keys: string[];
    /** The last number of each key. The calls for a key never overlap, so each number must exceed it. */
    const lastSeqs = new Map<string, bigint>();
    let cluster: TestCluster;

    before(async () => {
      keys = randomKeys(new SeededRandom(1));
      cluster = await TestCluster.start({ stores: 1, storeConfig: { geometry: GEOMETRY, ...config } });
      clusters.push(cluster);
    });

    afterEach(function () {
      if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
    });

    after(async () => {
      for (const each of clusters) await each.dispose();
    });

    it('begin at 1 at most once for each slot', async () => {
      await takeForAll();
      expect([...lastSeqs.values()].filter((seq) => seq === 1n).length).to.be.within(onesRange[0], onesRange[1]);
    });

    it('keep increasing through a drain, which hands their counters to the successors', async () => {
      await takeDuring(async () => expect(await cluster.stop('alloc-1')).to.equal(0));
      const logged = (event: string): boolean => cluster.allocNames.some((alloc) => cluster.logHas(alloc, event));
      expect([logged('sectionsSealed'), logged('handoffFellBack')]).to.deep.equal([true, false]);
    });

    it('keep increasing through kill -9', async () => {
      await takeDuring(() => cluster.kill('alloc-2'));
    });

    it('keep their current values across a graceful restart of the last AllocSvr', async () => {
      const before = await sampleCurrent();
      expect(await cluster.stop('alloc-3')).to.equal(0);
      await cluster.start('alloc-3');
      expect(await sampleCurrent()).to.deep.equal(before);
    });

    it('keep increasing through a restore from a snapshot older than their last numbers', async () => {
      const snapshot = cluster.path('keys.snap');
      await seqctl('snapshot', 'save', snapshot, '--endpoints', cluster.storeEndpoints);
      await takeBeyondWindows();
      await takeForAll();
      await cluster.killAll();
      // The new config omits the key slots, because the restore takes them from the snapshot.
      cluster = await TestCluster.prepare({ stores: 1, allocs: 1, storeConfig: { geometry: GEOMETRY } });
      clusters.push(cluster);
      const target = [
        '--config',
        cluster.configOf('store-1'),
        '--data-dir',
        cluster.path('restored'),
        '--confirm',
        cluster.clusterId,
      ];
      await seqctl('snapshot', 'restore', snapshot, ...target, '--bump', 'auto');
      renameSync(cluster.path('restored/store-1'), cluster.dataDirOf('store-1'));
      await cluster.startAll();
      await takeForAll();
    });

    /** Starts the fault under load, and takes a number for every key after it. */
    async function takeDuring(fault: () => Promise<unknown>): Promise<void> {
      let faulting: Promise<unknown> | undefined;
      await takeForAll(() => {
        faulting ??= fault();
      });
      await faulting;
      await takeForAll();
    }

    /**
     * Takes a number for every key. It uses a new client, because an old client's floors could hide a counter that went
     * backwards.
     */
    async function takeForAll(onBatch?: () => void): Promise<void> {
      await using client = await connect();
      let from = 0;
      const call = async (isBatched: boolean): Promise<void> => {
        while (from < keys.length) {
          const batch = keys.slice(from, from + BATCH_SIZE);
          from += BATCH_SIZE;
          const seqs = await (isBatched
            ? client.nextManyKeys(batch)
            : Promise.all(batch.map((key) => client.key(key).next())));
          for (const [at, key] of batch.entries()) record(key, seqs[at]!);
          onBatch?.();
        }
      };
      await Promise.all(Array.from({ length: CALLER_COUNT }, (_, caller) => call(caller > 0)));
    }

    async function takeBeyondWindows(): Promise<void> {
      await using client = await connect();
      for (const key of keys.slice(0, 10)) record(key, (await client.key(key).nextRange(100_000)).last);
    }

    async function sampleCurrent(): Promise<bigint[]> {
      await using client = await connect();
      return await Promise.all(keys.slice(0, 1_000).map(async (key) => (await client.key(key).current()).seq));
    }

    function record(key: string, seq: bigint | Error): void {
      if (typeof seq !== 'bigint') throw seq;
      if (seq <= (lastSeqs.get(key) ?? 0n))
        expect.fail(violation(`key ${JSON.stringify(key)} got ${seq} after ${lastSeqs.get(key)}`));
      lastSeqs.set(key, seq);
    }

    function connect(): Promise<SeqClient> {
      return SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: CALL_TIMEOUT_MS });
    }

    async function seqctl(...args: readonly string[]): Promise<void> {
      const { code, stderr } = await cluster.run(...args);
      expect(code, stderr).to.equal(0);
    }
  });
}

/**
 * Returns varied keys: UUIDs, Snowflake ids, arbitrary code points, one text in all four Unicode normal forms, keys
 * that are prefixes of each other, and keys of 512 bytes.
 */
function randomKeys(random: SeededRandom): string[] {
  const codePoint = (): number =>
    random.pick([random.below(0x80), random.below(0x800), random.below(0xd800), 0xe000 + random.below(0x10_2000)]);
  const kinds: ((id: string) => string[])[] = [
    (id) => [id.replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')],
    () => [String(random.bits64())],
    () => [String.fromCodePoint(...Array.from({ length: 1 + random.below(12) }, codePoint))],
    (id) => ['NFC', 'NFD', 'NFKC', 'NFKD'].map((form) => `\u1e9b\u0323한/${id}`.normalize(form)),
    (id) => [id.slice(0, 1 + random.below(31)), id, `${id}\0`, `\ufeff${id}`],
    (id) => [random.pick(['x'.repeat(480), '😀'.repeat(120)]) + id],
  ];
  const keys = new Set<string>();
  while (keys.size < KEY_COUNT) for (const key of random.pick(kinds)(random.id128())) keys.add(key);
  return [...keys].slice(0, KEY_COUNT);
}
