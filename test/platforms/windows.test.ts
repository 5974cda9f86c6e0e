import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, win32 } from 'node:path';
import { expect } from 'chai';
import { programVersion } from '../../src/daemon/version.ts';
import { blocksOf } from '../harness/blocks.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { pathsBelow } from '../harness/platform.ts';
import { freeDevPort } from '../harness/ports.ts';
import { run } from '../harness/processes/run.ts';
import { need } from '../harness/processes/tools.ts';
import { skip } from '../harness/skip.ts';
import { eventually } from '../harness/until.ts';
import { CHECKOUT, STEP_LIMIT_MS, WINE, type WindowsProgram, Wine } from './wine.ts';

const NPM = ['node', 'C:\\node\\node_modules\\npm\\bin\\npm-cli.js'];
const RELEASE = `seqsvr-server-${programVersion()}.tgz`;
/** libuv's UV_FS_O_EXLOCK, which opens a file without sharing it. */
const UNSHARED = 0x10000000;

describe('Node for Windows under Wine, in a path with spaces and accented letters', function () {
  this.timeout(2 * STEP_LIMIT_MS).bail(true);
  let wine: Wine;
  let port: number;
  let restore: string;
  const at = (path: string): string => join(wine.checkout, path);
  const seqctl = (line: string, code = 0): Promise<string> =>
    wine.start(['cmd', '/c', 'bin\\seqctl.cmd', ...line.split(' ')]).output(code);
  const ask = (line: string): Promise<string> => seqctl(`${line} --quiet --timeout 1m --endpoints 127.0.0.1:${port}`);
  const serve = (): WindowsProgram => wine.start(['node', 'bin/seqsvr', 'serve', '--data=data', `--port=${port}`]);

  async function whileServing<Value>(act: () => Promise<Value>): Promise<Value> {
    const node = serve();
    await ask('cluster create --yes');
    await node.prints('processReady');
    const value = await act();
    await node.pressCtrlC();
    await node.output();
    return value;
  }

  before(async function () {
    if (!existsSync(WINE) || process.arch !== 'x64') skip(this, 'Wine for x64 is not installed: run .ci/install');
    for (const tool of ['git', 'ld']) need(this, tool);
    [wine, port] = [new Wine(), await freeDevPort()];
    await wine.install();
  });
  after(() => wine?.remove());

  it('installs, builds and runs the quick start, and prints commands for PowerShell', async () => {
    const cluster = wine.start([...NPM, 'start', '--', `--port=${port}`]);
    const banner = await cluster.prints('Ctrl-C stops');
    const program = win32.join('C:', CHECKOUT, 'bin/seqctl');
    for (const command of [`node '${program}' `, 'curl.exe ', 'Stop-Process ', '$env:SEQSVR_ENDPOINTS = '])
      expect(banner).to.include(`\n  ${command}`);

    const first = blocksOf(readFileSync('README.md', 'utf8')).find(({ text }) => text.includes('.next()'))!;
    writeFileSync(at('first.mjs'), first.text.replace('7070', String(port)));
    expect(await wine.start(['node', 'first.mjs']).output()).to.equal('1n');
    expectSeq(await ask('seq next --key order-2026'), '2');
    const reply = await fetch(/curl\.exe -X POST (\S+)/.exec(banner)![1]!, { method: 'POST' });
    expect(await reply.json()).to.include({ seq: '1' });
    await cluster.pressCtrlC();
    await eventually('the cluster has stopped', () => expect(existsSync(at('seqsvr-data/pid'))).to.equal(false));
  });

  it('serves, saves a snapshot, and continues without a gap after Ctrl-C', async () => {
    await whileServing(async () => {
      expectSeq(await ask('seq next 42'), '1');
      const { clusterId } = JSON.parse(await ask('snapshot save seq.snap -o json'));
      restore = `snapshot restore seq.snap --bump 100000000 --confirm ${clusterId}`;
    });
    expectSeq(await whileServing(() => ask('seq next 42')), '2');
  });

  it('neither quarantines nor loses data while another program holds one of its files', async () => {
    for (const pattern of [/\.log$/, /^MANIFEST/, /^CURRENT/, /\.ldb$/]) {
      const name = readdirSync(at('data/store-1/db')).find((each) => pattern.test(each))!;
      const hold = `fs.openSync('data/store-1/db/${name}', ${UNSHARED}); setInterval(console.log, 100, 'holding')`;
      const scanner = wine.start(['node', '-e', hold]);
      await scanner.prints('holding');
      const node = serve();
      expect(await node.prints(name)).not.to.include('quarantined');
      await node.output(1);
      await scanner.pressCtrlC();
    }
    expectSeq(await whileServing(() => ask('seq next 42')), '3');
  });

  it('restores a node, but not while it runs', async () => {
    // At its old port, the restore would find the node without looking at the lock.
    port = await freeDevPort();
    expect(await whileServing(() => seqctl(`${restore} --data data`, 2))).to.include('is in use');
    await seqctl(`${restore} --data data`);
    expect(Number(await whileServing(() => ask('seq next 42')))).to.be.above(100_000_000);
  });

  it('packs a release and writes bundles that suit Linux machines', async () => {
    await wine.start([...NPM, 'run', 'pack:server']).output();
    const listing = await run(['tar', '-tvf', at(RELEASE), '--wildcards', '*/bin/seqctl', '*/systemd/install.sh']);
    expect(listing.match(/^\S+/gm)).to.deep.equal(['-rwxr-xr-x', '-rwxr-xr-x']);

    const flags = `--out nodes --release ${RELEASE} --hosts a.example,b.example,c.example`;
    for (const command of ['init --tls --save-context prod', restore]) {
      await seqctl(`${command} ${flags}`);
      const files = pathsBelow(at('nodes/hosts')).filter((path) => /example\/etc\/(\w+\.yaml|environment)/.test(path));
      expect(files).to.have.length(9);
      for (const file of files)
        expect(readFileSync(at(`nodes/hosts/${file}`), 'utf8'), file)
          .to.include('/etc/seqsvr/tls/')
          .and.not.to.match(/[\\\r]|C:/);
    }
  });
});
