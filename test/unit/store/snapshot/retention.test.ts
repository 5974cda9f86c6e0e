import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { optional } from '../../../../src/base/errors.ts';
import {
  backupName,
  backupsIn,
  verifyBackup,
  newestGood,
  nextBackupPath,
  historyOf,
  otherHistoryWarnings,
  prune,
  readBackups,
} from '../../../../src/store/snapshot/retention.ts';
import { CLUSTER_ID, GENERATION, INIT, TestReplica } from '../../../harness/fixtures/store.ts';
import { TestFolder } from '../storage/disk.ts';
import { TAKEN_AT_MS, usedCluster, writeSnapshot } from './fixture.ts';

const HOUR_MS = 3_600_000;

describe('a folder of backups', () => {
  let folder: TestFolder;

  beforeEach(async () => {
    folder = await TestFolder.make();
  });

  afterEach(() => folder.remove());

  it('backupName returns names that sort chronologically', () => {
    const names = [0, 1, 999, 1_000, 10 * HOUR_MS, 400 * 24 * HOUR_MS].map((laterMs) =>
      backupName(TAKEN_AT_MS + laterMs),
    );
    expect([...names].sort()).to.deep.equal(names);
    expect(names[0]).to.equal('20251009T085320000Z.snap');
  });

  it('backupsIn lists backups newest first, and ignores other files', async () => {
    const paths = await backupsAt(0, 2, 1);
    for (const name of ['notes.txt', `.20251009T085320000Z.snap.${'a'.repeat(32)}.partial`, 'mine.snap'])
      writeFileSync(folder.in(name), '');
    expect(await backupsIn(folder.path)).to.deep.equal([paths[1], paths[2], paths[0]]);
  });

  it('prune keeps the newest valid backups, and removes only older files', async () => {
    const paths = await backupsAt(0, 1, 2, 3);
    spoil(paths[2]!);
    expect(await keepNewest(2)).to.deep.equal([paths[0]]);
    expect(readdirSync(folder.path).length, 'the bad one between stays').to.equal(3);
  });

  it('prune removes only .partial files that are older than the retained backups', async () => {
    const paths = await backupsAt(0, 1, 2);
    const partials = [0, 1, 3].map((hour) =>
      folder.in(`.${backupName(TAKEN_AT_MS + hour * HOUR_MS)}.${'a'.repeat(32)}.partial`),
    );
    for (const path of partials) writeFileSync(path, 'x');
    expect(await keepNewest(4), 'fewer than that are there').to.deep.equal([]);
    expect(partials.map((path) => existsSync(path))).to.deep.equal([true, true, true]);
    expect(await keepNewest(2)).to.deep.equal([paths[0]]);
    expect(partials.map((path) => existsSync(path))).to.deep.equal([false, true, true]);
  });

  it('prune keeps the last valid backup even if all newer ones are corrupt', async () => {
    const paths = await backupsAt(0, 1, 2, 3);
    for (const path of paths.slice(1)) spoil(path);
    expect(await keepNewest(1)).to.deep.equal([]);
    expect((await newestGood(folder.path))?.path).to.equal(paths[0]);
    spoil(paths[0]!);
    expect(await keepNewest(1)).to.deep.equal([]);
    expect(await newestGood(folder.path)).to.equal(undefined);
    expect(await verifyBackup(paths[0]!)).to.deep.include({ state: 'bad' });
  });

  it('prune keeps the latest backup even if earlier ones have timestamps in the future', async () => {
    const ahead = await backupsAt(9_000, 9_001);
    const made: string[] = [];
    for (let hour = 0; hour < 3; hour += 1) {
      const path = await nextBackupPath(folder.path, TAKEN_AT_MS + hour * HOUR_MS);
      await writeSnapshot(path, usedCluster());
      made.push(path);
      await keepNewest(2);
      expect((await newestGood(folder.path))?.path).to.equal(path);
    }
    expect(await backupsIn(folder.path), 'and those of the wrong time go as they grow old').to.deep.equal([
      made[2],
      made[1],
    ]);
    expect(made[0]).to.equal(ahead[1]?.replace('000Z.snap', '001Z.snap'));
  });

  it('nextBackupPath uses the current time if it is later than the newest backup', async () => {
    const nowMs = TAKEN_AT_MS + HOUR_MS;
    expect(await nextBackupPath(folder.path, nowMs)).to.equal(folder.in(backupName(nowMs)));
    await backupsAt(0);
    writeFileSync(folder.in('99999999T999999999Z.snap'), 'no such date');
    expect(await nextBackupPath(folder.path, nowMs)).to.equal(folder.in(backupName(nowMs)));
  });

  const [OTHER_ID, FOUNDING, OTHER_FOUNDING] = ['d', '1', '2'].map((digit) => digit.repeat(32)) as [
    string,
    string,
    string,
  ];
  const own = { clusterId: CLUSTER_ID, foundingId: FOUNDING };
  const later = { generation: GENERATION + 60 };
  const restored = { ...own, ...later, clusterId: OTHER_ID, lineage: [CLUSTER_ID] };
  const rows: readonly (readonly [what: string, earlier: Origin, current: Origin, isRemoved: boolean])[] = [
    ['another cluster', own, { clusterId: OTHER_ID, foundingId: OTHER_FOUNDING }, false],
    ['an earlier founding of the same id', own, { ...own, ...later, foundingId: OTHER_FOUNDING }, false],
    ['an earlier founding that had no founding id', { clusterId: CLUSTER_ID }, { ...own, ...later }, false],
    ['the cluster that is being rehearsed', own, { ...restored, lineage: [] }, false],
    ['a cluster that was restored from this one', restored, own, false],
    ['another restore of the same snapshot', restored, { ...restored, clusterId: 'e'.repeat(32) }, false],
    ['the cluster before a restore', own, restored, true],
    ['the cluster before a forced recovery', own, { ...own, ...later }, true],
    ['the same cluster, saved without its founding id', { clusterId: CLUSTER_ID }, own, true],
  ];
  for (const [what, earlier, current, isRemoved] of rows)
    it(`prune ${isRemoved ? 'removes' : 'keeps and warns of'} the backups of ${what}`, async () => {
      const paths: string[] = [];
      for (const [hour, origin] of [earlier, current, earlier, current].entries())
        paths.push(await backupOf(origin, hour));
      const [backups, history] = [await readBackups(folder.path), historyOf(clusterOf(current).state)];
      expect(await prune(backups, { keep: 1, current: history })).to.deep.equal(
        isRemoved ? [paths[2], paths[1], paths[0]] : [paths[1]],
      );
      expect(otherHistoryWarnings(backups, history)).to.have.length(isRemoved ? 0 : 1);
    });

  it("prune removes an old corrupt backup only if its header is not another cluster's", async () => {
    const paths = [await backupOf({ clusterId: OTHER_ID }, 0), ...(await backupsAt(1, 2))];
    for (const path of paths.slice(0, 2)) spoil(path);
    expect(await keepNewest(1)).to.deep.equal([paths[1]]);
  });

  async function keepNewest(keep: number): Promise<readonly string[]> {
    return prune(await readBackups(folder.path), { keep, current: historyOf(usedCluster().state) });
  }

  async function backupOf(origin: Origin, hour: number): Promise<string> {
    const path = folder.in(backupName(TAKEN_AT_MS + hour * HOUR_MS));
    await writeSnapshot(path, clusterOf(origin), { clusterId: origin.clusterId });
    return path;
  }

  async function backupsAt(...hours: readonly number[]): Promise<string[]> {
    const paths: string[] = [];
    for (const hour of hours) {
      const path = folder.in(backupName(TAKEN_AT_MS + hour * HOUR_MS));
      await writeSnapshot(path, usedCluster());
      paths.push(path);
    }
    return paths;
  }
});

interface Origin {
  readonly clusterId: string;
  readonly foundingId?: string;
  readonly generation?: number;
  readonly lineage?: readonly string[];
}

function clusterOf({ lineage = [], foundingId, ...init }: Origin): TestReplica {
  const store = new TestReplica();
  store.run({ ...INIT, ...init });
  store.replica.amend({ index: 2, term: 1 }, (state) => {
    state.setCluster({ ...state.cluster!, ...optional('foundingId', foundingId) });
    state.setLineage(lineage, { isRehearsal: false });
  });
  return store;
}

function spoil(path: string): void {
  writeFileSync(path, readFileSync(path).subarray(0, -1));
}
