import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { expect } from 'chai';
import { createFileSync, replaceFileSync, writeFileDurably } from '../../../src/base/durable-file.ts';
import { messageOf } from '../../../src/base/errors.ts';
import { expectMode, onPlatform } from '../../harness/platform.ts';
import { leftUnsynced, onEachSync } from '../../harness/sync-record.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe('durable files', () => {
  const { fsyncSync, linkSync, renameSync, writeFileSync } = fs;
  const { rename } = fs.promises;
  let folder: string;
  let path: string;
  const contents = (): string[] => fs.readdirSync(folder).map((name) => fs.readFileSync(join(folder, name), 'utf8'));

  beforeEach(() => {
    folder = temporaryFolder();
    path = join(folder, 'file');
  });
  afterEach(() => {
    Object.assign(fs, { fsyncSync, linkSync, renameSync, writeFileSync });
    Object.assign(fs.promises, { rename });
    syncBuiltinESMExports();
  });

  it('are synced with their directory, and do not inherit the mode of a leftover', async () => {
    writeFileSync(`${path}.new`, 'leftover', { mode: 0o644 });
    expect(await leftUnsynced(folder, () => writeFileDurably(path, 'new', { mode: 0o600 }))).to.deep.equal([]);
    expect(contents()).to.deep.equal(['new']);
    expectMode(path, 0o600);
  });

  it('keep the old content, and leave no temporary file, if the sync fails', async () => {
    writeFileSync(path, 'old');
    const writing = onEachSync(
      () => Promise.reject(new Error('EIO')),
      () => writeFileDurably(path, 'new'),
    );
    expect(await writing.catch(messageOf)).to.equal('EIO');
    expect(contents()).to.deep.equal(['old']);
  });

  for (const hasLinks of [true, false])
    it(`are created only once ${hasLinks ? 'with' : 'without'} hard links`, () => {
      for (const text of ['first', 'second']) {
        if (!hasLinks) failOnce(fs, { method: 'linkSync', code: 'EPERM' });
        expect(createFileSync(path, text)).to.equal(text === 'first');
      }
      expect(contents()).to.deep.equal(['first']);
    });

  for (const method of ['writeFileSync', 'fsyncSync'])
    it(`are not created if ${method} fails`, () => {
      failOnce(fs, { method, code: 'EIO' });
      expect(() => createFileSync(path, 'new')).to.throw('EIO');
      expect(contents()).to.deep.equal([]);
    });

  it('are renamed again if they were busy, but only on Windows', async () => {
    const replace = async (): Promise<void> => {
      failOnce(fs, { method: 'renameSync', code: 'EPERM' });
      replaceFileSync(path, 'new', { isDurable: false });
      failOnce(fs.promises, { method: 'rename', code: 'EBUSY' });
      await writeFileDurably(path, 'newer');
    };
    expect(await onPlatform('linux', replace).catch(messageOf)).to.equal('EPERM');
    await onPlatform('win32', replace);
    expect(contents()).to.deep.equal(['newer']);
  });
});

function failOnce(module: object, { method, code }: { readonly method: string; readonly code: string }): void {
  const original: unknown = Reflect.get(module, method);
  const install = (value: unknown): void => {
    Reflect.set(module, method, value);
    syncBuiltinESMExports();
  };
  install(() => {
    install(original);
    throw Object.assign(new Error(code), { code });
  });
}
