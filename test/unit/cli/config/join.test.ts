import { chmodSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse } from 'yaml';
import { messageOf } from '../../../../src/base/errors.ts';
import { parseLayout } from '../../../../src/cli/init/command.ts';
import { configJoin, joinOrWarn } from '../../../../src/cli/config/join.ts';
import { initFiles } from '../../../../src/cli/init/configs.ts';
import { loadConfig, parseConfig } from '../../../../src/config/config.ts';
import { expectMode, symlinkOrSkip } from '../../../harness/platform.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const OPTIONS = { ...parseLayout({ hosts: '::1' }), clusterId: '01'.repeat(16), dataRoot: '/data', insecure: false };
const [STORE = '', ALLOC = ''] = initFiles(OPTIONS).map(({ text }) => text);
const SILENT = { out: () => undefined, talk: () => undefined };

describe('config join', () => {
  let folder: string;
  let file: string;
  const run = (path = file): Promise<number> => configJoin(path, 'table', SILENT);

  beforeEach(() => {
    folder = temporaryFolder();
    file = join(folder, 'store.yaml');
    writeFileSync(file, STORE);
  });

  for (const [spelling, content] of Object.entries({
    'the output of init': STORE,
    'a file with join: false and a 64-bit uid': `${STORE}join: false\ngeometry:
      { firstUid: '18446744073709551001', lastUid: '18446744073709551615' }\n`,
    'UTF-16 with CRLF': Buffer.from(`\uFEFF${STORE.replaceAll('\n', '\r\n')}`, 'utf16le'),
    JSON: JSON.stringify(parse(STORE)),
  }))
    it(`changes only join and nodeId in ${spelling}, and can be repeated`, async () => {
      writeFileSync(file, content);
      const before = loadConfig(file);
      expect([await run(), await run(folder)]).to.deep.equal([0, 0]);
      expect(loadConfig(file)).to.deep.equal({ ...before, join: true, nodeId: undefined });
      if (spelling === 'JSON') expect(JSON.parse(readFileSync(file, 'utf8'))).to.include({ join: true });
    });

  it('follows a link, and keeps the mode and the comments', async function () {
    chmodSync(file, 0o660);
    symlinkOrSkip(this, { path: join(folder, 'link'), target: file });
    await run(join(folder, 'link'));
    expect(readFileSync(file, 'utf8')).to.match(/^# Written by seqsvr.*\njoin: true\n/s);
    expectMode(file, 0o660);
  });

  it('rejects a path without a store config', async () => {
    writeFileSync(file, ALLOC);
    expect(await run().catch(messageOf)).to.include('must be the config of a store');
    expect(await run(folder).catch(messageOf)).to.include('must contain the config of a store');
  });

  it('is named in a warning if a restore cannot change its config', async () => {
    const lines: string[] = [];
    rmSync(file);
    await joinOrWarn({ name: 'store-1', file }, { ...SILENT, talk: (line) => void lines.push(line) });
    expect(lines.join()).to.include('was not changed').and.include(`seqctl config join ${file}`);
  });

  it('is not needed for an adopted node', () => {
    const [store] = initFiles({ ...OPTIONS, adopt: OPTIONS.clusterId });
    expect(parseConfig(store!.text, file)).to.include({ join: true });
  });
});
