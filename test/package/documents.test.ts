import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { DEFAULT_PORT } from '../../src/cli/connect/connection.ts';
import { HTTP_PROXY_OFFSET, REDIS_OFFSET } from '../../src/cli/dev/layout.ts';
import { freePort } from '../harness/ports.ts';
import { projectRoot } from '../harness/project-root.ts';
import { type Block, blocksOf } from '../harness/blocks.ts';
import { skip } from '../harness/skip.ts';
import { installation, type Installation } from './installation.ts';
import type { Outcome } from './project.ts';

/** What documents say of where a cluster is, unless they say otherwise. */
const USUAL_ADDRESS = `127.0.0.1:${DEFAULT_PORT}`;
const USUAL_HTTP_ADDRESS = `127.0.0.1:${DEFAULT_PORT + HTTP_PROXY_OFFSET}`;
const USUAL_REDIS_CLI = `redis-cli -p ${DEFAULT_PORT + REDIS_OFFSET}`;
const USUAL_WEB_PORT = '8080';
/** Languages that are run: by a shell, compiled for Node, and by python3. */
const RUN = ['sh', 'ts', 'python'];
/** Languages that are only looked at. A block says one, so that none hides from here. */
const SHOWN = ['text', 'json', 'yaml', 'proto', 'ini', 'sql', 'python', 'mermaid'];
/** Pages that speak to who has the repository; all others to who has the package. */
const IN_REPOSITORY = ['README.md', 'CONTRIBUTING.md'];
/** The quick start never ends. These tests run the same cluster from the package, and CI runs `npm test`. */
const QUICK_START = /^npm start +#.*\nnpm test +#.*$/;

/** `npx` finds the same programs in PATH; itself it is tried by tarball.test.ts, and costs a second each time. */
const PRELUDE = 'set -e\nnpx() { "$@"; }\n';

const pages = [
  ...readdirSync(projectRoot).filter((name) => name.endsWith('.md') && name !== 'CHANGELOG.md'),
  ...readdirSync(join(projectRoot, 'docs'), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.md'))
    .map((name) => `docs/${name}`),
  ...readdirSync(join(projectRoot, 'examples'), { withFileTypes: true }).map((entry) =>
    entry.isDirectory() ? `examples/${entry.name}/README.md` : `examples/${entry.name}`,
  ),
];

describe('the code blocks in the documentation', function () {
  this.timeout(240_000);
  const found = pages.flatMap((page) =>
    blocksOf(readFileSync(join(projectRoot, page), 'utf8')).map((block) => ({ ...block, page })),
  );
  let stranger: Installation;
  before(async () => {
    stranger = await installation();
  });

  it('each name their language', () => {
    // tutorial.test.ts runs the tutorial's JavaScript. Any other must say why it is not run here.
    const others = found.filter(
      ({ page, language, reason }) => language !== 'js' || (page !== 'docs/tutorial.md' && reason === undefined),
    );
    const strange = others.filter(({ language }) => ![...RUN, ...SHOWN].includes(language));
    expect(strange.map(({ page, line, language }) => `${page}:${line} '${language}'`)).to.deep.equal([]);
  });

  it("include at least three runnable blocks that are not marked 'not run'", () => {
    const commands = found.filter(({ language }) => RUN.includes(language));
    expect(commands.filter(({ reason }) => reason === undefined).length).to.be.greaterThan(2);
  });

  for (const block of found) {
    if (!RUN.includes(block.language) || block.reason !== undefined || QUICK_START.test(block.text)) continue;
    it(`run without an error: the block at ${block.page}:${block.line}`, async function () {
      // Every other command of a block comes with the package, or with a shell.
      const tools = block.text.match(/(?<=^ *)(curl|redis-cli)(?= )/gm) ?? [];
      if (tools.some((tool) => spawnSync(tool, ['--version']).error !== undefined))
        skip(this, `the block needs ${tools.join(' and ')}`);
      if (block.language === 'python' && spawnSync('python3', ['--version']).status !== 0)
        skip(this, 'python3 is not installed');
      const { code, out, talk } = await runBlock(block);
      expect(code, `${block.text}\n--- it said:\n${out}${talk}`).to.equal(0);
    });
  }

  it('include a feed in the README that delivers an edited message', async () => {
    const block = found.find(({ page, text }) => page === 'README.md' && text.includes('seqsvr/device'))!;
    const edit = /^await .*\.write\(.*/m.exec(block.text)![0].replace("'hello'", "'edited'");
    const text = block.text.replace('const feed =', `${edit}\n$&`);
    const { code, out, talk } = await runTypeScript({ ...block, text });
    expect(code, talk).to.equal(0);
    expect(out).to.include("'edited'").and.not.include("'hello'");
  });

  function runBlock(block: Block & { readonly page: string }): Promise<Outcome> {
    if (block.language === 'python')
      return stranger.run('python3', ['-c', block.text.replaceAll(USUAL_HTTP_ADDRESS, stranger.httpAddress)]);
    return block.language === 'sh' ? runShell(block) : runTypeScript(block);
  }

  function runShell({ text, page }: Block & { readonly page: string }): Promise<Outcome> {
    const folder = IN_REPOSITORY.includes(page) ? projectRoot : stranger.folder;
    // With -e, redis-cli exits with 1 after an error reply.
    const command = text
      .replaceAll(USUAL_HTTP_ADDRESS, stranger.httpAddress)
      .replaceAll(USUAL_REDIS_CLI, `redis-cli -e -p ${stranger.redisPort}`);
    return stranger.run('sh', ['-c', `cd '${folder}'\n${PRELUDE}${command}`], { SEQSVR_ENDPOINTS: stranger.address });
  }

  /** Compiled against the installed package, with all its types checked, then run. */
  async function runTypeScript({ text, line }: Block): Promise<Outcome> {
    const name = `block-${line}`;
    const code = text.replaceAll(USUAL_WEB_PORT, String(await freePort())).replaceAll(USUAL_ADDRESS, stranger.address);
    const source = `${code}\nexport {};\n`;
    writeFileSync(join(stranger.folder, `${name}.ts`), source);
    const tsc = join(projectRoot, 'node_modules', 'typescript', 'bin', 'tsc');
    const flags = [
      '--strict',
      '--target',
      'es2023',
      '--lib',
      'es2023,esnext.disposable',
      '--types',
      'node',
      '--module',
      'nodenext',
    ];
    const compiled = await stranger.run(process.execPath, [tsc, ...flags, `${name}.ts`]);
    return compiled.code === 0 ? stranger.run(process.execPath, [`${name}.js`]) : compiled;
  }
});
