import { existsSync, mkdirSync, renameSync, readdirSync, rmSync, writeFileSync, copyFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { Client, credentials, Metadata } from '@grpc/grpc-js';
import { expect } from 'chai';
import { systemClock as clock, systemClock } from '../../src/base/clock.ts';
import { refusalOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { ChannelPool } from '../../src/rpc/client/channel-pool.ts';
import { AdminServiceService as Admin } from '../../src/rpc/gen/seqsvr/v1/admin.ts';
import { RouteServiceService as Route } from '../../src/rpc/gen/seqsvr/v1/seq.ts';
import { runProgram, TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode, type ServedOptions } from '../harness/cluster/served-node.ts';
import { ca, leaf } from '../harness/fixtures/certificates.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { FaultyProxy } from '../harness/network/faulty-proxy.ts';
import { Network } from '../harness/network/network.ts';
import { familyOf } from '../harness/processes/process-figures.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { until, untilTrue } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { scaled } from '../harness/slowdown.ts';
import { EXIT } from '../../src/daemon/exit.ts';
import { once } from 'node:events';
import { GrpcChannel } from '../../src/rpc/client/channel.ts';
import { PeerServiceService } from '../../src/rpc/gen/seqsvr/v1/raft.ts';
import { PACKAGED_PROGRAM } from '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const { store, redis, admin, http } = SERVE_OFFSETS;
/** How long `docker stop` waits by default before it kills a container. */
const CONTAINER_STOP_MS = 10_000;
const STOP_LIMIT_MS = scaled(CONTAINER_STOP_MS / 2, { atMostMs: CONTAINER_STOP_MS });

describe('seqsvr serve', function () {
  this.timeout(120_000);
  let folder: string;
  let data: string;
  let port: number;
  const cleanups: (() => unknown)[] = [];

  beforeEach(async () => {
    folder = temporaryFolder();
    data = join(folder, 'data');
    port = await freeServePort();
  });
  afterEach(async () => {
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  });

  const at = (offset: number): string => `127.0.0.1:${port + offset}`;

  function launch(flags: readonly string[] = [], { env, ...options }: ServedOptions = {}): ServedNode {
    const variables = { SEQSVR_DATA: data, SEQSVR_PORT: String(port), ...env };
    const node = new ServedNode(['serve', ...flags], { ...options, env: variables });
    cleanups.push(() => node.stop('SIGKILL'));
    return node;
  }

  async function serve(...args: Parameters<typeof launch>): Promise<ServedNode> {
    const node = launch(...args);
    await node.logged('processReady');
    return node;
  }

  async function expectRefusal(node: ServedNode, code: number, message: string): Promise<void> {
    expect(await node.ended(), node.stderr).to.equal(code);
    expect(node.stderr).to.include(message);
  }

  async function clientOf(address: string): Promise<SeqClient> {
    const client = await SeqClient.connect({ endpoints: [address], timeoutMs: 20_000 });
    cleanups.push(() => client.close());
    return client;
  }

  async function seqctl(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await runProgram(PROGRAM, args);
    expect(code, stdout + stderr).to.equal(0);
    return stdout.trim();
  }

  it('continues exactly after a stop under load, and repeats no number after kill -9', async () => {
    const seqs: bigint[] = [];
    for (const signal of ['SIGTERM', 'SIGKILL', 'SIGTERM'] as const) {
      const node = await serve();
      const caller = new RespClient(at(redis));
      const calling = (async () => {
        while (!caller.socket.destroyed) {
          const seq = await caller.say('INCR orders');
          if (typeof seq === 'bigint') seqs.push(seq);
        }
      })();
      const count = seqs.length + 500;
      await untilTrue(() => seqs.length > count);
      const beganMs = performance.now();
      expect(await node.stop(signal)).to.equal(signal === 'SIGKILL' ? signal : 0);
      expect(performance.now() - beganMs, 'the stop').to.be.below(STOP_LIMIT_MS);
      await calling;
      const repeated = seqs.filter((seq, index) => seq <= (seqs[index - 1] ?? 0n));
      expect(repeated, violation('numbers were repeated')).to.deep.equal([]);
      if (signal === 'SIGKILL') expect(seqs.at(-1), 'the clean restart left no gap').to.equal(BigInt(seqs.length));
    }
  });

  it('shows both roles in its metrics and console, and passes cluster status', async () => {
    await serve();
    await (await clientOf(at(0))).next(42n);
    const get = async (path: string) => (await fetch(`http://${at(admin)}${path}`)).text();
    expect(await get('/readyz')).to.equal('ok\n');
    expect(await get('/primary')).to.equal('ok\n');
    expect(await get('/metrics'))
      .to.include('seqsvr_raft_members 1')
      .and.include('seqsvr_share_refusals_total');
    expect(await get('/console/api/overview'))
      .to.include('store-1')
      .and.include('alloc-1');
    for (const offset of [0, store]) await seqctl('cluster', 'status', '--endpoints', at(offset));
  });

  it('refuses a second process on its directory, and moves to any free port with --port 0', async () => {
    const first = await serve();
    for (const flags of [[], ['--port', '0']]) await expectRefusal(launch(flags), 2, 'in use by another seqsvr');
    expect(await (await clientOf(at(0))).next(42n)).to.equal(1n);
    await first.stop();
    const second = await serve(['--port', '0']);
    await untilTrue(() => second.stdout !== '');
    const addresses = JSON.parse(second.stdout) as { grpc: string };
    expect(addresses).to.have.keys('grpc', 'redis', 'http', 'admin', 'store');
    expectSeq(await (await clientOf(addresses.grpc)).next(42n), 2n);
    await seqctl('cluster', 'status', '--endpoints', addresses.grpc);
  });

  it('refuses unsafe or invalid flags before it creates anything', async () => {
    const open = ['--host', '0.0.0.0'];
    await expectRefusal(launch(open), 2, 'or --insecure');
    await expectRefusal(launch(open, { env: { SEQSVR_INSECURE: 'false' } }), 2, 'or --insecure');
    await expectRefusal(launch(['--tls-cert', 'node.crt']), 2, 'TLS needs all of');
    await expectRefusal(launch(['--port', '65530']), 2, '--port must be');
    expect(existsSync(data)).to.equal(false);
  });

  it('refuses a directory with other files, one whose store is lost, and one of a larger cluster', async () => {
    mkdirSync(join(data, 'store-2'), { recursive: true });
    await expectRefusal(launch(), 2, 'it is not empty');
    mkdirSync(join(data, 'alloc-1'));
    await expectRefusal(launch(), 5, 'has lost its data');
    const cluster = await TestCluster.start({ allocs: 1, combined: true });
    cleanups.push(() => cluster.dispose());
    await cluster.stopAll();
    await expectRefusal(launch(['--data', cluster.path('')]), 5, 'a cluster of 3 stores');
  });

  it('warns of an empty directory only on the first start, and continues with --require-data', async () => {
    const first = await serve([], { env: { SEQSVR_REQUIRE_DATA: 'false' } });
    expect(await first.logged('noCluster')).to.include({ level: 'warn', dataDir: join(data, 'store-1') });
    expect(await new RespClient(at(redis)).say('INCR orders')).to.equal(1n);
    await first.stop();
    const second = await serve(['--require-data']);
    expect(second.stderr).not.to.include('noCluster');
    expect(first.stderr).not.to.include('passwordIgnored');
    expect(await new RespClient(at(redis)).say('INCR orders'), violation('a number was repeated')).to.equal(2n);
    await second.stop();
    for (const lost of ['alloc-1', 'store-1/db', 'store-1/marker']) rmSync(join(data, lost), { recursive: true });
    expect((await launch(['--require-data']).logged('quarantined'))['advice']).to.include('snapshot restore');
  });

  it('exits with 5 on a missing directory with --require-data or its variable', async () => {
    await expectRefusal(launch(['--require-data']), 5, 'holds no cluster');
    await expectRefusal(launch([], { env: { SEQSVR_REQUIRE_DATA: 'true' } }), 5, 'holds no cluster');
    await expectRefusal(launch([], { env: { SEQSVR_REQUIRE_DATA: 'maybe' } }), 2, 'must be true or false');
    expect(readdirSync(folder)).to.deep.equal([]);
  });

  it('creates its data, a snapshot and a restored directory for their owner only', async function () {
    if (process.platform === 'win32') skip(this, 'Windows has no modes');
    const [snapshot, restored] = [join(folder, 'seq.snap'), join(folder, 'new', 'data')];
    const node = await serve();
    await seqctl('seq', 'next', '1', '--endpoints', at(0));
    const { clusterId } = JSON.parse(await seqctl('snapshot', 'save', snapshot, '--endpoints', at(0), '-o', 'json'));
    await node.stop();
    await seqctl('snapshot', 'restore', snapshot, '--data', restored, '--bump', 'auto', '--confirm', clusterId);
    const parts = ['', 'store-1', 'store-1/db', 'alloc-1'];
    const paths = [snapshot, ...[data, restored].flatMap((root) => parts.map((part) => join(root, part)))];
    expect(paths.filter((path) => (statSync(path).mode & 0o077) !== 0)).to.deep.equal([]);
  });

  it('with TLS, serves only callers that have a certificate', async () => {
    const files = { ca: ca.cert, ...(await leaf({ role: 'gateway', name: 'node' })) };
    for (const [name, pem] of Object.entries(files)) writeFileSync(join(folder, name), pem);
    await serve(Object.keys(files).flatMap((name) => [`--tls-${name}`, join(folder, name)]));
    const tls = { ca: ca.cert, ...(await leaf({ role: 'client', name: 'orders' })) };
    await using client = await SeqClient.connect({ endpoints: [at(0)], tls });
    expect(await client.key('orders').next({ strict: true })).to.equal(1n);
    const incr = (options: object) =>
      new RespClient(connect({ host: '127.0.0.1', port: port + redis, ...options })).say('INCR orders');
    expect(await incr({ ca: ca.cert })).to.match(/^-NOAUTH/);
    expect(await incr(tls)).to.equal(2n);
    for (const offset of [admin, http])
      expect(await fetch(`http://${at(offset)}/`).catch(() => 'closed')).to.equal('closed');
    expect((await runProgram(PROGRAM, ['seq', 'next', '1', '--endpoints', at(0), '--timeout', '1s'])).code).to.equal(3);
    const operator = { ca: ca.cert, ...(await leaf({ role: 'admin', name: 'carol' })) };
    for (const [name, pem] of Object.entries(operator)) writeFileSync(join(folder, `client-${name}`), pem);
    const flags = Object.keys(tls).flatMap((name) => [`--${name}`, join(folder, `client-${name}`)]);
    await seqctl('cluster', 'status', '--endpoints', at(0), ...flags);
    await seqctl('snapshot', 'save', join(folder, 'seq.snap'), '--endpoints', at(0), ...flags);
  });

  it('with TLS, opens its loopback ports only to a user who can read its data directory', async () => {
    const files = { ca: ca.cert, ...(await leaf({ role: 'gateway', name: 'node' })) };
    for (const [name, pem] of Object.entries(files)) writeFileSync(join(folder, name), pem);
    const tlsFlags = Object.keys(files).flatMap((name) => [`--tls-${name}`, join(folder, name)]);
    const exitOf = async (args: readonly string[], dataDir: string): Promise<unknown> =>
      new ServedNode([...args, '--timeout', '10s'], { env: { SEQSVR_DATA: dataDir } }).ended();
    const commands = [
      ['snapshot', 'schedule', '--once', '--dir', folder, '--endpoints', at(store)],
      ['route', 'show', '--endpoints', at(store)],
      ['seq', 'advance', '42', '--to', '5000', '--endpoints', at(21)],
    ];
    const tokenFile = join(data, 'local-token');

    const first = await serve(tlsFlags);
    for (const args of commands) expect(await exitOf(args, folder), args.join(' ')).to.equal(EXIT.denied);
    const peer = new GrpcChannel({ address: at(11), clock: systemClock });
    cleanups.push(() => peer.close());
    const [refusal] = await once(peer.duplexStream(PeerServiceService.deliver), 'error');
    expect(peer.errorOf(refusal).code).to.equal('UNAUTHENTICATED');
    for (const args of commands) expect(await exitOf(args, data), args.join(' ')).to.equal(0);
    if (process.platform !== 'win32') expect(statSync(tokenFile).mode & 0o777).to.equal(0o600);
    copyFileSync(tokenFile, join(folder, 'local-token'));
    await first.stop();

    const second = await serve(tlsFlags);
    expect(await exitOf(commands[1]!, folder), 'the token of an earlier start').to.equal(EXIT.denied);
    await second.stop();
    expect(first.stderr + second.stderr).to.not.include('passwordIgnored');

    await serve();
    expect(await exitOf(commands[1]!, folder), 'without TLS').to.equal(0);
    expect(existsSync(tokenFile)).to.equal(false);
  });

  it('with TLS, lets only a user who can read its data directory create its cluster', async () => {
    const files = { ca: ca.cert, ...(await leaf({ role: 'gateway', name: 'node' })) };
    for (const [name, pem] of Object.entries(files)) writeFileSync(join(folder, name), pem);
    const tlsFlags = Object.keys(files).flatMap((name) => [`--tls-${name}`, join(folder, name)]);
    const node = launch(tlsFlags, { staysEmpty: true });
    await node.logged('noCluster');
    const create = () => new ServedNode(['cluster', 'create', '--yes', '--endpoints', at(store)]).ended();
    const [tokenFile, hidden] = [join(data, 'local-token'), join(folder, 'hidden')];
    renameSync(tokenFile, hidden);
    expect(await create()).to.equal(EXIT.denied);
    renameSync(hidden, tokenFile);
    expect(await create()).to.equal(0);
    await node.logged('processReady');
  });

  it("serves the frames of its main port on the AllocSvr's own path, and shows no other address", async () => {
    await serve();
    const client = await clientOf(at(0));
    const frameCount = async () => {
      const page = await (await fetch(`http://${at(admin)}/metrics`)).text();
      return Number(/^seqsvr_alloc_frames_total (\d+)/m.exec(page)![1]);
    };
    await client.next(42);
    const before = await frameCount();
    for (let count = 0; count < 10; count++) await client.next(42);
    expect(await frameCount()).to.equal(before + 10);
    // A newer routing table must not reach the client with a reply.
    await seqctl('lease', 'set', '--write-timeout', '20s', '--yes', '--endpoints', at(store));
    await until(
      'the new timeout applies',
      20_000,
      async () => (await client.key('k').reserve()).lastsMs > 15_000 || undefined,
    );
    expect(client.owner(42)?.address).to.equal(at(0));
  });

  it('records an import and saves a snapshot at its main port, which itself serves no administration', async () => {
    const node = await serve();
    const [counters, snapshot] = [join(folder, 'counters.csv'), join(folder, 'seq.snap')];
    expect(await new RespClient(at(redis)).say('INCR orders')).to.equal(1n);
    writeFileSync(counters, 'key,seq\nevents,900000000\n');
    await seqctl('import', '--from', 'csv', '--keys', '--file', counters, '--yes', '--endpoints', at(0));
    await seqctl('snapshot', 'save', snapshot, '--endpoints', at(0));
    expect(node.stderr).to.include('RecordImport');
    const { clusterId } = JSON.parse(await seqctl('snapshot', 'status', snapshot, '-o', 'json'));
    const restore = ['snapshot', 'restore', snapshot, '--data', join(folder, 'restored'), '--bump', 'auto'];
    const { bump } = JSON.parse(await seqctl(...restore, '--rehearsal', '--confirm', clusterId, '-o', 'json'));
    expect(Number(bump), 'the import is not taken for traffic').to.be.below(900_000_000);
    expect((await runProgram(PROGRAM, ['endpoint', 'hash', '--endpoints', at(0)])).stdout).to.include('alone');
    const pool = new ChannelPool({ clock });
    cleanups.push(() => pool.close());
    const [main, limit] = [pool.to(at(0)), { timeoutMs: 10_000 }];
    expect(await main.call(Admin.getStatus, {}, limit).catch(refusalOf)).to.include({ code: 'NOT_LEADER' });
    expect(await main.call(Admin.listMembers, { confirm: true }, limit).catch(refusalOf)).to.include({
      code: 'PROTOCOL',
    });
  });

  it('moves each protocol to a chosen port, even to one that it used on loopback', async () => {
    await (await serve()).stop();
    const { peers, alloc } = SERVE_OFFSETS;
    const flags = ['--redis-port', String(port + store), '--http-port', String(port + peers), '--redis-ignore-expire'];
    await serve(flags, { env: { SEQSVR_ADMIN_PORT: String(port + alloc) } });
    const caller = new RespClient(at(store));
    expect([await caller.say('INCR orders'), await caller.say('EXPIRE orders 5')]).to.deep.equal([1n, 1n]);
    expect(await (await fetch(`http://${at(peers)}/readyz`)).json()).to.deep.equal({ ready: true });
    expect(await (await fetch(`http://${at(alloc)}/livez`)).text()).to.equal('ok\n');
    await seqctl('cluster', 'status', '--endpoints', at(0));
  });

  it('advises its own flags for an expiry and for a busy port', async () => {
    await serve();
    expect(await new RespClient(at(redis)).say('EXPIRE orders 5')).to.include('set --redis-ignore-expire');
    await expectRefusal(launch(['--data', join(folder, 'other')]), 2, '--port moves all ports');
  });

  for (const [protocol, send] of Object.entries({
    Redis: () => new RespClient(at(redis)).say('AUTH hunter2'),
    HTTP: () => fetch(`http://${at(http)}/v1/routes`, { headers: { authorization: 'Bearer hunter2' } }),
    gRPC: async () => {
      const [client, metadata] = [new Client(at(0), credentials.createInsecure()), new Metadata()];
      metadata.set('authorization', 'Bearer hunter2');
      const { path, requestSerialize, responseDeserialize } = Route.getRoute;
      await new Promise((resolve) => {
        client.makeUnaryRequest(path, requestSerialize, responseDeserialize, { setsVersion: 0n }, metadata, resolve);
      });
      client.close();
    },
  }))
    it(`warns once that a password sent over ${protocol} protects nothing`, async () => {
      const node = await serve();
      await send();
      await send();
      await node.stop();
      expect(node.stderr.match(/"passwordIgnored"/g)).to.have.length(1);
      expect(node.stderr).not.to.include('hunter2');
    });

  it('refuses to start on an older Node, even with --insecure, and doctor says why', async () => {
    const code = `Object.defineProperty(process.versions,'node',{value:'26.0.0'})`;
    const env = { NODE_OPTIONS: `--import=data:text/javascript,${code}` };
    const reason = 'node must be at least 26.1.0, got 26.0.0';
    await expectRefusal(launch(['--insecure'], { env }), 5, reason);
    const config = join(folder, 'gateway.yaml');
    writeFileSync(config, JSON.stringify({ role: 'gateway', name: 'g', endpoints: [at(store)], listen: at(0) }));
    const gateway = new ServedNode(['start', '--config', config], { env });
    cleanups.push(() => gateway.stop('SIGKILL'));
    await expectRefusal(gateway, 5, reason);
    const doctor = new ServedNode(['doctor', '--endpoints', at(store)], { env });
    await doctor.ended();
    expect(doctor.stdout).to.match(/26\.0\.0.*CVE-2026-27135/);
  });

  // No container engine is available, so namespaces simulate containers and proxies simulate their published ports.
  it('serves every protocol through forwarded ports, also from a new address', async function () {
    const whyNot = Network.whyNot();
    if (whyNot !== undefined) skip(this, whyNot);
    const containers = [
      { name: 'default', base: 7070, flags: [], variable: '' },
      { name: 'service', base: 7070, flags: [], variable: 'tcp://127.0.0.9:7070' },
      { name: 'flag', base: 9000, flags: ['--port', '9000'], variable: '9500' },
      { name: 'variable', base: 9500, flags: [], variable: '9500' },
    ];
    const network = Network.create(containers.map(({ name }) => name));
    cleanups.push(() => network.dispose());
    const forwards = new Map<number, FaultyProxy>();
    for (const offset of [0, redis, admin, http]) forwards.set(offset, await FaultyProxy.open({ swallowed: 0 }));
    cleanups.push(...[...forwards.values()].map((forward) => () => forward.close()));
    const published = (offset: number): string => forwards.get(offset)!.address;
    let client: SeqClient | undefined;
    const seqs: unknown[] = [];
    for (const { name, base, flags, variable } of containers) {
      const env = { SEQSVR_PORT: variable, SEQSVR_HOST: '0.0.0.0', SEQSVR_INSECURE: 'true' };
      const prefix = [...network.prefixOf(name), 'unshare', '--pid', '--mount-proc', '--kill-child'];
      const node = await serve(flags, { prefix, env, program: PACKAGED_PROGRAM });
      for (const [offset, forward] of forwards) forward.target = `${network.hostOf(name)}:${base + offset}`;
      client ??= await clientOf(published(0));
      seqs.push(await client.key('orders').next());
      seqs.push(await seqctl('seq', 'next', '--key', 'orders', '--endpoints', published(0)));
      seqs.push(await new RespClient(published(redis)).say('INCR orders'));
      const response = await fetch(`http://${published(http)}/v1/keys:next`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: '{"key":"orders"}',
      });
      seqs.push(((await response.json()) as { seq: string }).seq);
      expect(await (await fetch(`http://${published(admin)}/console/api/overview`)).text()).to.include('alloc-1');

      const pid = familyOf(node.pid)[1]!;
      const inside = ['nsenter', '--target', String(pid), '--net', '--pid', '--mount'] as const;
      const check = join(projectRoot, 'deploy/docker/healthcheck.mjs');
      expect(await run([...inside, process.execPath, check], { env })).to.equal('ok\n');
      const open = (await run([...inside, 'ss', '-Hltn'])).match(/(?<=0\.0\.0\.0:)\d+/g)?.map(Number);
      expect(open).to.have.members([...forwards.keys()].map((offset) => base + offset));
      process.kill(pid, 'SIGTERM');
      expect(await node.ended()).to.equal(0);
    }
    expectSeq(
      seqs.map(Number).map(BigInt),
      seqs.map((_, index) => BigInt(index + 1)),
    );
  });
});
