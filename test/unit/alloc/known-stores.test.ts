import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { KnownStoresFile } from '../../../src/alloc/known-stores.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const KNOWN = { clusterId: 'c'.repeat(32), stores: ['a:1', 'b:2'] };
const withStores = (length: number) => ({ ...KNOWN, stores: Array.from({ length }, (_, index) => `s${index}:1`) });

describe('KnownStoresFile', () => {
  let dir: string;
  let path: string;
  let file: KnownStoresFile;

  beforeEach(() => {
    dir = temporaryFolder();
    path = join(dir, 'stores.json');
    file = new KnownStoresFile(dir);
  });

  it('creates its folder with the first write, and the next process reads the stores back', async () => {
    const folder = join(dir, 'not', 'yet');
    expect(await new KnownStoresFile(folder).read()).to.equal(undefined);
    expect(readdirSync(dir)).to.deep.equal([]);
    await new KnownStoresFile(folder).write(KNOWN);
    expect(await new KnownStoresFile(folder).read()).to.deep.equal(KNOWN);
  });

  it('writes format 1 and replaces the temporary file that a crash left', async () => {
    writeFileSync(`${path}.new`, 'x'.repeat(1_000));
    await file.write(KNOWN);
    expect(JSON.parse(readFileSync(path, 'utf8'))).to.deep.equal({ format: 1, ...KNOWN });
    expect(readdirSync(dir)).to.deep.equal(['stores.json']);
  });

  it('keeps the founding id, until the file is removed', async () => {
    const founded = { ...KNOWN, foundingId: 'f'.repeat(32) };
    await file.write(founded);
    expect(await file.read()).to.deep.equal(founded);
    await file.remove();
    await file.remove();
    expect(await file.read()).to.equal(undefined);
  });

  it('keeps the last of concurrent writes', async () => {
    await Promise.all([1, 2, 3, 64].map((count) => file.write(withStores(count))));
    expect(await file.read()).to.deep.equal(withStores(64));
  });

  it('keeps the old content when a write fails, and writes again afterwards', async () => {
    await file.write(KNOWN);
    mkdirSync(`${path}.new`);
    expect(await file.write(withStores(1)).catch((error: unknown) => error)).to.include({ code: 'ERR_FS_EISDIR' });
    expect(await file.read()).to.deep.equal(KNOWN);
    rmSync(`${path}.new`, { recursive: true });
    await file.write(withStores(3));
    expect(await file.read()).to.deep.equal(withStores(3));
  });

  it('rejects on an I/O error instead of forgetting its cluster', async () => {
    mkdirSync(path);
    expect(await file.read().catch((error: unknown) => error)).to.include({ code: 'EISDIR' });
  });

  for (const [what, text] of Object.entries({
    'no content': '',
    'truncated JSON': JSON.stringify(KNOWN).slice(0, -3),
    null: 'null',
    'no cluster id': JSON.stringify({ stores: KNOWN.stores }),
    'a malformed cluster id': JSON.stringify({ ...KNOWN, clusterId: 'c'.repeat(33) }),
    'stores that are not a list': JSON.stringify({ ...KNOWN, stores: 'a:1' }),
    'a store that is not a string': JSON.stringify({ ...KNOWN, stores: ['a:1', 2] }),
    'too many stores': JSON.stringify(withStores(65)),
  })) {
    it(`ignores a file with ${what}`, async () => {
      writeFileSync(path, text);
      expect(await file.read()).to.equal(undefined);
    });
  }
});
