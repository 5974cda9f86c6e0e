import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { MemorySeqServer } from '../../src/client/testing.js';
import { projectRoot } from '../project-root.js';
import { runListingScripts } from './loaded-scripts.js';

const BUNDLED_PACKAGES = ['escalade', 'get-caller-file', 'y18n', 'yargs', 'yargs-parser'];

describe('the bundles of commands', function () {
  this.timeout(60_000);
  let root: string;
  let server: MemorySeqServer;
  const run = (line: string) => runListingScripts(join(root, 'bin', 'seqctl'), line.replace('SERVER', server.address));

  before(async () => {
    server = await MemorySeqServer.start();
    root = mkdtempSync(join(tmpdir(), 'seqsvr-bundles-'));
    const copy = (path: string): void =>
      cpSync(join(projectRoot, path), join(root, path), { recursive: true, dereference: true, filter: (name) => !/\.(map|ts)$/.test(name) });
    for (const path of ['bin', 'dist/src', 'package.json']) copy(path);
    mkdirSync(join(root, 'node_modules'));
    for (const name of readdirSync(join(projectRoot, 'node_modules'))) {
      const path = join('node_modules', name);
      if (BUNDLED_PACKAGES.includes(name)) copy(path);
      else symlinkSync(join(projectRoot, path), join(root, path), 'junction');
    }
    const { bundleCommands } = await import(pathToFileURL(join(projectRoot, 'scripts', 'bundle.mjs')).href);
    await bundleCommands(join(root, 'dist'));
  });

  after(async () => {
    await server.close();
    rmSync(root, { recursive: true });
  });

  /** Runs a command line while a file is changed, or is missing if there is no `change`. */
  async function runChanged(line: string, { file, change }: { readonly file: string; readonly change?: (text: string) => string }) {
    const path = join(root, file);
    renameSync(path, `${path}.kept`);
    try {
      if (change !== undefined) writeFileSync(path, change(readFileSync(`${path}.kept`, 'utf8')));
      return await run(line);
    } finally {
      renameSync(`${path}.kept`, path);
    }
  }

  const clientPackages = ['@bufbuild/protobuf', '@grpc/grpc-js', '@js-sdsl/ordered-map', '@opentelemetry/api'];
  for (const { line, noun, packages } of [
    { line: 'version', noun: 'version', packages: [] },
    { line: 'seq next 1 --endpoints SERVER', noun: 'seq', packages: clientPackages },
    { line: '--endpoints SERVER seq next --key a', noun: 'seq', packages: clientPackages },
  ]) {
    it(`'${line}' loads three files of ours and ${packages.length} packages`, async () => {
      const { code, talk, scripts } = await run(line);
      expect(code, talk).to.equal(0);
      const own = scripts.filter((url) => !url.includes('/node_modules/')).flatMap((url) => /.*\/dist\/(.+)/.exec(url)?.[1] ?? []);
      expect(own).to.have.members(['src/cli/main.js', 'src/cli/command-tree.js', `commands/${noun}.cjs`]);
      const loaded = new Set(scripts.flatMap((url) => /.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(url)?.[1] ?? []));
      expect([...loaded]).to.have.members(packages);
    });
  }

  for (const line of [
    'version -o yaml',
    'version --version',
    'version one two',
    'seq next --help',
    'seq nxet',
    'seq next 1 --cuont 2',
    'seq next not-a-uid',
    'seq current 2 --endpoints SERVER -o json',
  ]) {
    it(`'${line}' answers as the modules do`, async () => {
      const { code, out, talk, isBundled } = await run(line);
      expect(isBundled).to.equal(true);
      expect(await runChanged(line, { file: 'dist/commands' })).to.include({ code, out, talk, isBundled: false });
    });
  }

  for (const line of ['version --debug', 'version --server --help', '__complete seq n', '--context seq route --help']) {
    it(`'${line}' runs from the modules`, async () => {
      expect(await run(line)).to.include({ code: 0, isBundled: false });
    });
  }

  it('runs a module that changed after bundling, even if its size did not', async () => {
    const { out } = await runChanged('version', { file: 'dist/src/cli/commands/version.js', change: (text) => text.replace('(node ', '(NODE ') });
    expect(out).to.include('(NODE ');
  });

  const update = (text: string): string => text.replace('"version": "', '"version": "9');
  const truncate = (text: string): string => text.slice(0, text.length / 2);
  for (const { when, ...edit } of [
    { when: 'yargs was updated', file: 'node_modules/yargs/package.json', change: update },
    { when: 'a dependency of yargs was updated', file: 'node_modules/y18n/package.json', change: update },
    { when: 'the bundle is half written', file: 'dist/commands/version.cjs', change: truncate },
    { when: 'the manifest is half written', file: 'dist/commands/version.json', change: truncate },
    { when: 'the bundle is missing', file: 'dist/commands/version.cjs' },
  ]) {
    it(`runs the modules if ${when}`, async () => {
      expect(await runChanged('version', edit)).to.include({ code: 0, talk: '', isBundled: false });
    });
  }

  it('contain only yargs and its dependencies, each with its licence', () => {
    for (const noun of ['seq', 'version']) {
      const notices = readFileSync(join(root, 'dist', 'commands', `${noun}.cjs`), 'utf8')
        .split('/*! This file contains ')
        .slice(1);
      expect(notices.map((notice) => notice.split(' ')[0])).to.have.members(BUNDLED_PACKAGES);
      for (const notice of notices) expect(notice).to.match(/Copyright.+Permission/s);
    }
  });
});
