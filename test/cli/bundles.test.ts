import { cpSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { projectRoot } from '../harness/project-root.ts';
import { runListingScripts } from '../harness/processes/loaded-scripts.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const BUNDLE = join(projectRoot, 'dist', 'bundle');

describe('the bundle for short commands', function () {
  this.timeout(60_000);
  let server: MemorySeqServer;
  const run = (line: string, { program = 'bin/seqsvr', env = {} } = {}) =>
    runListingScripts(join(projectRoot, program), line.replace('SERVER', server.address), env);

  before(async () => {
    server = await MemorySeqServer.start();
  });

  after(() => server.close());

  for (const line of ['version', 'seq next 1 --endpoints SERVER', 'cluster status --help']) {
    it(`'${line}' loads nothing but the bundle`, async () => {
      const { code, talk, scripts } = await run(line);
      expect(code, talk).to.equal(0);
      expect(scripts.filter((url) => !/\/(dist\/bundle|bin)\//.test(url))).to.deep.equal([]);
    });
  }

  for (const line of [
    'version -o yaml',
    'version one two',
    'seq nxet',
    'seq next 1 --cuont 2',
    'seq current 2 --endpoints SERVER -o json',
    'config check --help',
    'cert inspect no-such-file.crt',
    '__complete seq n',
  ]) {
    it(`'${line}' prints the same as the modules`, async () => {
      const { code, out, talk, isBundled } = await run(line);
      expect(isBundled).to.equal(true);
      expect(await run(line, { program: 'dist/src/cli/main.js' })).to.include({ code, out, talk, isBundled: false });
    });
  }

  for (const line of ['start --help', 'dev --help', 'snapshot schedule --help', 'version --debug']) {
    it(`'${line}' runs from the modules`, async () => {
      expect(await run(line)).to.include({ code: 0, isBundled: false });
    });
  }

  it('is not used if a module is preloaded', async () => {
    expect(await run('version', { env: { NODE_OPTIONS: '--require node:os' } })).to.include({
      code: 0,
      isBundled: false,
    });
  });

  it('falls back to the modules without a bundle, and exits with 13 if the program never finishes', async () => {
    const root = temporaryFolder();
    for (const path of ['bin', 'package.json']) cpSync(join(projectRoot, path), join(root, path), { recursive: true });
    mkdirSync(join(root, 'dist/src/cli'), { recursive: true });
    writeFileSync(join(root, 'dist/src/cli/main.js'), "console.log('modules'); await new Promise(() => {});");
    expect(await runListingScripts(join(root, 'bin', 'seqctl'), 'version')).to.include({
      code: 13,
      out: 'modules\n',
    });
  });

  it('comes with the licence of every bundled package', () => {
    const chunks = readdirSync(join(BUNDLE, 'chunks')).filter((name) => name.endsWith('.js'));
    const code = chunks.map((name) => readFileSync(join(BUNDLE, 'chunks', name), 'utf8')).join('');
    // esbuild names the wrapper of each CommonJS module after its file.
    const wrapped = [...code.matchAll(/node_modules\/((?:@[\w-]+\/)?[\w.-]+)\/[\w./-]+\.c?js"\(/g)].map(
      ([, name]) => name,
    );
    expect(wrapped).to.include('@grpc/grpc-js');
    const notices = readFileSync(join(BUNDLE, 'LICENSES.txt'), 'utf8').split(/^=== /m).slice(1);
    expect(notices.map((notice) => notice.split(' ')[0])).to.include.members([
      ...new Set(wrapped),
      'yargs',
      'zod',
      '@bufbuild/protobuf',
    ]);
    for (const notice of notices) expect(notice).to.match(/Permission|Apache License|Redistribution and use/);
    expect(notices.join('')).to.include('Neither the name of Google Inc.');
  });
});
