import { existsSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { DEFAULT_ADVANCE_LIMITS } from '../../../src/alloc/api/limits.ts';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { debugLogLevel, debugRecord, debugShow } from '../../../src/cli/debug/command.ts';
import { type AllocConfig, type GatewayConfig, parseConfig, type StoreConfig } from '../../../src/config/config.ts';
import { withAdmin } from '../../../src/daemon/admin.ts';
import { serveAlloc } from '../../../src/daemon/alloc.ts';
import { allocSample } from '../../../src/daemon/console-samples.ts';
import { serveGateway } from '../../../src/daemon/gateway.ts';
import type { ProcessContext, Running } from '../../../src/daemon/process.ts';
import { serveStore } from '../../../src/daemon/store.ts';
import { GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { SeqServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { Metrics } from '../../../src/telemetry/metrics.ts';
import { JSON_SHAPES } from '../../harness/interfaces/json-shapes.ts';
import { mismatches } from '../../harness/interfaces/shape.ts';
import { expectMode } from '../../harness/platform.ts';
import { freePorts } from '../../harness/ports.ts';
import { readPage, type Shown } from '../../harness/interfaces/metrics-page.ts';
import { eventually } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { creating } from '../../harness/fixtures/creating.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

/** A context whose log remembers where the admin port is. */
class TestContext implements ProcessContext {
  readonly clock = clock;
  readonly random = random;
  adminAddress = '';
  gatewayAddress = '';
  readonly log: Log = {
    write: (_level, event, fields) => {
      if (event === 'adminListening') this.adminAddress = (fields as { readonly address: string }).address;
      if (event === 'gatewayListening') this.gatewayAddress = (fields as { readonly address: string }).address;
    },
    component: () => this.log,
  };
  // A real timer that reverts the level would outlive the tests.
  readonly logThreshold = new LogThreshold({ level: 'info', clock: new VirtualClock() });
  readonly fail = (error: unknown): never => {
    throw error;
  };

  async get(path: string): Promise<{ readonly status: number; readonly text: string }> {
    const response = await fetch(`http://${this.adminAddress}${path}`, { headers: { connection: 'close' } });
    return { status: response.status, text: await response.text() };
  }

  async metrics(): Promise<ReadonlyMap<string, Shown>> {
    return readPage((await this.get('/metrics')).text);
  }
}

describe('a node with an admin port', () => {
  describe('withAdmin', () => {
    const admin = (context: TestContext, start: () => Promise<Running>, address = '127.0.0.1:0'): Promise<Running> =>
      withAdmin({
        address,
        config: allocConfig('127.0.0.1:1'),
        telemetry: {
          metrics: new Metrics({ version: 'x', hasProcess: false }),
          checks: [],
          pages: {},
          listening: () => undefined,
          sample: (query) => allocSample(undefined, query),
        },
        context,
        start,
      });

    it('serves /livez during start and stop, and returns 503 for /readyz once stop is called', async () => {
      const context = new TestContext();
      const { promise: stopping, resolve: stopped } = Promise.withResolvers<void>();
      const running = await admin(context, async () => {
        expect((await context.get('/livez')).status).to.equal(200);
        return { address: 'x:1', stop: () => stopping };
      });
      expect((await context.get('/readyz')).status).to.equal(200);
      const end = running.stop();
      expect(await context.get('/readyz')).to.deep.equal({ status: 503, text: 'not ready: not stopping\n' });
      expect((await context.get('/livez')).status).to.equal(200);
      stopped();
      await end;
      expect(await isRefused(context)).to.equal(true);
    });

    it('closes the admin port when the node fails to start', async () => {
      const context = new TestContext();
      const failure = new SeqError('INVALID_ARGUMENT', 'no');
      const error = await admin(context, () => Promise.reject(failure)).catch((caught: unknown) => caught);
      expect(error).to.equal(failure);
      expect(await isRefused(context)).to.equal(true);
    });

    it('does not start the node when the port is in use', async () => {
      const context = new TestContext();
      const first = await admin(context, () => Promise.resolve({ address: 'x:1', stop: () => Promise.resolve() }));
      const second = admin(new TestContext(), () => expect.fail('it was started'), context.adminAddress);
      const error = await second.catch((caught: unknown) => caught);
      expect(SeqError.is(error, 'INVALID_ARGUMENT'), String(error)).to.equal(true);
      expect(String(error)).to.include('is in use by another process');
      await first.stop();
    });
  });

  describe('on a running store and AllocSvr', () => {
    const [storeContext, allocContext] = [new TestContext(), new TestContext()];
    let folder: string;
    let storePeerPort: number;
    let store: Running;
    let alloc: Running;

    before(async () => {
      folder = temporaryFolder();
      [storePeerPort = 0] = await freePorts(1);
      store = await serveStore(
        { ...storeConfig(join(folder, 'data')), peerListen: `127.0.0.1:${storePeerPort}` },
        creating(storeContext),
      );
      alloc = await serveAlloc(allocConfig(store.address), allocContext);
      const channel = new GrpcChannel({ address: alloc.address, clock });
      await eventually('the attempt succeeds', () =>
        channel.call(
          SeqServiceService.next,
          { uid: 5n, count: 3, floor: 0n, strict: false, routingVersion: undefined },
          { timeoutMs: 2_000 },
        ),
      );
      channel.close();
    });
    after(async () => {
      await alloc.stop();
      await store.stop();
    });

    it('lists each passed check in /readyz?verbose', async () => {
      expect((await storeContext.get('/readyz?verbose')).text).to.equal(
        '[+] leader known ok\n[+] cluster founded ok\n[+] not stopping ok\nok\n',
      );
      expect((await storeContext.get('/readyz?verbose&caught-up')).text).to.include('[+] caught up ok\n');
      expect((await allocContext.get('/readyz?verbose')).text).to.equal(
        '[+] lease valid ok\n[+] table known ok\n[+] serving ok\n[+] not stopping ok\nok\n',
      );
    });

    it('exports the Raft, arbiter and fsync metrics of a store', async () => {
      const metrics = await storeContext.metrics();
      for (const name of ['seqsvr_raft_has_leader', 'seqsvr_raft_is_leader', 'seqsvr_arbiter_active'])
        expect(sampleOf(metrics, name), name).to.equal(1);
      // A disk that stalls for longer than an election deposes even one who is alone.
      expect(sampleOf(metrics, 'seqsvr_raft_leader_changes_total')).to.be.at.least(1);
      expect(sampleOf(metrics, 'seqsvr_arbiter_sections_unassigned')).to.equal(0);
      expect(sampleOf(metrics, 'seqsvr_arbiter_moves_total', '{reason="no_owner"}')).to.equal(7);
      expect(sampleOf(metrics, 'seqsvr_raft_proposals_committed_total')).to.be.greaterThan(2);
      expect(sampleOf(metrics, 'seqsvr_raft_proposals_pending')).to.be.within(0, 1);
      expect(
        metrics
          .get('seqsvr_raft_read_index_duration_seconds')
          ?.samples.get('seqsvr_raft_read_index_duration_seconds_count'),
      ).to.be.greaterThan(0);
      expect(sampleOf(metrics, 'seqsvr_route_table_bytes')).to.be.greaterThan(20);
      expect(sampleOf(metrics, 'seqsvr_raft_applied_index')).to.equal(sampleOf(metrics, 'seqsvr_raft_commit_index'));
      expect(
        metrics.get('seqsvr_store_fsync_duration_seconds')?.samples.get('seqsvr_store_fsync_duration_seconds_count'),
      ).to.be.greaterThan(2);
    });

    it('counts a non-HTTP/2 connection as refused on every gRPC port', async () => {
      const counted = async (): Promise<(number | undefined)[]> => {
        const pages = [await storeContext.metrics(), await allocContext.metrics()];
        return pages.map((page) => sampleOf(page, 'seqsvr_connections_refused_total', '{reason="not_http2"}'));
      };
      expect(await counted()).to.deep.equal([0, 0]);
      await speakHttp1(portOf(alloc.address));
      expect(await counted()).to.deep.equal([0, 1]);
      await speakHttp1(portOf(store.address));
      await speakHttp1(storePeerPort);
      expect(await counted()).to.deep.equal([2, 1]);
    });

    it('exports the allocation, lease and routing metrics of an AllocSvr', async () => {
      const metrics = await allocContext.metrics();
      expect(sampleOf(metrics, 'seqsvr_alloc_sequences_total')).to.equal(3);
      expect(sampleOf(metrics, 'seqsvr_alloc_requests_total', '{result="ok"}')).to.equal(1);
      expect(sampleOf(metrics, 'seqsvr_route_tables_sent_total', '{kind="whole"}')).to.be.greaterThan(0);
      expect(sampleOf(metrics, 'seqsvr_alloc_sections_owned')).to.equal(7);
      expect(sampleOf(metrics, 'seqsvr_alloc_serving')).to.equal(1);
      expect(sampleOf(metrics, 'seqsvr_alloc_lease_remaining_seconds')).to.be.within(0.001, 3);
      expect(sampleOf(metrics, 'seqsvr_alloc_lease_renewals_total', '{result="ok"}')).to.be.greaterThan(0);
      expect(sampleOf(metrics, 'seqsvr_route_version')).to.equal(
        sampleOf(await storeContext.metrics(), 'seqsvr_route_version'),
      );
    });

    it('counts the requests of its HTTP port by status class', async () => {
      const ask = async (path: string): Promise<unknown> =>
        (await fetch(`http://${allocContext.gatewayAddress}${path}`)).json();
      expect(await ask('/v1/uids/5')).to.deep.equal({ uid: '5', seq: '3', exact: true });
      await ask('/v1/uids/70');
      const metrics = await allocContext.metrics();
      expect(sampleOf(metrics, 'seqsvr_http_requests_total', '{result="2xx"}')).to.equal(1);
      expect(sampleOf(metrics, 'seqsvr_http_requests_total', '{result="4xx"}')).to.equal(1);
      expect(
        metrics.get('seqsvr_http_request_duration_seconds')?.samples.get('seqsvr_http_request_duration_seconds_count'),
      ).to.equal(2);
      expect(sampleOf(metrics, 'seqsvr_http_connections_open')).to.be.greaterThan(0);
      // Its own client gets only what the AllocSvr does not serve at once.
      expect(sampleOf(metrics, 'seqsvr_client_requests_total', '{method="current",code="OK"}')).to.equal(0);
      expect(sampleOf(metrics, 'seqsvr_client_requests_total', '{method="current",code="INVALID_ARGUMENT"}')).to.equal(
        1,
      );
      expect(sampleOf(metrics, 'seqsvr_client_monotonicity_violations_total')).to.equal(0);
    });

    it('counts calls by method and status, on every port', async () => {
      const grpc = (metrics: ReadonlyMap<string, Shown>, what: string, labels: string): number => {
        const found = [...(metrics.get(`grpc_server_${what}`)?.samples ?? [])].filter(([sample]) =>
          sample.includes(labels),
        );
        return found.reduce((sum, [, value]) => sum + value, 0);
      };
      const [storePage, allocPage] = [await storeContext.metrics(), await allocContext.metrics()];
      expect(grpc(allocPage, 'handled_total', 'grpc_method="Next",grpc_code="OK"')).to.equal(1);
      expect(grpc(storePage, 'handled_total', 'grpc_method="Register",grpc_code="OK"')).to.equal(1);
      expect(
        grpc(
          storePage,
          'started_total',
          'grpc_type="server_stream",grpc_service="seqsvr.v1.StoreService",grpc_method="Watch"',
        ),
      ).to.be.at.least(1);
      const peerMethods = [...(storePage.get('grpc_server_started_total')?.samples.keys() ?? [])].filter((sample) =>
        sample.includes('PeerService'),
      );
      expect(peerMethods.length).to.be.greaterThan(0);
    });

    it('exports the metrics that the manual lists for each role, with their types, and no other', async () => {
      const manual = readFileSync('docs/reference/metrics.md', 'utf8');
      const rows = [...manual.matchAll(/^\| `((?:seqsvr|grpc)_\w+)` \| (\w+) \| ([\w, ]+) \|/gm)];
      const told = rows.flatMap(([, name, type, where]) =>
        (where === 'all' ? ['store', 'alloc', 'gateway'] : where!.split(', ')).map((role) => `${role} ${name} ${type}`),
      );
      const shownBy = async (role: string, context: TestContext): Promise<string[]> =>
        [...(await context.metrics())]
          .filter(([name]) => /^(seqsvr|grpc)_/.test(name))
          .map(([name, { type }]) => `${role} ${name} ${type}`);
      const gatewayContext = new TestContext();
      const ports = Object.fromEntries(['listen', 'httpListen', 'adminListen'].map((key) => [key, '127.0.0.1:0']));
      const file = JSON.stringify({ role: 'gateway', name: 'g1', endpoints: [store.address], ...ports });
      const gateway = await serveGateway(parseConfig(file, 'gateway.yaml') as GatewayConfig, gatewayContext);
      const ofGateway = await shownBy('gateway', gatewayContext);
      await gateway.stop();
      const shown = [
        ...(await shownBy('store', storeContext)),
        ...(await shownBy('alloc', allocContext)),
        ...ofGateway,
      ];
      expect(told.toSorted()).to.deep.equal(shown.toSorted());
    });

    it('serves status, raft, routes, sections and config to a local debugShow', async () => {
      const show = async (context: TestContext, page: string) => {
        let text = '';
        const output = { out: (part: string) => void (text += part), talk: () => undefined };
        const args = { admins: [context.adminAddress], timeoutMs: 5_000, output: 'json' as const, page };
        expect(await debugShow(args, output)).to.equal(0);
        const { apiVersion, kind, ...body } = JSON.parse(text) as {
          apiVersion: string;
          kind: string;
          nodes: { shown: Record<string, unknown> }[];
        };
        expect([apiVersion, mismatches(body, JSON_SHAPES[kind] ?? 'no shape is documented')]).to.deep.equal([
          'seqsvr/v1',
          [],
        ]);
        return body.nodes[0]?.shown ?? {};
      };
      expect(await show(storeContext, 'status')).to.include({
        name: 's1',
        role: 'store',
        raftRole: 'leader',
        unassignedCount: 0,
      });
      expect(await show(allocContext, 'status')).to.include({
        name: 'a1',
        role: 'alloc',
        isServing: true,
        handedOutCount: '3',
      });
      const raft = await show(storeContext, 'raft');
      expect(raft).to.include({ role: 'leader', leaderId: 1 });
      expect(raft['progress']).to.have.length(1);
      expect((await show(storeContext, 'routes'))['runs']).to.deep.equal((await show(allocContext, 'routes'))['runs']);
      expect((await show(storeContext, 'sections?from=6'))['sections']).to.have.length(1);
      const [section] = (await show(allocContext, 'sections'))['sections'] as Record<string, unknown>[];
      expect(section).to.include({ section: 0, epoch: '1', isOpen: true, trueMax: '3' });
      const { config } = (await show(storeContext, 'config')) as { config: Record<string, unknown> };
      expect(config).to.include({ role: 'store', name: 's1', dataDir: '(redacted)' });
    });

    it('debugRecord saves a CPU profile, and never overwrites a file', async () => {
      const output = { out: () => undefined, talk: () => undefined };
      const out = join(folder, 'busy.cpuprofile');
      const args = {
        admins: [storeContext.adminAddress],
        timeoutMs: 5_000,
        output: 'table' as const,
        path: '/debug/profile?forMs=10',
        extraMs: 10,
        out,
      };
      expect(await debugRecord(args, output)).to.equal(0);
      expect(JSON.parse(readFileSync(out, 'utf8'))).to.include.keys('nodes', 'samples');
      expectMode(out, 0o600);
      expect(String(await debugRecord(args, output).catch((caught: unknown) => caught))).to.include('EEXIST');
      const bad = { ...args, out: join(folder, 'none'), path: '/debug/profile?forMs=0' };
      expect(String(await debugRecord(bad, output).catch((caught: unknown) => caught))).to.include('forMs must be in');
      expect(existsSync(bad.out)).to.equal(false);
    });

    it('debugLogLevel sets the level, and rejects an unknown one with INVALID_ARGUMENT', async () => {
      let text = '';
      const output = { out: (part: string) => void (text += part), talk: () => undefined };
      const args = {
        admins: [storeContext.adminAddress, allocContext.adminAddress],
        timeoutMs: 5_000,
        output: 'json' as const,
      };
      await debugLogLevel({ ...args, level: 'debug', forMs: 60_000 }, output);
      const { apiVersion: _, kind, ...body } = JSON.parse(text) as { apiVersion: string; kind: string };
      expect(mismatches(body, JSON_SHAPES[kind] ?? 'no shape is documented')).to.deep.equal([]);
      expect([storeContext.logThreshold.level, allocContext.logThreshold.level]).to.deep.equal(['debug', 'debug']);
      const error = await debugLogLevel({ ...args, level: 'loud', forMs: undefined }, output).catch(
        (caught: unknown) => caught,
      );
      expect(SeqError.is(error, 'INVALID_ARGUMENT'), String(error)).to.equal(true);
      expect(String(error)).to.include("level must be one of debug, info, warn, error, got 'loud'");
    });

    it('uses the suffix _total only for counters, and no uid, section or address label', async () => {
      for (const context of [storeContext, allocContext]) {
        for (const [name, { type, samples }] of await context.metrics()) {
          expect(name.endsWith('_total'), name).to.equal(type === 'counter');
          if (!name.startsWith('seqsvr_')) continue;
          const labels = [...samples.keys()].flatMap((sample) =>
            [...sample.matchAll(/(\w+)="/g)].map(([, label]) => label),
          );
          expect(
            [
              'version',
              'node',
              'reason',
              'result',
              'outcome',
              'state',
              'kind',
              'method',
              'code',
              'peer',
              'stage',
              'le',
            ],
            name,
          ).to.include.members([...new Set(labels)]);
        }
      }
    });
  });
});

function storeConfig(dataDir: string): StoreConfig {
  const local = '127.0.0.1:0';
  return {
    role: 'store',
    name: 's1',
    cluster: 'c'.repeat(32),
    join: false,
    nodeId: 1,
    dataDir,
    listen: local,
    peerListen: local,
    advertise: local,
    peerAdvertise: local,
    members: [{ id: 1, name: 's1', peerAddress: local, address: local }],
    keySlots: 0,
    geometry: { firstUid: 0n, lastUid: 69n, uidsPerSection: 10 },
    lease: { leaseMs: 3_000, driftPpm: 10_000, marginMs: 100 },
    leaseInFile: {},
    raiseBy: 100n,
    keepLogEntries: 10_000,
    jumpRate: 0,
    awaitAllocs: 0,
    heartbeatMs: 20,
    // A busy machine may hold its disk up for longer than a short election: then it leads anew, and counts anew.
    electionMinMs: 500,
    electionMaxMs: 1_000,
    adminListen: local,
    insecure: false,
    tls: undefined,
  };
}

function allocConfig(store: string): AllocConfig {
  const local = '127.0.0.1:0';
  return {
    role: 'alloc',
    name: 'a1',
    cluster: undefined,
    listen: local,
    advertise: undefined,
    zone: '',
    stores: [store],
    dataDir: undefined,
    httpListen: local,
    redisIgnoreExpire: false,
    redisListen: undefined,
    workers: undefined,
    renewEveryMs: 100,
    raiseAheadMs: 60_000,
    strict: false,
    limits: { operationsPerSecond: 0, numbersPerSecond: 0, burstMs: 1_000, ...DEFAULT_ADVANCE_LIMITS },
    adminListen: local,
    insecure: false,
    tls: undefined,
  };
}

function sampleOf(metrics: ReadonlyMap<string, Shown>, name: string, labels = ''): number | undefined {
  return metrics.get(name)?.samples.get(`${name}${labels}`);
}

function portOf(address: string): number {
  return Number(address.split(':').at(-1));
}

/** Resolves when the connection is over. */
function speakHttp1(port: number): Promise<void> {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1', () => socket.end('GET / HTTP/1.1\r\n\r\n'));
    // Being cut is what is expected; whether that shows as an error depends on who is first.
    socket
      .on('error', () => undefined)
      .on('close', () => resolve())
      .resume();
  });
}

function isRefused(context: TestContext): Promise<boolean> {
  return context.get('/livez').then(
    () => false,
    () => true,
  );
}
