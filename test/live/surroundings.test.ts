import { readdirSync, writeFileSync } from 'node:fs';
import { get } from 'node:https';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { expect } from 'chai';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode, type ServedOptions } from '../harness/cluster/served-node.ts';
import { ca, leaf, today, yesterday } from '../harness/fixtures/certificates.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { type Env, run } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { eventually, untilTrue } from '../harness/until.ts';
import { buildShim, whyNoShim } from '../harness/processes/faulty-disk.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const { store, redis, admin, http } = SERVE_OFFSETS;

/** Runs a command on a new terminal whose output is stopped, as after Ctrl-S. */
const ON_STOPPED_TERMINAL = `
import os, sys, termios
master, slave = os.openpty()
os.set_inheritable(master, True)
termios.tcflow(slave, termios.TCOOFF)
for fd in range(3): os.dup2(slave, fd)
os.execv(sys.argv[1], sys.argv[1:])`;

describe('a node in faulty surroundings', function () {
  this.timeout(180_000);
  let folder: string;
  let port: number;
  const nodes: ServedNode[] = [];

  beforeEach(async () => {
    folder = temporaryFolder();
    port = await freeServePort();
    // With TLS, seqctl needs the token in the data directory.
    process.env['SEQSVR_DATA'] = join(folder, 'data');
  });
  afterEach(async () => {
    for (const node of nodes.splice(0)) await node.stop('SIGKILL');
    delete process.env['SEQSVR_DATA'];
  });

  const at = (offset: number): string => `127.0.0.1:${port + offset}`;
  const increment = () => new RespClient(at(redis)).say('INCR orders');
  const status = () => runProgram(PROGRAM, ['cluster', 'status', '--endpoints', at(store)]);

  function launch(options: ServedOptions, flags: readonly string[] = []): ServedNode {
    const node = new ServedNode(['serve', '--data', join(folder, 'data'), '--port', String(port), ...flags], options);
    nodes.push(node);
    return node;
  }

  async function serve(...args: Parameters<typeof launch>): Promise<ServedNode> {
    const node = launch(...args);
    await node.logged('processReady');
    return node;
  }

  it('starts, serves and stops while its terminal is stopped', async function () {
    if (findProgram('python3') === undefined) skip(this, 'python3 is not installed');
    const node = launch({ prefix: ['python3', '-c', ON_STOPPED_TERMINAL] });
    // The harness cannot see in the log that the node waits for its cluster.
    const created = await runProgram(PROGRAM, ['cluster', 'create', '--yes', '--endpoints', at(store)]);
    expect(created.code, created.stderr).to.equal(0);
    await eventually('the node serves', async () => expect(await increment()).to.be.a('bigint'));
    expect(await node.stop()).to.equal(0);
  });

  it('keeps descriptors for files and other ports when callers exceed its file limit', async function () {
    if (findProgram('prlimit') === undefined) skip(this, 'prlimit is not installed');
    const node = await serve({ prefix: ['prlimit', '--nofile=256'] });
    const callers = Array.from({ length: 400 }, () => new RespClient(at(redis)));
    const replies = await Promise.all(callers.map((caller) => caller.say('INCR orders')));
    const servedCount = replies.filter((reply) => typeof reply === 'bigint').length;
    expect(servedCount).to.be.at.least(100);
    expect(readdirSync(`/proc/${node.pid}/fd`).length).to.be.below(200);
    expect((await fetch(`http://${at(admin)}/readyz`)).status).to.equal(200);
    expect((await status()).code).to.equal(0);
    for (const { socket } of callers) socket.destroy();
    await eventually('a new caller is served', async () => expect(await increment()).to.be.a('bigint'));
  });

  it('fails readiness and cluster status, but not liveness, until its expired certificate is renewed', async () => {
    const install = async (validity: typeof today): Promise<string[]> => {
      const files = { ca: ca.cert, ...(await leaf({ role: 'gateway', name: 'node' }, { validity })) };
      for (const [name, pem] of Object.entries(files)) writeFileSync(join(folder, name), pem);
      return Object.keys(files).flatMap((name) => [`--tls-${name}`, join(folder, name)]);
    };
    // Like the health checks of most load balancers, these probes do not verify the server's certificate.
    const tls = { ...(await leaf({ role: 'client', name: 'probe' })), host: '127.0.0.1', rejectUnauthorized: false };
    const probe = (offset: number, path: string) =>
      new Promise((resolve, reject) => {
        const options = { ...tls, port: port + offset, path, agent: false };
        get(options, (response) => resolve(response.resume().statusCode)).on('error', reject);
      });
    const readiness = () => Promise.all([probe(admin, '/readyz'), probe(admin, '/primary'), probe(http, '/readyz')]);
    const ping = () => new RespClient(connect({ ...tls, port: port + redis })).send('PING\r\n');

    await serve({}, await install(yesterday));
    expect(await readiness()).to.deep.equal([503, 503, 503]);
    expect(await ping()).not.to.match(/PONG/);
    expect(await probe(admin, '/livez')).to.equal(200);
    const { code, stdout, stderr } = await status();
    expect(code).to.equal(4);
    expect(stdout + stderr).to.include('the certificate of alloc-1 has expired');

    await install(today);
    await eventually('the node is ready', async () => expect(await readiness()).to.deep.equal([200, 200, 200]));
    expect(await ping()).to.match(/PONG/);
    expect((await status()).code).to.equal(0);
  });

  describe('on a system that lacks a feature', () => {
    let env: Env;

    beforeEach(function () {
      const why = whyNoShim();
      if (why !== undefined) skip(this, why);
      env = { LD_PRELOAD: buildShim(folder, 'missing-feature'), MISSING_FEATURES: folder, UV_USE_IO_URING: '0' };
    });

    const remove = (feature: string): void => writeFileSync(join(folder, feature), '');

    it('keeps serving and restarts once /proc/uptime is unreadable, and a client still writes', async () => {
      const node = await serve({ env }, ['--log-level', 'debug']);
      remove('uptime');
      const from = node.stderr.length;
      await untilTrue(() => node.stderr.slice(from).split('"leaseRenewed"').length > 2);
      expect(await increment()).to.equal(1n);
      expect(await node.stop()).to.equal(0);
      expect(node.stderr).not.to.include('clockJumped');
      await serve({ env });
      const program = `import { SeqClient } from './src/client/client.ts';
        const client = await SeqClient.connect({ endpoints: ['${at(0)}'] });
        await client.key('orders').write(async (seq) => console.log(String(seq)));
        await client.close();`;
      expect(await run([process.execPath, '--input-type=module', '-e', program], { env })).to.equal('2\n');
    });

    it('needs no hard links', async () => {
      remove('links');
      await serve({ env });
      expect(await increment()).to.equal(1n);
    });

    for (const [feature, name] of Object.entries({
      locks: 'file locks',
      sync: 'syncing a file',
      'directory-sync': 'syncing a directory',
      rename: 'renaming a file',
      mmap: 'mapping a file',
    })) {
      it(`reports a file system that does not support ${name}, and leaves the data usable`, async () => {
        for (const seq of [1n, 2n]) {
          // A new database has no file to map.
          if (feature !== 'mmap' || seq > 1n) {
            remove(feature);
            const refused = launch({ env });
            expect(await refused.ended(), refused.stderr).to.be.oneOf([1, 2]);
            expect(refused.stderr).to.include(`does not support ${name}`);
          }
          const node = await serve({});
          expect(await increment()).to.equal(seq);
          await node.stop();
        }
      });
    }
  });
});
