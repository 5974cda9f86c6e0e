import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { build } from 'esbuild';
import { SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { projectRoot } from '../harness/project-root.ts';
import { blocksOf } from '../harness/blocks.ts';
import { skip } from '../harness/skip.ts';
import { installInto, run, strangerProject } from './project.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const TEST_TOOLS = ['vitest@3.2.7', '@sinonjs/fake-timers@15'];
/** The esbuild commands of the manual, by format. */
const BUNDLE_COMMANDS = blocksOf(readFileSync(join(projectRoot, 'docs', 'client-reference.md'), 'utf8'))
  .flatMap(({ text }) => text.replaceAll('\\\n', '').split('\n'))
  .filter((line) => line.startsWith('npx esbuild'));

/**
 * Makes each kind of call once, with a retry, and returns the numbers. The server loses the reply with the number 1.
 */
const USE = `
async function use(client) {
  const counter = client.uid(Number(process.env.UID));
  const numbers = [await counter.next(), await counter.write(() => {}), await counter.advance(9n)];
  for await (const { upTo } of client.key('inbox-' + process.env.UID).follow(0n)) {
    numbers.push(upTo);
    break;
  }
  return numbers.join();
}
const OPTIONS = { endpoints: [process.env.ADDRESS], timeoutMs: 30_000 };
`;
const NUMBERS = '2,3,9,1';
const PROGRAM = `import { SeqClient } from 'seqsvr-client';${USE}
SeqClient.connect(OPTIONS).then((client) => use(client).then(console.log).finally(() => client.close()));`;

describe('the seqsvr-client package', function () {
  this.timeout(240_000);
  let folder: string;
  let server: MemorySeqServer;
  let installed: readonly string[];
  let uid = 0;

  before(async function () {
    const packed = temporaryFolder();
    const { code, talk } = await run(process.execPath, [join(projectRoot, 'scripts', 'pack-client.ts'), packed], {
      folder: projectRoot,
    });
    expect(code, talk).to.equal(0);
    folder = strangerProject('client', { type: 'module' });
    const file = join(packed, readdirSync(packed)[0]!);
    if (!(await installInto(folder, [file], { scripts: false }))) skip(this, 'the npm registry is not reachable');
    installed = Object.keys(JSON.parse(readFileSync(join(folder, 'package-lock.json'), 'utf8')).packages).slice(1);
    expect(await installInto(folder, TEST_TOOLS, { scripts: false })).to.equal(true);
    server = await MemorySeqServer.start();
  });

  after(() => server?.close());

  /** Runs Node in the project, against counters that no earlier test has used. Returns its output. */
  async function node(args: readonly string[], { at = folder, losesReply = true } = {}): Promise<string> {
    uid += 1;
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    await client.key(`inbox-${uid}`).write(() => undefined);
    server.inject({ method: 'nextMany', fault: { type: 'delay', delayMs: 5_000 }, times: Number.POSITIVE_INFINITY });
    if (losesReply) server.inject({ method: 'next', fault: { type: 'dropReply' } });
    const { code, out, talk } = await run(process.execPath, args, {
      folder: at,
      env: { ADDRESS: server.address, UID: String(uid), NO_COLOR: '1' },
    });
    server.heal();
    expect(code, out + talk).to.equal(0);
    return out.trim();
  }

  function save(name: string, text: string): string {
    writeFileSync(join(folder, name), text);
    return name;
  }

  it('has no server, no command and only the dependencies that the client imports', () => {
    const own = join(folder, 'node_modules', 'seqsvr-client');
    const { dependencies, bin } = JSON.parse(readFileSync(join(own, 'package.json'), 'utf8'));
    expect([Object.keys(dependencies), bin]).to.deep.equal([
      ['@bufbuild/protobuf', '@grpc/grpc-js', '@opentelemetry/api'],
      undefined,
    ]);
    const code = readdirSync(join(own, 'dist', 'src'), { recursive: true, encoding: 'utf8' }).filter((path) =>
      path.endsWith('.js'),
    );
    expect(
      code.filter((path) => !/^(base|model|rpc|client|mark)\b/.test(path) || /testing|server.server/.test(path)),
    ).to.deep.equal([]);
    expect(installed.length).to.be.below(45);
  });

  it('works with import and with require', async () => {
    expect(await node([save('program.js', PROGRAM)])).to.equal(NUMBERS);
    const required = PROGRAM.replace(
      "import { SeqClient } from 'seqsvr-client'",
      "const { SeqClient } = require('seqsvr-client')",
    );
    expect(await node([save('program.cjs', required)])).to.equal(NUMBERS);
  });

  it('has typings that compile with tsc --strict', async () => {
    const program = `import { SeqClient } from 'seqsvr-client';
      // @ts-expect-error: numbers are bigints.
      export const wrong: Promise<number> = SeqClient.lazy({ endpoints: [] }).next(1);`;
    const tsc = join(projectRoot, 'node_modules', 'typescript', 'bin', 'tsc');
    await node([
      tsc,
      '--noEmit',
      '--strict',
      '--target',
      'es2023',
      '--types',
      'node',
      '--module',
      'nodenext',
      save('typed.ts', program),
    ]);
  });

  for (const [format, outfile] of [
    ['cjs', 'app.cjs'],
    ['esm', 'app.mjs'],
  ] as const) {
    it(`runs without node_modules when esbuild bundles it as ${format}`, async () => {
      const at = temporaryFolder();
      save('app.js', PROGRAM);
      const command = BUNDLE_COMMANDS.find((line) => line.includes(`--format=${format}`))!
        .replace('npx ', `'${join(projectRoot, 'node_modules', '.bin')}'/`)
        .replace('--outfile=', `--outfile='${at}'/`);
      const { code, talk } = await run('sh', ['-c', command], { folder });
      expect([code, /warning/i.test(talk)], talk).to.deep.equal([0, false]);
      expect(await node([outfile], { at })).to.equal(NUMBERS);
    });
  }

  it('has the statements of the mark, also in a bundle', async () => {
    const at = temporaryFolder();
    const program = `import { protect } from 'seqsvr-client/mark';
      const query = async (sql) => console.log(sql.includes('CREATE SCHEMA IF NOT EXISTS seqsvr_mark'));
      await protect({ dialect: 'postgresql', query }, { feed: 'inboxes', table: 'messages', counter: 'inbox' });`;
    expect(await node([save('mark.js', program)])).to.equal('true');
    const options = { bundle: true, platform: 'node', format: 'esm' } as const;
    await build({ ...options, entryPoints: [join(folder, 'mark.js')], outfile: join(at, 'mark.mjs') });
    expect(await node(['mark.mjs'], { at })).to.equal('true');
  });

  it('has the module for devices', async () => {
    const program = "import * as device from 'seqsvr-client/device'; console.log(Object.keys(device).join());";
    expect(await node([save('device.js', program)])).to.equal('Copy,SyncRefused,follow');
  });

  it("works under Node's permission model", async () => {
    const flag = process.allowedNodeEnvironmentFlags.has('--permission') ? '--permission' : '--experimental-permission';
    const net = process.allowedNodeEnvironmentFlags.has('--allow-net') ? ['--allow-net'] : [];
    expect(await node([flag, ...net, `--allow-fs-read=${folder}`, save('program.js', PROGRAM)])).to.equal(NUMBERS);
  });

  it('connects and calls while the event loop is repeatedly blocked beyond the attempt timeout', async () => {
    const program = `import { SeqClient } from 'seqsvr-client';${USE}
      const client = SeqClient.lazy(OPTIONS);
      client.on('endpoint', ({ state }) => console.log(state));
      const slice = () => {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_100);
        setImmediate(slice);
      };
      setImmediate(slice);
      console.log((await Promise.all([client.next(process.env.UID), client.advance(1_000, 9n)])).join());
      process.exit();`;
    expect(await node([save('busy.js', program)], { losesReply: false })).to.equal('1,9');
  });

  describe('under fake timers', () => {
    const FAKES = {
      'node:test': `import { mock } from 'node:test';
        const [enable, disable] = [() => mock.timers.enable(), () => mock.timers.reset()];`,
      sinon: `import FakeTimers from '@sinonjs/fake-timers';
        let fake;
        const [enable, disable] = [() => (fake = FakeTimers.install({ toNotFake: ['nextTick'] })),
          () => fake.uninstall()];`,
    };
    /** Turns the fakes on before one of the steps, and later times out with real timers. */
    const stepsOf = (first: string): string => `
      if ('${first}' === 'import') enable();
      const { SeqClient } = await import('seqsvr-client');
      if ('${first}' === 'connect') enable();
      const client = await SeqClient.connect(OPTIONS);
      if ('${first}' === 'call') enable();
      const numbers = await use(client);
      disable();
      const code = await client.nextMany([1_001, 1_002], { timeoutMs: 50 }).then(([{ code }]) => code);
      const result = [numbers, code, await client.next(process.env.UID)].join();
      await client.close();`;

    for (const first of ['import', 'connect', 'call']) {
      for (const [name, fakes] of Object.entries(FAKES)) {
        it(`works if the fake timers of ${name} are enabled before the ${first}`, async () => {
          expect(await node([save('fake.js', `${fakes}${USE}${stepsOf(first)}console.log(result);`)])).to.equal(
            `${NUMBERS},TIMEOUT,10`,
          );
        });
      }
    }

    for (const first of ['import', 'call']) {
      it(`works if the fake timers of Vitest are enabled before the ${first}`, async () => {
        const test = `import { expect, test, vi } from 'vitest';${USE}
          const [enable, disable] = [() => vi.useFakeTimers(), () => vi.useRealTimers()];
          test('takes numbers', async () => {${stepsOf(first)}
            expect(result).toBe('${NUMBERS},TIMEOUT,10');
          }, 60_000);`;
        expect(await node([join('node_modules', 'vitest', 'vitest.mjs'), 'run', save('fake.test.js', test)])).to.match(
          /Tests +1 passed \(1\)/,
        );
      });
    }
  });
});
