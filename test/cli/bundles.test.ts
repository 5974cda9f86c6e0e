import { execFile } from 'node:child_process';
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { MemorySeqServer } from '../../src/client/testing.js';
import { projectRoot } from '../project-root.js';
import { runListingScripts } from './loaded-scripts.js';

const YARGS_PACKAGES = ['escalade', 'get-caller-file', 'y18n', 'yargs', 'yargs-parser'];
const BUNDLED_PACKAGES = [...YARGS_PACKAGES, '@bufbuild/protobuf', '@grpc/grpc-js', '@js-sdsl/ordered-map', '@opentelemetry/api'];

/** Runs seqctl, and reports on stderr what became of the bytecode that it gave to V8. */
const CACHE_SPY = `
const vm = require('node:vm');
vm.Script = class extends vm.Script {
  constructor(source, options) {
    super(source, options);
    process.stderr.write(options.cachedData === undefined ? 'none' : this.cachedDataRejected ? 'rejected' : 'used');
  }
};
if (process.env.AS_VERSION) Object.defineProperty(process, 'version', { value: process.env.AS_VERSION });
if (process.env.AS_USER) process.geteuid = () => Number(process.env.AS_USER);
require('./bin/seqctl');
`;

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
    const list = (scope: string): string[] => readdirSync(join(projectRoot, 'node_modules', scope)).map((name) => scope + name);
    for (const name of list('').flatMap((entry) => (entry.startsWith('@') ? list(`${entry}/`) : entry))) {
      const path = join('node_modules', name);
      mkdirSync(join(root, path, '..'), { recursive: true });
      if (BUNDLED_PACKAGES.includes(name)) copy(path);
      else symlinkSync(join(projectRoot, path), join(root, path), 'junction');
    }
    await bundle();
  });

  async function bundle(): Promise<void> {
    const { bundleCommands } = await import(pathToFileURL(join(projectRoot, 'scripts', 'bundle.mjs')).href);
    await bundleCommands(join(root, 'dist'));
  }

  // V8's coverage report omits a script that came from a code cache.
  beforeEach(() => rmSync(join(root, 'dist', 'code-cache'), { recursive: true, force: true }));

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

  for (const { line, noun } of [
    { line: 'version', noun: 'version' },
    { line: 'seq next 1 --endpoints SERVER', noun: 'seq' },
    { line: '--endpoints SERVER seq next --key a', noun: 'seq' },
  ]) {
    it(`'${line}' loads only its bundle`, async () => {
      const { code, talk, scripts } = await run(line);
      expect(code, talk).to.equal(0);
      const own = scripts.filter((url) => !url.includes('/node_modules/')).flatMap((url) => /.*\/dist\/(.+)/.exec(url)?.[1] ?? []);
      expect(own).to.have.members([`commands/${noun}.cjs`]);
      const loaded = new Set(scripts.flatMap((url) => /.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(url)?.[1] ?? []));
      expect([...loaded]).to.deep.equal([]);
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

  for (const line of ['version --debug', 'version --server --help', '__complete seq n', '--context seq route --help', 'cluster version --help']) {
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

  for (const file of ['@grpc/grpc-js/build/src/channel.js', '@js-sdsl/ordered-map/dist/cjs/index.js', '@opentelemetry/api/build/src/index.js']) {
    it(`runs a patch to ${file} that keeps the version`, async () => {
      const edit = { file: `node_modules/${file}`, change: (text: string) => `${text}\nconsole.error('patched');` };
      expect(await runChanged('seq next 1 --endpoints SERVER', edit)).to.include({ code: 0, talk: 'patched\n' });
    });
  }

  it('runs the modules if a package has its own copy of a dependency', async () => {
    const nested = join(root, 'node_modules/yargs/node_modules/y18n');
    cpSync(join(root, 'node_modules/y18n'), nested, { recursive: true });
    const result = await runChanged('version', { file: 'node_modules/yargs/node_modules/y18n/package.json', change: update });
    rmSync(nested, { recursive: true });
    expect(result).to.include({ code: 0, isBundled: false });
  });

  it('runs the modules if a module is preloaded', async () => {
    const result = await runListingScripts(join(root, 'bin', 'seqctl'), 'version', { NODE_OPTIONS: '--require node:os' });
    expect(result).to.include({ code: 0, isBundled: false });
  });

  it('does not exit with 0 if the program never finishes', async () => {
    const change = (): string => 'export const runAndExit = () => new Promise(() => {});';
    expect(await runChanged('version', { file: 'dist/src/cli/program.js', change })).to.include({ code: 13 });
  });

  describe('their code cache', () => {
    const folder = (): string => join(root, 'dist', 'code-cache');
    const file = (): string => join(folder(), 'version');
    const node = (args: string[], env = {}) => promisify(execFile)(process.execPath, args, { env: { ...env, XDG_CONFIG_HOME: root } });
    const spy = (line: string, env = {}) => node([join(root, 'spy.cjs'), ...line.split(' ')], env);
    const cacheUse = async (env = {}): Promise<string> => (await spy('version', env)).stderr;

    before(function () {
      if (process.platform === 'win32') this.skip();
      writeFileSync(join(root, 'spy.cjs'), CACHE_SPY);
    });

    it('is written by the script of the image, then only read, and changes no answer', async () => {
      await node([join(projectRoot, 'scripts', 'code-cache.mjs'), root]);
      const { ino } = statSync(file());
      for (const line of ['version -o yaml', 'seq next --help', `seq current 2 --endpoints ${server.address}`]) {
        const { stdout } = await spy(`${line} --debug`);
        expect(await spy(line)).to.deep.equal({ stdout, stderr: 'used' });
      }
      expect(statSync(file()).ino).to.equal(ino);
    });

    it('is left whole by simultaneous first runs', async () => {
      await Promise.all([cacheUse(), cacheUse(), cacheUse()]);
      expect(readdirSync(folder())).to.deep.equal(['version']);
      expect(await cacheUse()).to.equal('used');
    });

    const flipBit = (): void =>
      writeFileSync(
        file(),
        readFileSync(file()).map((byte, at) => (at === 5_000 ? byte ^ 1 : byte)),
      );
    const link = (): void => {
      renameSync(file(), join(root, 'elsewhere'));
      symlinkSync(join(root, 'elsewhere'), file());
    };
    const rebuild = async (): Promise<void> => {
      const module = join(root, 'dist/src/cli/commands/version.js');
      writeFileSync(module, readFileSync(module, 'utf8').replace('as JSON', 'as json'));
      await bundle();
    };
    for (const { when, spoil, needsRoot } of [
      { when: 'one bit is wrong', spoil: flipBit },
      { when: 'it is empty', spoil: () => writeFileSync(file(), '') },
      { when: 'it is from another bundle of the same length', spoil: rebuild },
      { when: 'it is from another Node', spoil: () => cacheUse({ AS_VERSION: 'v99.0.0' }) },
      { when: 'its group can write it', spoil: () => chmodSync(file(), 0o664) },
      { when: 'it is a link', spoil: link },
      { when: 'another user owns it', spoil: () => chownSync(file(), 1, 1), needsRoot: true },
    ]) {
      it(`never reaches V8, and is replaced, if ${when}`, async function () {
        if (needsRoot === true && process.geteuid?.() !== 0) this.skip();
        await cacheUse();
        await Promise.resolve(spoil());
        expect([await cacheUse(), await cacheUse()]).to.deep.equal(['none', 'used']);
      });
    }

    it('is replaced if V8 had other flags', async () => {
      await cacheUse({ NODE_OPTIONS: '--stack-trace-limit=20' });
      expect([await cacheUse(), await cacheUse()]).to.deep.equal(['rejected', 'used']);
    });

    it('is neither read nor written in a folder that others can write', async () => {
      await cacheUse();
      const { ino } = statSync(file());
      chmodSync(folder(), 0o757);
      expect(await cacheUse()).to.equal('none');
      expect(statSync(file()).ino).to.equal(ino);
    });

    it('is not written by another user, by a failed command or for help', async () => {
      await Promise.all([cacheUse({ AS_USER: statSync(root).uid + 1 }), run('version one'), run('version --help')]);
      expect(existsSync(folder())).to.equal(false);
    });

    it('is silently left out if it cannot be written', async () => {
      writeFileSync(folder(), '');
      expect(await cacheUse()).to.equal('none');
    });
  });

  it('contain only the expected packages, each with its licence', () => {
    for (const [noun, packages] of Object.entries({ seq: BUNDLED_PACKAGES, version: YARGS_PACKAGES })) {
      const notices = readFileSync(join(root, 'dist', 'commands', `${noun}.cjs`), 'utf8')
        .split('/*! This file contains ')
        .slice(1);
      expect(notices.map((notice) => notice.split(' ')[0])).to.have.members(packages);
      for (const notice of notices) expect(notice).to.match(/Copyright.+(Permission|Apache License)/s);
      if (noun === 'seq') expect(notices.join('')).to.include('Neither the name of Google Inc.');
    }
  });
});
