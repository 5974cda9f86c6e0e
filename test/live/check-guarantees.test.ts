import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../src/base/clock.ts';
import { TcpProxy } from '../../src/cli/dev/proxy.ts';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { untilTrue } from '../harness/until.ts';

describe('seqctl check guarantees', function () {
  this.timeout(120_000);
  const stops: (() => Promise<unknown>)[] = [];
  let history: string;

  beforeEach(() => (history = join(temporaryFolder(), 'run.jsonl')));
  afterEach(() => Promise.all(stops.splice(0).map((stop) => stop())));

  async function serve(port: number, data = temporaryFolder()): Promise<ServedNode> {
    const node = new ServedNode(['serve', '--data', data, '--port', `${port}`]);
    stops.push(() => node.stop('SIGKILL'));
    await node.logged('processReady');
    return node;
  }

  const argsFor = (port: number, ...flags: string[]) =>
    ['check', 'guarantees', '--endpoints', `127.0.0.1:${port}`, '--history', history].concat(flags);
  const numberCount = () => (existsSync(history) ? readFileSync(history, 'utf8').split('"numbers"').length - 1 : 0);

  it('reports a crash in its timeline, and gives its verdict after Ctrl-C', async () => {
    const [port, data] = [await freeServePort(), temporaryFolder()];
    const node = await serve(port, data);
    const check = new ServedNode(argsFor(port, '--duration', '1h', '--timeout', '1s'));
    stops.push(() => check.stop('SIGKILL'));
    await untilTrue(() => numberCount() > 50);
    await node.stop('SIGKILL');
    await untilTrue(() => readFileSync(history, 'utf8').includes('"error"'));
    const before = numberCount();
    await serve(port, data);
    await untilTrue(() => numberCount() > before + 50);
    expect(await check.stop('SIGINT'), check.stderr).to.equal(130);
    expect(check.stdout).to.match(/^OK: operations \d+, uids 0, keys 3,/);
    expect(check.stderr).to.match(/counters jumped by up to \d+; \d+ failed, the first with /);
    expect(readFileSync(history.replace('.jsonl', '.html'), 'utf8')).to.include('counters jumped');
    expect((await runProgram(PROGRAM, ['verify', '--history', history])).code).to.equal(0);
  });

  it('finds the repeats of two clusters behind one address', async () => {
    const ports = [await freeServePort(), await freeServePort()];
    await Promise.all(ports.map((port) => serve(port)));
    let turn = 0;
    const targets = () => [ports[turn++ % ports.length]!];
    const proxy = await TcpProxy.open({ port: 0, clock: systemClock, targets });
    stops.push(() => proxy.close());
    const { code, stdout, stderr } = await runProgram(PROGRAM, argsFor(proxy.port, '--duration', '6s', '-o', 'json'));
    expect(code, stderr).to.equal(1);
    const { verdict, violationCounts, timeline } = JSON.parse(stdout);
    expect(verdict).to.equal('VIOLATED');
    expect(violationCounts.uniqueness).to.be.above(0);
    expect(readFileSync(timeline, 'utf8')).to.include('uniqueness: key');
  });

  it('gives no verdict without a cluster, and keeps an existing history', async () => {
    const port = await freeServePort();
    expect(await runProgram(PROGRAM, argsFor(port))).to.include({ code: 3, stdout: '' });
    expect(existsSync(history)).to.equal(false);
    await serve(port);
    writeFileSync(history, 'earlier');
    expect((await runProgram(PROGRAM, argsFor(port))).stderr).to.include('--history must be a new file');
    expect(readFileSync(history, 'utf8')).to.equal('earlier');
  });

  it('refuses a run whose history would not fit into memory', async () => {
    const { code, stderr } = await runProgram(PROGRAM, argsFor(1, '--duration', '24h', '--rate', '100'));
    expect(code).to.equal(2);
    expect(stderr).to.include('--rate must be at most 5 for 24h, got 100');
  });
});
