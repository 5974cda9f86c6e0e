import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'chai';
import { levelNotesFile, NO_LEVEL_NOTES } from '../../../src/store/cluster-level.ts';
import { TestFolder } from './storage/disk.ts';

describe('levelNotesFile', () => {
  let folder: TestFolder;

  beforeEach(async () => {
    folder = await TestFolder.make();
  });

  afterEach(() => folder.remove());

  it('reads the notes that were written last, or NO_LEVEL_NOTES if the file is missing', async () => {
    const file = levelNotesFile(folder.path);
    expect(await file.read()).to.deep.equal(NO_LEVEL_NOTES);
    const held = { number: 3, hold: { reason: 'a test week', sinceMs: 1_750_000_000_000 }, quietMs: 7 };
    await file.write(held);
    expect(await file.read()).to.deep.equal(held);
    await file.write({ ...held, number: 4, hold: undefined });
    expect(await levelNotesFile(folder.path).read()).to.deep.equal({ number: 4, hold: undefined, quietMs: 7 });
  });

  for (const text of ['{"number":', '{"number":-1,"quietMs":0}', '[]', 'null']) {
    it(`returns a hold on the level if the file is invalid: ${text}`, async () => {
      await writeFile(join(folder.path, 'cluster-level.json'), text);
      expect((await levelNotesFile(folder.path).read()).hold?.reason).to.include('cluster-level.json');
    });
  }
});
