import { link, mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { expect } from 'chai';
import { ClassicLevel } from 'classic-level';
import { type ErrorCode, SeqError } from '../../../../src/base/errors.ts';
import { EMPTY_CONF_STATE } from '../../../../src/raft/types.ts';
import { type DataDir, wasUsed, openDataDir } from '../../../../src/store/storage/data-dir.ts';
import { CorruptionError } from '../../../../src/store/storage/errors.ts';
import { DiskStorage } from '../../../../src/store/storage/raft-storage.ts';
import { entriesOf } from '../../../harness/fixtures/raft-storage.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { BEGIN, contentOf, copyTo, dataFilesIn, NODE, NOTHING, openAt, put, rewrite, TestFolder } from './disk.ts';

describe('data directory', function () {
  this.timeout(10_000);

  let folder: TestFolder;
  let path: string;

  beforeEach(async () => {
    folder = await TestFolder.make();
    path = folder.in('deep', 'data');
  });

  afterEach(() => folder.remove());

  it('is created with a unique nodeUuid if it does not exist', async () => {
    const made = await openDataDir(path, { ...NODE, random: new SeededRandom(5) });
    expect([await made.isNew(), made.identity.clusterId, made.identity.nodeId]).to.deep.equal([
      true,
      NODE.clusterId,
      1,
    ]);
    expect(made.identity.nodeUuid).to.match(/^[0-9a-f]{32}$/);
    expect(await readdir(path)).to.deep.equal(['identity.json']);
    const other = await openDataDir(folder.in('other'), { ...NODE, random: new SeededRandom(6) });
    expect(other.identity.nodeUuid).to.not.equal(made.identity.nodeUuid);
  });

  it('keeps its identity when reopened, and isNew() is true until ready()', async () => {
    const first = await openDataDir(path, NODE);
    const second = await openDataDir(path, NODE);
    expect([await second.isNew(), second.identity]).to.deep.equal([true, first.identity]);
    await second.ready();
    const third = await openDataDir(path, NODE);
    expect([await third.isNew(), third.identity]).to.deep.equal([false, first.identity]);
  });

  it('refuses another clusterId or nodeId with INVALID_ARGUMENT', async () => {
    await openDataDir(path, NODE);
    await expectError(
      openDataDir(path, { ...NODE, clusterId: 'd'.repeat(32) }),
      'INVALID_ARGUMENT',
      `belongs to cluster ${'c'.repeat(32)}`,
    );
    await expectError(
      openDataDir(path, { ...NODE, nodeId: 2 }),
      'INVALID_ARGUMENT',
      'belongs to node 1, this is node 2',
    );
  });

  it('gets and keeps a random node id in [65,536, 2^31-1] if nodeId is undefined', async () => {
    const joining = { clusterId: NODE.clusterId, nodeId: undefined };
    const ids = new Set<number>();
    for (let seed = 1; seed <= 30; seed += 1) {
      const place = folder.in(`joiner-${seed}`);
      const made = await openDataDir(place, { ...joining, random: new SeededRandom(seed) });
      expect(made.identity.nodeId).to.be.within(65_536, 2 ** 31 - 1);
      expect((await openDataDir(place, { ...joining, random: new SeededRandom(seed + 1) })).identity).to.deep.equal(
        made.identity,
      );
      ids.add(made.identity.nodeId);
    }
    expect(ids.size).to.equal(30);
    const lowest = await openDataDir(folder.in('lowest'), {
      ...joining,
      random: { below: () => 0, id128: () => 'a'.repeat(32) },
    });
    const highest = await openDataDir(folder.in('highest'), {
      ...joining,
      random: { below: (below) => below - 1, id128: () => 'b'.repeat(32) },
    });
    expect([lowest.identity.nodeId, highest.identity.nodeId]).to.deep.equal([65_536, 2 ** 31 - 1]);
  });

  it('keeps the identity of a founding member when reopened without a nodeId', async () => {
    const made = await openDataDir(path, NODE);
    expect((await openDataDir(path, { ...NODE, nodeId: undefined })).identity).to.deep.equal(made.identity);
  });

  it('can be created next to a folder from setAside, but not next to a similarly named one', async () => {
    await mkdir(`${path}/damaged-1750000000-0123abcd`, { recursive: true });
    expect(await (await openDataDir(path, NODE)).isNew()).to.equal(true);
    await mkdir(folder.in('other', 'damaged-by-me'), { recursive: true });
    await expectError(openDataDir(folder.in('other'), NODE), 'INVALID_ARGUMENT', 'holds damaged-by-me');
  });

  it('can be created in a folder that contains only lost+found', async () => {
    await mkdir(`${path}/lost+found`, { recursive: true });
    expect(await (await openDataDir(path, NODE)).isNew()).to.equal(true);
    await mkdir(folder.in('other', 'lost'), { recursive: true });
    await expectError(openDataDir(folder.in('other'), NODE), 'INVALID_ARGUMENT', 'holds lost');
  });

  it('wasUsed is true if it has an identity or a folder from setAside', async () => {
    expect(await wasUsed(path)).to.equal(false);
    await mkdir(`${path}/lost+found`, { recursive: true });
    expect(await wasUsed(path)).to.equal(false);
    await openDataDir(path, NODE);
    expect(await wasUsed(path)).to.equal(true);
    await mkdir(folder.in('aside', 'damaged-1750000000-0123abcd'), { recursive: true });
    expect(await wasUsed(folder.in('aside'))).to.equal(true);
  });

  it('refuses a folder with unrelated files, and leaves them unchanged', async () => {
    await mkdir(path, { recursive: true });
    await writeFile(folder.in('deep', 'data', 'holiday.jpg'), 'x');
    await expectError(openDataDir(path, NODE), 'INVALID_ARGUMENT', 'holds holiday.jpg');
    expect(await readdir(path)).to.deep.equal(['holiday.jpg']);
  });

  it('refuses a database whose identity.json is missing', async () => {
    await (await openAt(path)).storage.close();
    await rm(folder.in('deep', 'data', 'identity.json'));
    await expectError(openDataDir(path, NODE), 'INVALID_ARGUMENT', 'has no identity.json');
  });

  it('is recreated if its creation was interrupted before ready()', async () => {
    for (const left of ['identity', 'database', 'marker'] as const) {
      await rm(path, { recursive: true, force: true });
      const { databasePath, markerPath } = await openDataDir(path, NODE);
      if (left !== 'identity') {
        await mkdir(databasePath);
        await writeFile(`${databasePath}/CURRENT`, 'MANIFEST-0000');
      }
      if (left === 'marker') await writeFile(markerPath, 'half a mark');
      const opened = await openAt(path);
      expect(contentOf(opened), left).to.deep.equal({
        log: [],
        vote: '0 none',
        appliedIndex: 0,
        members: '',
        state: [],
      });
      await opened.storage.write({
        ...NOTHING,
        entries: entriesOf([1]),
        applied: { index: 1, confState: EMPTY_CONF_STATE, writes: [put('a', '1')] },
      });
      await opened.storage.close();
      const again = await openAt(path);
      expect(contentOf(again).state, 'and stays from then on').to.deep.equal(['a=1']);
      await again.storage.close();
    }
  });

  it('keeps the data that another process wrote between openDataDir and DiskStorage.open', async () => {
    for (const left of ['nothing', 'database'] as const) {
      await rm(path, { recursive: true, force: true });
      await openDataDir(path, NODE);
      if (left === 'database') await writeFile(`${await madeIn(path, 'db')}/CURRENT`, 'MANIFEST-0000');
      const paused = await openDataDir(path, NODE);
      await startVoteAndEnd(path);
      const opened = await DiskStorage.open(paused, BEGIN, fail);
      expect(contentOf(opened), left).to.deep.equal(WRITTEN);
      await opened.storage.close();
    }
  });

  it('keeps the data that another process wrote just after the first isNew() check', async () => {
    await openDataDir(path, NODE);
    const paused = await openDataDir(path, NODE);
    const opened = await DiskStorage.open(
      pausedAt(paused, { ask: 1, when: 'after' }, () => startVoteAndEnd(path)),
      BEGIN,
      fail,
    );
    expect(contentOf(opened)).to.deep.equal(WRITTEN);
    await opened.storage.close();
  });

  it('fails with CorruptionError and keeps its files if it became ready and was then corrupted', async () => {
    await openDataDir(path, NODE);
    const paused = await openDataDir(path, NODE);
    await startVoteAndEnd(path);
    const names = await readdir(`${path}/db`);
    await writeFile(`${path}/db/CURRENT`, 'MANIFEST-0000');
    expect(await errorOf(DiskStorage.open(paused, BEGIN, fail))).to.be.instanceOf(CorruptionError);
    expect(await readdir(`${path}/db`)).to.include.members(
      names.filter((name) => /^MANIFEST|\.log$|\.ldb$/.test(name)),
    );
  });

  it('keeps the data if another process replaced a broken leftover database first', async () => {
    await openDataDir(path, NODE);
    await writeFile(`${await madeIn(path, 'db')}/CURRENT`, 'MANIFEST-0000');
    const paused = await openDataDir(path, NODE);
    // The other one comes when this one has found the leftover broken, and before it clears it away.
    const opened = await DiskStorage.open(
      pausedAt(paused, { ask: 2, when: 'before' }, () => startVoteAndEnd(path)),
      BEGIN,
      fail,
    );
    expect(contentOf(opened)).to.deep.equal(WRITTEN);
    await opened.storage.close();
  });

  it('fails with CorruptionError if another process used it just before a leftover was cleared', async () => {
    await openDataDir(path, NODE);
    await writeFile(`${await madeIn(path, 'db')}/CURRENT`, 'MANIFEST-0000');
    const paused = pausedAt(await openDataDir(path, NODE), { ask: 2, when: 'after' }, () => startVoteAndEnd(path));
    expect(await errorOf(DiskStorage.open(paused, BEGIN, fail))).to.be.instanceOf(CorruptionError);
    expect(await errorOf(openAt(path)), 'and so it stays').to.be.instanceOf(CorruptionError);
  });

  it('is recreated over an unfinished database with any file empty, zeroed or missing', async () => {
    const { databasePath } = await openDataDir(path, NODE);
    const left = new ClassicLevel(databasePath);
    await left.put('log/0000000000000001', 'of nobody');
    await left.close();
    const good = folder.in('good');
    await copyTo(path, good);
    for (const file of (await dataFilesIn(good)).filter((name) => !name.endsWith('identity.json'))) {
      for (const damage of [(bytes: Buffer) => bytes.subarray(0, 0), (bytes: Buffer) => bytes.fill(0), undefined]) {
        await copyTo(good, path);
        if (damage === undefined) await rm(file.replace(good, path));
        else await rewrite(file.replace(good, path), damage);
        const opened = await openAt(path);
        expect(contentOf(opened), file).to.deep.equal({
          log: [],
          vote: '0 none',
          appliedIndex: 0,
          members: '',
          state: [],
        });
        await opened.storage.close();
      }
    }
  });

  it('is recreated empty over an unfinished but readable database', async () => {
    const { databasePath } = await openDataDir(path, NODE);
    const left = new ClassicLevel(databasePath);
    await left.put('state/a', 'of nobody');
    await left.close();
    const opened = await openAt(path);
    expect(contentOf(opened).state).to.deep.equal([]);
    await opened.storage.close();
    await (await openAt(path)).storage.close();
  });

  it('is refused if it was deleted or recreated between openDataDir and DiskStorage.open', async () => {
    const paused = await openDataDir(path, NODE);
    await rm(path, { recursive: true });
    await expectError(DiskStorage.open(paused, BEGIN, fail), undefined, 'identity.json');
    const other = await openDataDir(path, { ...NODE, random: new SeededRandom(9) });
    await expectError(DiskStorage.open(paused, BEGIN, fail), 'INVALID_ARGUMENT', `is of ${other.identity.nodeUuid}`);
  });

  it('replaces identity.json atomically, even if temporary hard links to it remain', async () => {
    const dataDir = await openDataDir(path, NODE);
    const { identity } = dataDir;
    const file = `${path}/identity.json`;
    for (const beside of [`${file}.${identity.nodeUuid}`, `${file}.${identity.nodeUuid}.creating`])
      await link(file, beside);
    const before = await stat(file);
    await dataDir.ready();
    expect((await stat(file)).ino, 'overwritten in place').to.not.equal(before.ino);
    expect((await openDataDir(path, NODE)).identity).to.deep.equal(identity);
  });

  it('ignores a leftover temporary identity file', async () => {
    await mkdir(path, { recursive: true });
    await writeFile(folder.in('deep', 'data', 'identity.json.0123'), '{"half":');
    expect(await (await openDataDir(path, NODE)).isNew()).to.equal(true);
  });

  it('gets a single identity if 20 callers create it concurrently', async () => {
    const outcomes = await Promise.allSettled(Array.from({ length: 20 }, () => openDataDir(path, NODE)));
    const uuids = outcomes.flatMap((outcome) =>
      outcome.status === 'fulfilled' ? [outcome.value.identity.nodeUuid] : [],
    );
    expect(new Set(uuids).size).to.equal(1);
    expect((await openDataDir(path, NODE)).identity.nodeUuid).to.equal(uuids[0]);
  });

  it('opens for one of two concurrent creators, and rejects the other with INVALID_ARGUMENT', async () => {
    for (let turn = 0; turn < 20; turn += 1) {
      const place = folder.in(`both-${turn}`);
      const outcomes = await Promise.allSettled([openAt(place), openAt(place)]);
      const opened = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []));
      expect(opened.length).to.equal(1);
      for (const outcome of outcomes)
        if (outcome.status === 'rejected')
          expect(SeqError.is(outcome.reason, 'INVALID_ARGUMENT'), String(outcome.reason)).to.equal(true);
      await opened[0]!.storage.write({ ...NOTHING, entries: entriesOf([1, 1]) });
      await opened[0]!.storage.close();
      const again = await openAt(place);
      expect(again.storage.lastIndex).to.equal(2);
      await again.storage.close();
    }
  });

  it('is refused, and not marked as damaged, when a newer program wrote its identity', async () => {
    await openDataDir(path, NODE);
    const file = `${path}/identity.json`;
    await writeFile(file, (await readFile(file, 'utf8')).replace('"format": 1', '"format": 2'));
    await expectError(
      openDataDir(path, NODE),
      'INVALID_ARGUMENT',
      'has format 2, this program reads 1: start the newer one',
    );
  });

  for (const [name, damage] of [
    ['truncated', (text: string) => text.slice(0, 20)],
    ['empty', () => ''],
    ['of format 0', (text: string) => text.replace('"format": 1', '"format": 0')],
    ['without a valid nodeUuid', (text: string) => text.replace(/"nodeUuid": "./, '"nodeUuid": "X')],
    ['in an unknown state', (text: string) => text.replace('creating', 'created')],
    ['not an object', () => 'null'],
  ] as const) {
    it(`fails with CorruptionError if identity.json is ${name}`, async () => {
      await openDataDir(path, NODE);
      const file = `${path}/identity.json`;
      await writeFile(file, damage(await readFile(file, 'utf8')));
      const error = await errorOf(openDataDir(path, NODE));
      expect(error).to.be.instanceOf(CorruptionError);
      expect((error as Error).message).to.contain('identity.json');
    });
  }
});

/** What `startVoteAndEnd` leaves. */
const WRITTEN = { log: ['1@5 1@5'], vote: '5 2', appliedIndex: 1, members: '', state: ['a=1'] };

/** A whole life of a node, from its start to its end. */
async function startVoteAndEnd(path: string): Promise<void> {
  const { storage } = await openAt(path);
  const hardState = { term: 5, votedFor: 2, commitIndex: 1 };
  await storage.write({
    ...NOTHING,
    entries: entriesOf([5]),
    hardState,
    applied: { index: 1, confState: EMPTY_CONF_STATE, writes: [put('a', '1')] },
  });
  await storage.close();
}

/** A start that is paused, while `act` runs, before or after the `ask`-th time it asks whether it makes or opens. */
function pausedAt(
  dataDir: DataDir,
  { ask, when }: { ask: number; when: 'before' | 'after' },
  act: () => Promise<void>,
): DataDir {
  let asked = 0;
  const isNew = async (): Promise<boolean> => {
    asked += 1;
    const isPause = asked === ask;
    if (isPause && when === 'before') await act();
    const answer = await dataDir.isNew();
    if (isPause && when === 'after') await act();
    return answer;
  };
  return { ...dataDir, isNew };
}

async function madeIn(...names: readonly string[]): Promise<string> {
  const made = names.join('/');
  await mkdir(made, { recursive: true });
  return made;
}

function fail(error: unknown): never {
  throw error;
}

async function errorOf(opening: Promise<unknown>): Promise<unknown> {
  return opening.then(
    () => undefined,
    (error: unknown) => error,
  );
}

async function expectError(opening: Promise<unknown>, code: ErrorCode | undefined, message: string): Promise<void> {
  const error = await errorOf(opening);
  if (code === undefined) expect(error).to.be.instanceOf(CorruptionError);
  else expect(SeqError.is(error, code), String(error)).to.equal(true);
  expect((error as Error).message).to.contain(message);
}
