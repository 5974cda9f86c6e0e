import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { sealedFrom, SectionCounters } from '../../../../src/alloc/counters/counters.ts';
import { CountersFile } from '../../../../src/alloc/handoff/counters-file.ts';
import type { AllocId, Epoch, SectionId, Seq, Slot } from '../../../../src/model/ids.ts';
import { onEachSync } from '../../../harness/sync-record.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const CLUSTER = 'c'.repeat(32);
const UID_COUNT = 2500;
const WHOSE = { clusterId: CLUSTER, uidCountOf: () => UID_COUNT };

/** What a sealed section with these counters leaves behind. */
function sealed(section: number, taken: readonly (readonly [slot: number, count: number])[]) {
  const counters = new SectionCounters({ uidCount: UID_COUNT, base: 100n as Seq, maxSeq: 10_000n as Seq });
  for (const [slot, count] of taken) counters.next(slot as Slot, count);
  return sealedFrom(section as SectionId, 3 as Epoch, counters);
}

describe('CountersFile', () => {
  let dir: string;
  let folder: string;
  let path: string;
  let file: CountersFile;
  const all = [
    sealed(4, [
      [0, 5],
      [1024, 7],
    ]),
    sealed(9, [[2499, 300]]),
  ];
  const refusal = async (whose = WHOSE): Promise<string> => {
    const found = await file.load(whose);
    return 'refused' in found ? found.refused : expect.fail('it was not refused');
  };
  const load = async () => {
    const found = await file.load(WHOSE);
    return 'refused' in found ? expect.fail(found.refused) : found;
  };

  beforeEach(() => {
    dir = temporaryFolder();
    folder = join(dir, 'new', 'folder');
    path = join(folder, 'counters');
    file = new CountersFile(folder, 'a' as AllocId);
  });

  it('round-trips the reader holds of each section', async () => {
    const tracked = [
      { slot: 0 as Slot, stable: undefined, waitMs: 3, id: undefined },
      { slot: 0 as Slot, stable: 0n, waitMs: 4, id: 'key\xffid' },
    ];
    const recent = { anyMs: 6, ranges: [{ slot: 0 as Slot, first: 1n, last: 1n, leftMs: 7 }] };
    const holds = { grantMs: 1, anyPlainMs: 2, tracked, recent, plain: [{ waitMs: 5, slots: [1024 as Slot] }] };
    await file.save([{ ...all[0]!, holds }, all[1]!], CLUSTER);
    expect((await load()).map((section) => section.holds)).to.deep.equal([holds, undefined]);
  });

  it('loads every section of a file that was written in several pieces', async () => {
    const taken = Array.from({ length: UID_COUNT }, (_, slot) => [slot, slot + 1] as const);
    const many = Array.from({ length: 20 }, (_, section) => sealed(section, taken));
    expect(await file.save(many, CLUSTER)).to.be.above(64 * 1024);
    expect((await load()).map(({ section, digest }) => [section, digest])).to.deep.equal(
      many.map(({ section, digest }) => [section, digest]),
    );
  });

  it('round-trips sealed counters and their digests', async () => {
    expect(await load()).to.deep.equal([]);
    expect(await file.save(all, CLUSTER)).to.equal(readFileSync(path).length);
    const found = await load();
    expect(
      found.map(({ section, epoch, trueMax, defaultSeq, digest }) => [section, epoch, trueMax, defaultSeq, digest]),
    ).to.deep.equal(
      all.map(({ section, epoch, trueMax, defaultSeq, digest }) => [section, epoch, trueMax, defaultSeq, digest]),
    );
    for (const installed of found) {
      const counters = new SectionCounters({
        uidCount: UID_COUNT,
        base: installed.trueMax,
        maxSeq: 10_000n as Seq,
        installed,
      });
      expect(counters.digest()).to.equal(installed.digest);
    }
  });

  it('round-trips a key section without needing the key slots', async () => {
    const options = { uidCount: 50_000, base: 7n as Seq, maxSeq: 100n as Seq, isKeySection: true };
    const keys = new SectionCounters(options);
    keys.next(49_999 as Slot, 3);
    await file.save([...all, sealedFrom(10 as SectionId, 3 as Epoch, keys)], CLUSTER);
    const found = await load();
    expect(found.map(({ isKeySection }) => isKeySection)).to.deep.equal([false, false, true]);
    expect(
      new SectionCounters({ ...options, base: keys.trueMax, installed: found[2] }).next(49_999 as Slot, 1),
    ).to.equal(11n);
  });

  // Checks rule 16a.
  it('syncs the file, renames it, then syncs the directory, so a power cut leaves a whole file', async () => {
    await file.save(all, CLUSTER);
    const syncs: (readonly string[])[] = [];
    await onEachSync(
      () => syncs.push(readdirSync(folder)),
      () => file.save(all.slice(1), CLUSTER),
    );
    expect(syncs).to.deep.equal([['counters', 'counters.new'], ['counters']]);
  });

  it('replaces the whole file on save() without leftovers, and has an idempotent remove()', async () => {
    await file.save(all, CLUSTER);
    await file.save(all.slice(1), CLUSTER);
    expect(await load()).to.have.length(1);
    expect(readdirSync(folder)).to.deep.equal(['counters']);
    const next = new CountersFile(folder, 'a' as AllocId);
    expect([await next.remove(), await next.remove()]).to.deep.equal([undefined, undefined]);
    expect(readdirSync(folder)).to.deep.equal([]);
  });

  it('keeps a newly saved file despite a concurrent or late remove() of the old one', async () => {
    await new CountersFile(folder, 'a' as AllocId).save(all, CLUSTER);
    void file.remove();
    await file.save(all, CLUSTER);
    await file.remove();
    expect(await load()).to.have.length(2);
  });

  // Checks rule 16a.
  it('rejects a file with any changed or missing byte', async () => {
    await file.save(all, CLUSTER);
    const bytes = readFileSync(path);
    for (let at = 0; at < bytes.length; at += 37) {
      const damaged = Buffer.from(bytes);
      damaged[at]! ^= 1 << (at % 8);
      writeFileSync(path, damaged);
      expect(await refusal(), `byte ${at}`).to.include('damaged');
      writeFileSync(path, bytes.subarray(0, at));
      expect(await refusal(), `cut at ${at}`).to.include('damaged');
    }
    writeFileSync(path, Buffer.concat([bytes, Buffer.from('x')]));
    expect(await refusal()).to.include('damaged');
  });

  it('calls only the file of another cluster harmless, which a restore leaves behind', async () => {
    await new CountersFile(folder, 'b' as AllocId).save(all, CLUSTER);
    expect(await file.load(WHOSE)).to.include({ isHarmless: false });
    await file.save(all, CLUSTER);
    expect(await file.load({ ...WHOSE, clusterId: 'd'.repeat(32) })).to.include({ isHarmless: true });
  });

  it('rejects an unreadable file, or one of another AllocSvr, cluster or section size', async () => {
    await new CountersFile(folder, 'b' as AllocId).save(all, CLUSTER);
    expect(await refusal()).to.include('does not belong to AllocSvr a');
    await file.save(all, CLUSTER);
    expect(await refusal({ ...WHOSE, clusterId: 'd'.repeat(32) })).to.include('dddd');
    expect(await refusal({ ...WHOSE, uidCountOf: () => 100 }), 'sections of another size').to.include('invalid record');
    rmSync(path);
    file = new CountersFile(join(folder, 'invalid\0name'), 'a' as AllocId);
    expect(await refusal()).to.include('cannot be read');
  });
});
