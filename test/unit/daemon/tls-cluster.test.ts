import { writeFile } from 'node:fs/promises';
import { request } from 'node:https';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { systemRandom as random, systemRandom } from '../../../src/base/random.ts';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../../src/cli/cert/x509.ts';
import { transportOf } from '../../../src/cli/connect/dial.ts';
import { inspectCluster } from '../../../src/admin/inspection.ts';
import { liveNodes } from '../../../src/cli/connect/live-nodes.ts';
import { StoreFinder } from '../../../src/admin/store-finder.ts';
import { SeqClient } from '../../../src/client/client.ts';
import { type AllocConfig, parseConfig, type StoreConfig } from '../../../src/config/config.ts';
import { serveAlloc } from '../../../src/daemon/alloc.ts';
import type { ProcessContext, Running } from '../../../src/daemon/process.ts';
import { serveStore } from '../../../src/daemon/store.ts';
import { NEWEST_LEVEL } from '../../../src/model/cluster-level.ts';
import type { Role } from '../../../src/rpc/auth/access.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { deliverRequest, peerMethods } from '../../../src/rpc/codec/peer.ts';
import { AdminServiceService } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { type Hello, Lane } from '../../../src/rpc/gen/seqsvr/v1/raft.ts';
import { StoreServiceService } from '../../../src/rpc/gen/seqsvr/v1/store.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { freePorts } from '../../harness/ports.ts';
import { startGateway } from '../gateway/role.ts';
import { errorOf } from '../rpc/fixture.ts';
import { creating } from '../../harness/fixtures/creating.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const validity = { fromMs: Date.now() - 60_000, toMs: Date.now() + 30 * 86_400_000 };
const roots = {
  callers: await makeCa({ name: 'callers', validity, random }),
  peers: await makeCa({ name: 'peers', validity, random }),
};
const leaf = (role: Role, name: string, ca: KeyedCertificate = roots.callers): Promise<KeyedCertificate> =>
  makeLeaf({
    ca,
    principal: { role, name },
    hosts: ['127.0.0.1'],
    isServer: ['store', 'alloc', 'gateway'].includes(role),
    validity,
    random,
  });

/** All ports of a cluster behind TLS, with roots of their own between the stores. */
describe('a cluster with TLS', function () {
  this.timeout(30_000);
  let folder: string;
  const running: Running[] = [];
  let stores: readonly number[];
  let peers: readonly number[];
  let adminPort = 0;
  let httpPort = 0;
  let allocAddress = '';

  /** What the nodes logged of whoever tried to change something. */
  const trail: object[] = [];

  const context: ProcessContext = {
    clock,
    random,
    log: {
      write: (_level, event, fields = {}) => {
        if (event === 'audit') trail.push(fields);
      },
      component: () => context.log,
    } satisfies Log,
    logThreshold: new LogThreshold({ level: 'info', clock }),
    fail: (error) => {
      throw error;
    },
  };

  /** Writes a certificate's files; the lines of a config that name them. */
  async function files(name: string, own: KeyedCertificate, ca: KeyedCertificate, indent: string): Promise<string> {
    const path = (kind: string): string => join(folder, `${name}.${kind}`);
    await Promise.all([
      writeFile(path('ca'), ca.cert),
      writeFile(path('crt'), own.cert),
      writeFile(path('key'), own.key),
    ]);
    return `${indent}ca: ${path('ca')}\n${indent}cert: ${path('crt')}\n${indent}key: ${path('key')}\n`;
  }

  async function store(id: number): Promise<StoreConfig> {
    const members = [1, 2, 3].map(
      (each) =>
        `  - {id: ${each}, name: s${each}, peerAddress: ` +
        `'127.0.0.1:${peers[each - 1]}', address: '127.0.0.1:${stores[each - 1]}'}`,
    );
    const lines = [
      `role: store\nname: s${id}\ncluster: '${'c'.repeat(32)}'\nnodeId: ${id}\ndataDir: ${join(folder, `s${id}`)}`,
      `listen: '127.0.0.1:${stores[id - 1]}'\n` +
        `peerListen: '127.0.0.1:${peers[id - 1]}'\nmembers:\n${members.join('\n')}`,
      `geometry: {firstUid: 0, lastUid: 99, uidsPerSection: 10}\nlease: 3s\nelection: 100ms\nheartbeat: 20ms`,
      `tls:\n${await files(`s${id}`, await leaf('store', `s${id}`), roots.callers, '  ')}  peer:\n` +
        (await files(`p${id}`, await leaf('store', `s${id}`, roots.peers), roots.peers, '    ')),
    ];
    return parseConfig(lines.join('\n'), 'store.yaml') as StoreConfig;
  }

  before(async () => {
    folder = temporaryFolder();
    const ports = await freePorts(9);
    [stores, peers] = [ports.slice(0, 3), ports.slice(3, 6)];
    adminPort = ports[6] ?? 0;
    httpPort = ports[8] ?? 0;
    const text =
      `role: alloc\nname: a1\nlisten: '127.0.0.1:${ports[7]}'\n` +
      `stores: ['127.0.0.1:${stores[0]}']\nadminListen: '127.0.0.1:${adminPort}'\n`;
    const more = `httpListen: '127.0.0.1:${httpPort}'\nlimits: {operationsPerSecond: 20}\n`;
    const configs = await Promise.all([1, 2, 3].map((id) => store(id)));
    running.push(...(await Promise.all(configs.map((config) => serveStore(config, creating(context))))));
    const alloc = parseConfig(
      `${text}${more}tls:\n${await files('a1', await leaf('alloc', 'a1'), roots.callers, '  ')}`,
      'alloc.yaml',
    ) as AllocConfig;
    running.unshift(await serveAlloc(alloc, context));
    allocAddress = running[0]?.address ?? '';
    await files('admin', await leaf('admin', 'carol'), roots.callers, '');
  });
  after(async () => {
    for (const node of running) await node.stop();
  });

  const connect = (own: KeyedCertificate | undefined): SeqClient =>
    SeqClient.lazy({
      endpoints: [`127.0.0.1:${stores[1]}`],
      tls: { ca: roots.callers.cert, ...own },
      timeoutMs: 15_000,
    });

  /** Calls with a certificate of whichever root, or without one. */
  async function poolOf(own: KeyedCertificate | undefined): Promise<ChannelPool> {
    const path = (kind: string): string => join(folder, `x.${kind}`);
    await writeFile(path('ca'), roots.callers.cert + roots.peers.cert);
    if (own !== undefined) await Promise.all([writeFile(path('crt'), own.cert), writeFile(path('key'), own.key)]);
    const tls = { ca: path('ca'), cert: own && path('crt'), key: own && path('key'), tokenFile: undefined };
    return new ChannelPool({ clock, wire: transportOf({ tls }) });
  }

  async function refusal(own: KeyedCertificate | undefined, port: number, peer = false): Promise<string> {
    const pool = await poolOf(own);
    try {
      const channel = pool.to(`127.0.0.1:${port}`);
      if (!peer)
        return (await errorOf(channel.call(AdminServiceService.transferLeader, { name: '' }, { timeoutMs: 3_000 })))
          .code;
      const stream = channel.duplexStream(peerMethods.deliver);
      return await new Promise((resolve) => {
        stream.on('error', (error) => resolve(channel.errorOf(error as Parameters<typeof channel.errorOf>[0]).code));
        stream.on('data', () => resolve('answered'));
      });
    } finally {
      pool.close();
    }
  }

  it('bootstraps over its peer ports and allocates numbers for a client with a certificate', async () => {
    await using client = connect(await leaf('client', 'alice'));
    expect(await client.next(42n)).to.equal(1n);
    expect(await client.next(42n)).to.equal(2n);
  });

  it('replaceTls validates the credentials and applies them only to new connections', async () => {
    await using client = connect(await leaf('client', 'alice'));
    const before = await client.next(43n);
    expect(() => client.replaceTls({ ca: roots.callers.cert, cert: 'x', key: 'y' })).to.throw(
      'invalid TLS credentials',
    );
    expect(() => client.replaceTls({ ca: 7 as unknown as string })).to.throw('tls.ca must be PEM text');
    client.replaceTls({ ca: roots.callers.cert, ...(await leaf('monitor', 'mallory')) });
    // Of a role that may not: what is under way goes on where it began, and another connection has the new certificate.
    expect(await client.next(43n)).to.equal(before + 1n);
    expect(await errorOf(client.next(43n, { strict: true, timeoutMs: 2_000 }))).to.include({
      code: 'PERMISSION_DENIED',
    });
  });

  it('inspectCluster reaches every node with an admin certificate', async () => {
    const tls = {
      ca: join(folder, 'admin.ca'),
      cert: join(folder, 'admin.crt'),
      key: join(folder, 'admin.key'),
      tokenFile: undefined,
    };
    const pool = new ChannelPool({ clock, wire: transportOf({ tls }) });
    const { answers } = await inspectCluster([allocAddress], { pool, clock, timeoutMs: 5_000 });
    pool.close();
    expect(answers.map(({ status }) => status?.name)).to.have.members(['a1', 's1', 's2', 's3']);
  });

  it('liveNodes detects its nodes without a certificate, and filters by cluster id with one', async () => {
    const [port = 0] = await freePorts(1);
    const addresses = [`127.0.0.1:${stores[0]}`, allocAddress, `127.0.0.1:${port}`];
    const all = (isCertain: boolean) => ['s1', 'a1'].map((name, at) => ({ name, address: addresses[at], isCertain }));
    const [ours, other] = ['c'.repeat(32), 'd'.repeat(32)];
    expect(await liveNodes(addresses, { clusterIds: [ours], tls: undefined })).to.deep.equal(all(false));
    // Whom it answers hears which cluster it is, and others are no reason to refuse.
    const tls = {
      ca: join(folder, 'admin.ca'),
      cert: join(folder, 'admin.crt'),
      key: join(folder, 'admin.key'),
      tokenFile: undefined,
    };
    expect(await liveNodes(addresses, { clusterIds: [ours], tls })).to.deep.equal(all(true));
    expect(await liveNodes(addresses, { clusterIds: [other], tls })).to.deep.equal([]);
  });

  it('rejects an admin call with a client certificate or without a certificate', async () => {
    expect(await refusal(await leaf('client', 'alice'), stores[0] ?? 0)).to.equal('PERMISSION_DENIED');
    expect(await refusal(undefined, stores[0] ?? 0)).to.equal('UNAVAILABLE');
  });

  it('accepts only store certificates of the peer CA on a peer port', async () => {
    const port = peers[0] ?? 0;
    expect(await refusal(await leaf('admin', 'carol'), port, true)).to.equal('UNAVAILABLE');
    expect(await refusal(await leaf('store', 's2'), port, true)).to.equal('UNAVAILABLE');
    expect(await refusal(await leaf('alloc', 'a1', roots.peers), port, true)).to.equal('PERMISSION_DENIED');
  });

  it('allocates over HTTP, and applies one quota per caller name across HTTP and gRPC', async () => {
    const post = (own: KeyedCertificate, path: string, body = ''): Promise<string> =>
      new Promise((resolve, reject) => {
        const headers = body === '' ? {} : { 'content-type': 'application/json' };
        const options = {
          host: '127.0.0.1',
          port: httpPort,
          path,
          method: 'POST',
          headers,
          ca: roots.callers.cert,
          ...own,
        };
        const asked = request({ ...options, agent: false }, (response) => {
          let text = '';
          response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
          response.once('end', () => resolve(`${response.statusCode} ${text}`));
        });
        asked.once('error', reject).end(body);
      });
    const [bob, dora] = [await leaf('client', 'bob'), await leaf('client', 'dora')];
    // Far more than one caller may take; to the AllocSvr the gateway's own call is nobody's.
    const many = { uids: Array.from({ length: 90 }, (_, uid) => String(uid)) };
    expect(await post(bob, '/v1/uids:nextMany', JSON.stringify(many))).to.match(/^200 .*"uid":"89","seq":"\d+"/);
    expect(await post(bob, '/v1/uids/42:next')).to.match(
      /^429 .*client 'bob' must not exceed 20 operations a second.*"retryAfterMs":\d+/,
    );
    expect(await post(dora, '/v1/uids/42:next')).to.match(/^200 /);
    await using client = connect(bob);
    expect(await errorOf(client.next(42n, { timeoutMs: 1_000 }))).to.include({ code: 'RESOURCE_EXHAUSTED' });
  });

  it("serves through a gateway, which checks its callers' roles and is exempt from the AllocSvr's quota", async () => {
    await files('g1', await leaf('gateway', 'g1'), roots.callers, '');
    const tls = { ca: join(folder, 'g1.ca'), cert: join(folder, 'g1.crt'), key: join(folder, 'g1.key') };
    const gateway = await startGateway(`127.0.0.1:${stores[0]}`, { tls }).running;
    running.unshift(gateway);
    const through = async (role: Role): Promise<SeqClient> =>
      SeqClient.lazy({
        endpoints: [gateway.address],
        tls: { ca: roots.callers.cert, ...(await leaf(role, 'erin')) },
        timeoutMs: 15_000,
      });
    await using client = await through('client');
    // At 20 operations a second the second batch would have to wait for 50 s.
    for (let round = 0; round < 2; round++)
      expect((await client.nextMany(Array(1_000).fill(44n))).filter((item) => typeof item !== 'bigint')).to.deep.equal(
        [],
      );
    await using monitor = await through('monitor');
    expect(await errorOf(monitor.next(44n))).to.include({ code: 'PERMISSION_DENIED' });
  });

  it('StoreFinder.search rejects with PERMISSION_DENIED for a client certificate', async () => {
    const pool = await poolOf(await leaf('client', 'alice'));
    const finder = new StoreFinder({
      random: systemRandom,
      endpoints: stores.map((port) => `127.0.0.1:${port}`),
      pool,
      clock,
      timeoutMs: 5_000,
    });
    expect(await errorOf(finder.search())).to.include({ code: 'PERMISSION_DENIED', definite: true });
    pool.close();
  });

  it('lets an AllocSvr register only under the name of its certificate, and audits other attempts', async () => {
    const ask = { incarnation: random.id128(), address: '127.0.0.1:1', zone: '', clusterId: 'f'.repeat(32) };
    const pool = await poolOf(await leaf('alloc', 'stolen'));
    try {
      for (const port of stores) {
        const register = (allocId: string): Promise<unknown> =>
          pool.to(`127.0.0.1:${port}`).call(StoreServiceService.register, { ...ask, allocId }, { timeoutMs: 3_000 });
        trail.length = 0;
        const error = await errorOf(register('a1'));
        expect([error.code, error.message]).to.deep.equal([
          'PERMISSION_DENIED',
          "the certificate of alloc 'stolen' may not call /seqsvr.v1.StoreService/Register for 'a1': " +
            "it speaks for 'stolen' and its workers alone",
        ]);
        expect(trail).to.have.length(1);
        expect(trail[0]).to.deep.include({
          who: 'stolen',
          role: 'alloc',
          method: '/seqsvr.v1.StoreService/Register',
          outcome: 'PERMISSION_DENIED',
        });
        // Of another cluster, or not the leader: under its own name it comes that far.
        expect((await errorOf(register('stolen'))).message).to.match(/this is cluster|does not lead/);
      }
    } finally {
      pool.close();
    }
  });

  it('rejects a peer whose hello has a name or node id that does not match its certificate', async () => {
    const hello = (nodeId: number, name: string): Hello => ({
      clusterId: 'c'.repeat(32),
      nodeId,
      nodeUuid: 'e'.repeat(32),
      toNodeId: 1,
      toNodeUuid: '',
      wireVersion: 2,
      oldestWireVersion: 2,
      lane: Lane.LANE_CONTROL,
      name,
      address: '127.0.0.1:1',
      peerAddress: '127.0.0.1:2',
      knownLevel: NEWEST_LEVEL,
    });
    const said = async (nodeId: number, name: string): Promise<string> => {
      const pool = await poolOf(await leaf('store', 's2', roots.peers));
      const channel = pool.to(`127.0.0.1:${peers[0]}`);
      const stream = channel.duplexStream(peerMethods.deliver);
      stream.write(deliverRequest.encode({ frame: { $case: 'hello', value: hello(nodeId, name) } }));
      const message = await new Promise<string>((resolve) => {
        stream.on('error', (error) => resolve(channel.errorOf(error as Parameters<typeof channel.errorOf>[0]).message));
      });
      pool.close();
      return message;
    };
    expect(await said(3, 's3')).to.contain(
      "the certificate is of 's2', the peer says that it is 's3', and node 3 is 's3'",
    );
    expect(await said(3, 's2')).to.contain(
      "the certificate is of 's2', the peer says that it is 's2', and node 3 is 's3'",
    );
    expect(await said(2, 's2')).to.contain('a wiped or replaced directory is not the old node');
  });

  it('serves probes without a certificate, /metrics to admins and monitors, /debug to admins', async () => {
    let page = '';
    const get = (path: string, own?: KeyedCertificate): Promise<number> =>
      new Promise((resolve, reject) => {
        const { agent, ...options } = { ca: roots.callers.cert, ...own, agent: false as const };
        request({ host: '127.0.0.1', port: adminPort, path, agent, ...options }, (response) => {
          page = '';
          response.setEncoding('utf8').on('data', (chunk: string) => (page += chunk));
          response.once('end', () => resolve(response.statusCode ?? 0));
        })
          .on('error', reject)
          .end();
      });
    expect(await get('/livez')).to.equal(200);
    expect(await get('/readyz')).to.equal(200);
    expect(await get('/debug/status')).to.equal(401);
    expect(await get('/debug/status', await leaf('monitor', 'scraper'))).to.equal(403);
    expect(await get('/debug/status', await leaf('admin', 'carol'))).to.equal(200);
    expect(await get('/metrics')).to.equal(401);
    expect(await get('/metrics', await leaf('client', 'alice'))).to.equal(403);
    expect(await get('/metrics', await leaf('monitor', 'scraper'))).to.equal(200);
    expect(await get('/metrics', await leaf('admin', 'carol'))).to.equal(200);
    // Made for 30 days, half a minute ago at most.
    const left = /^seqsvr_certificate_left_seconds\{certificate="listen"\} (\d+)/m.exec(page)?.[1];
    expect(Number(left)).to.be.within(29.99 * 86_400, 30 * 86_400);
    expect(page).to.match(/^seqsvr_certificate_left_seconds\{certificate="listen_roots"\} \d+/m);
    expect(
      await get('/livez', await leaf('admin', 'x', await makeCa({ name: 'callers', validity, random }))).catch(
        (error: unknown) => String(error),
      ),
    ).to.match(/ECONNRESET|socket hang up/);
  });
});
