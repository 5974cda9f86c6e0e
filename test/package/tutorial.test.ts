import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { expect } from 'chai';
import { DEFAULT_PORT } from '../../src/cli/connect/connection.ts';
import { blocksOf } from '../harness/blocks.ts';
import { freeServePort } from '../harness/cluster/served-node.ts';
import { projectRoot } from '../harness/project-root.ts';
import { freePort } from '../harness/ports.ts';
import { launchChromium } from '../harness/processes/chromium.ts';
import { eventually, pause, until } from '../harness/until.ts';
import { packedPackage } from './installation.ts';
import { atEnd, environment } from './project.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const PAGE = readFileSync(join(projectRoot, 'docs/tutorial.md'), 'utf8');
const OUTPUT_LIMIT_MS = 120_000;
/** A reader leaves the node down for longer than the write timeout, which must not change the numbers. */
const DOWNTIME_MS = 15_000;

describe('the tutorial', function () {
  this.timeout(600_000);

  it('prints what the page shows at each step, from the packed archive', async () => {
    const [folder, port, { file }] = [temporaryFolder(), await freeServePort(), await packedPackage()];
    copyFileSync(file, join(folder, basename(file)));
    const address = `127.0.0.1:${port}`;
    const env = {
      ...environment(folder),
      SEQSVR_PORT: String(port),
      SEQSVR_ENDPOINTS: address,
    };

    const [server, commands, laptop, web] = [
      new Terminal(folder, env),
      new Terminal(folder, env),
      new Terminal(folder, env),
      new Terminal(folder, env),
    ];
    const webPort = String(await freePort());
    const lines = PAGE.split('\n');
    for (const block of blocksOf(PAGE)) {
      const text = block.text.replaceAll(`127.0.0.1:${DEFAULT_PORT}`, address).replaceAll('8080', webPort);
      if (block.language === 'js') {
        writeFileSync(join(folder, /^\/\/ (\w+\.mjs)\n/.exec(text)![1]!), text);
        continue;
      }
      if (lines[block.line - 2] === '<!-- browser -->') {
        await expectShown(`http://127.0.0.1:${webPort}`, text);
        continue;
      }
      const number = /^<!-- terminal (\d) -->$/.exec(lines[block.line - 2]!)?.[1];
      const terminal =
        [server, commands, laptop, web][Number(number) - 1] ?? expect.fail(`line ${block.line}: no terminal`);
      if (terminal === web) await laptop.close();
      if (block.language === 'sh') terminal.type(text.replace('PID', () => /"pid":(\d+).*\n$/.exec(server.shown)![1]!));
      else await terminal.expectNext(text);
      if (text.startsWith('kill ')) await pause(DOWNTIME_MS);
    }
    await Promise.all([commands.close(), web.close()]);
    expect([commands.unread, laptop.unread, web.unread]).to.deep.equal(['', '', '']);
  });
});

/** Without Chromium, it checks the rows that the page would get. */
async function expectShown(url: string, expected: string): Promise<void> {
  await using browser = await launchChromium();
  const tab = await browser?.newPage();
  await tab?.goto(url);
  const fetched = async () =>
    ((await (await fetch(`${url}/sync`)).json()) as { rows: { body: string }[] }).rows
      .map(({ body }) => body)
      .join('\n');
  await eventually('the page shows the messages', async () =>
    expect(await (tab?.textContent('pre') ?? fetched())).to.equal(expected),
  );
}

/** A shell that runs the lines typed into it one after another, with stdout and stderr in one stream. */
class Terminal {
  /** The output that has matched the page so far. */
  shown = '';
  unread = '';
  readonly #shell: ChildProcessWithoutNullStreams;
  readonly #closed: Promise<unknown>;
  #isClosed = false;

  constructor(cwd: string, env: Record<string, string>) {
    this.#shell = spawn('sh', [], { cwd, env, detached: true });
    this.#closed = once(this.#shell, 'close');
    this.#shell.stdout.setEncoding('utf8').on('data', (text: string) => (this.unread += text));
    this.#shell.stdin.write('exec 2>&1\n');
    atEnd(() => this.close());
  }

  type(commands: string): void {
    this.#shell.stdin.write(`{ ${commands}\n} < /dev/null\n`);
  }

  /** Waits until the unread output begins with these lines. `…` stands for any text, and alone for any lines. */
  async expectNext(expected: string): Promise<void> {
    const literal = (text: string): string => text.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&');
    const lines = expected.split('\n').map((line) => (line === '…' ? '(?:.*\n)*?' : `${literal(line)}\n`));
    const pattern = new RegExp(`^${lines.join('').replaceAll('…', '.*')}`);
    const [match] = await until(`the terminal shows\n${expected}\n`, OUTPUT_LIMIT_MS, () => {
      return pattern.exec(this.unread) ?? expect.fail(`it shows\n${this.unread}`);
    });
    this.shown += match;
    this.unread = this.unread.slice(match.length);
  }

  async close(): Promise<void> {
    if (!this.#isClosed) process.kill(-this.#shell.pid!, 'SIGKILL');
    this.#isClosed = true;
    await this.#closed;
  }
}
