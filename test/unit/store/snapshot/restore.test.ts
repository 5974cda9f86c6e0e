import { mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { checkMembers } from '../../../../src/store/bootstrap.ts';
import { type RestoreOptions, restoreStores } from '../../../../src/store/snapshot/restore.ts';
import { Replica } from '../../../../src/store/state/replica.ts';
import { openDataDir } from '../../../../src/store/storage/data-dir.ts';
import { DiskStorage } from '../../../../src/store/storage/raft-storage.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { GENERATION } from '../../../harness/fixtures/store.ts';
import { errorOf, fail, TestFolder } from '../storage/disk.ts';
import { usedCluster } from './fixture.ts';

const CLUSTER = 'd'.repeat(32);
const WALL_MS = (GENERATION + 100) * 1000;

describe('restoreStores', () => {
  let folder: TestFolder;

  beforeEach(async () => {
    folder = await TestFolder.make();
  });

  afterEach(() => folder.remove());

  it('creates a data directory for each member, all with the same state and applied index', async () => {
    const report = await restoreStores(options());
    expect(report).to.deep.include({
      clusterId: CLUSTER,
      oldGeneration: GENERATION,
      newGeneration: GENERATION + 100,
      sectionsLifted: 70,
    });
    expect(report.dataDirs).to.deep.equal(['n1', 'n2', 'n3'].map((name) => folder.in('new', name)));
    const hashes = new Set<string>();
    for (const [at, path] of report.dataDirs.entries()) {
      const dataDir = await openDataDir(path, { clusterId: CLUSTER, nodeId: at + 1, random: new SeededRandom(9) });
      expect(await dataDir.isNew(), 'nothing is founded over it').to.equal(false);
      const opened = await DiskStorage.open(dataDir, { type: 'joining' }, fail);
      await opened.storage.close();
      const { state, hash } = new Replica(opened.state, () => undefined);
      hashes.add(hash);
      checkMembers(state, opened.confState);
      expect([opened.appliedIndex, opened.hardState]).to.deep.equal([
        43,
        { term: 8, votedFor: undefined, commitIndex: 43 },
      ]);
      expect(state.member(at + 1)?.nodeUuid, 'the cluster knows this very directory').to.equal(
        dataDir.identity.nodeUuid,
      );
      expect(state.sections[1]).to.deep.include({ owner: undefined, epoch: 2, base: 1_005_000n, maxSeq: 1_005_000n });
      expect(state.sections[69]).to.deep.include({ epoch: 1, base: 1_000_000n, maxSeq: 1_000_000n });
      expect(state.audit.at(-1)).to.deep.include({ kind: 'restore', sectionCount: 70 });
    }
    expect(hashes.size).to.equal(1);
  });

  it('rejects the old cluster id and a non-empty target folder', async () => {
    expect(await errorOf(restoreStores(options({ clusterId: 'c'.repeat(32) })))).to.match(/must have a new id/);
    mkdirSync(folder.in('new'));
    writeFileSync(folder.in('new', 'x'), '');
    expect(await errorOf(restoreStores(options()))).to.match(/is not empty \(it holds x\)/);
  });

  it('keeps an existing folder and its lost+found, and clears up after an interrupted restore', async () => {
    for (const name of ['lost+found', '.restore-1/n1']) mkdirSync(folder.in('new', name), { recursive: true });
    const { ino } = statSync(folder.in('new'));
    await restoreStores(options());
    expect(readdirSync(folder.in('new'))).to.have.members(['lost+found', 'n1', 'n2', 'n3']);
    expect(statSync(folder.in('new')).ino).to.equal(ino);
  });

  it('leaves nothing behind when it fails', async () => {
    expect(SeqError.is(await errorOf(restoreStores(options({ bump: 2n ** 63n }))), 'OUT_OF_RANGE')).to.equal(true);
    expect(readdirSync(folder.path)).to.deep.equal([]);
  });

  function options(change: Partial<RestoreOptions> = {}): RestoreOptions {
    return {
      replica: usedCluster().replica,
      at: { index: 42, term: 7 },
      clusterId: CLUSTER,
      members: [1, 2, 3].map((id) => ({ id, name: `n${id}`, peerAddress: `p${id}:1`, address: `h${id}:1` })),
      bump: 1_000_000n,
      isRehearsal: false,
      folder: folder.in('new'),
      wallMs: WALL_MS,
      random: new SeededRandom(3),
      ...change,
    };
  }
});
