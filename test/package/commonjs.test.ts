import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { blocksOf } from '../harness/blocks.ts';
import { skip } from '../harness/skip.ts';
import { packedPackage } from './installation.ts';
import { installInto, run, strangerProject } from './project.ts';

/**
 * What people have, under names of its own each, for one project can have several. TypeScript 7 is the repository's.
 */
const COMPILERS = { 'typescript-5': '5.9.3', typescript: '6.0.3' } as const;
const JEST = ['jest@30.5.2', 'ts-jest@29.4.15', '@types/node@26', '@types/jest@30'];
const PAGE = readFileSync(join(projectRoot, 'docs', 'client-reference.md'), 'utf8');
/** What the page has people install beside Jest. */
const PLUGIN = /`npm install --save-dev (\S+)`/.exec(PAGE)?.[1] ?? '';

const TAKE = `
async function take() {
  const server = await MemorySeqServer.start();
  const client = await SeqClient.connect({ endpoints: [server.address] });
  const taken = [await client.next(42n), await client.next('42')];
  await client.close();
  await server.close();
  return taken;
}
`;
const REQUIRES =
  `const { SeqClient } = require('seqsvr/client');\n` +
  `const { MemorySeqServer } = require('seqsvr/testing');\n${TAKE}`;
const IMPORTS = `import { SeqClient } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';\n${TAKE}`;
const JEST_TEST = `test('takes rising numbers', async () => expect(await take()).toEqual([1n, 2n]));\n`;
const PROGRAM = `${IMPORTS}
import * as whole from 'seqsvr';
// @ts-expect-error: numbers are bigints; if everything were 'any', this line would be accepted.
const wrong: Promise<string[]> = take();
void take().then((taken) => console.log(taken.join(), whole.SeqClient === SeqClient, wrong instanceof Promise));
`;

describe('the package in a CommonJS project', function () {
  this.timeout(240_000);
  let folder: string;

  before(async function () {
    folder = strangerProject('commonjs', { type: 'commonjs' });
    const compilers = Object.entries(COMPILERS).map(([name, version]) => `${name}@npm:typescript@${version}`);
    const isInstalled = await installInto(folder, [(await packedPackage()).file, ...compilers, ...JEST, PLUGIN], {
      scripts: false,
    });
    if (isInstalled) return;
    skip(this, 'the npm registry is not reachable');
  });

  for (const { version, compiler } of [
    { version: '5.9', compiler: () => join(folder, 'node_modules', 'typescript-5') },
    { version: '6', compiler: () => join(folder, 'node_modules', 'typescript') },
    { version: '7', compiler: () => join(projectRoot, 'node_modules', 'typescript') },
  ]) {
    it(`has types for module commonjs of TypeScript ${version}, and runs`, async () => {
      const name = `program-${version}`;
      writeFileSync(join(folder, `${name}.ts`), PROGRAM);
      const args = [
        join(compiler(), 'bin', 'tsc'),
        '--strict',
        '--target',
        'es2022',
        '--types',
        'node',
        '--module',
        'commonjs',
        `${name}.ts`,
      ];
      const compiled = await run(process.execPath, args, { folder });
      expect(compiled.code, compiled.out).to.equal(0);
      expect(readFileSync(join(folder, `${name}.js`), 'utf8')).to.include('require("seqsvr/client")');
      const { out, talk } = await run(process.execPath, [`${name}.js`], { folder });
      expect(out, talk).to.equal('1,2 true true\n');
    });
  }

  describe('works under Jest with the setup of docs/client-reference.md', () => {
    const [javascript = '', typescript = ''] = blocksOf(PAGE)
      .filter(({ language, text }) => language === 'json' && text.includes('transformIgnorePatterns'))
      .map(({ text }) => text);
    const tsconfig = JSON.stringify({
      compilerOptions: { strict: true, target: 'es2022', module: 'commonjs', types: ['node', 'jest'] },
    });

    it('in JavaScript', () =>
      passes('take.test.js', { 'jest.config.json': javascript, 'take.test.js': REQUIRES + JEST_TEST }));

    it('in TypeScript', () =>
      passes('take.test.ts', {
        'jest.config.json': typescript,
        'tsconfig.json': tsconfig,
        'take.test.ts': IMPORTS + JEST_TEST,
      }));

    it('with fake timers', () => {
      const fake = "jest.useFakeTimers({ doNotFake: ['nextTick'] });\n";
      return passes('fake.test.cjs', { 'jest.config.json': javascript, 'fake.test.cjs': fake + REQUIRES + JEST_TEST });
    });

    it('in ES modules', () =>
      passes(
        'take.test.mjs',
        { 'jest.config.json': '{}', 'take.test.mjs': IMPORTS + JEST_TEST },
        { NODE_OPTIONS: '--experimental-vm-modules' },
      ));
  });

  async function passes(
    name: string,
    files: Readonly<Record<string, string>>,
    env: Readonly<Record<string, string>> = {},
  ): Promise<void> {
    const at = join(folder, name.replace(/^.*\./, 'jest-'));
    mkdirSync(at);
    for (const [file, text] of Object.entries(files)) writeFileSync(join(at, file), text);
    const args = [
      join(folder, 'node_modules', 'jest', 'bin', 'jest.js'),
      '--ci',
      '--runInBand',
      '--cacheDirectory',
      join(at, 'cache'),
    ];
    const { code, talk } = await run(process.execPath, args, { folder: at, env });
    expect(code, talk).to.equal(0);
    expect(talk).to.match(/^Tests: +1 passed, 1 total$/m);
  }
});
