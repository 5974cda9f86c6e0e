import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { alerts, metricsIn, panelExpressions, recordings, shownMetrics } from '../harness/interfaces/monitoring.ts';
import { projectRoot } from '../harness/project-root.ts';
import { faultsOf } from '../harness/interfaces/json-schema.ts';
import { readPage } from '../harness/interfaces/metrics-page.ts';
import { figure } from '../harness/figure.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { until } from '../harness/until.ts';
import { expectOnlyIntended } from './breaks.ts';
import { addressOf, ask, type Cluster, type Port, type Ports, startCluster } from './surface/cluster.ts';
import { defineGatewayCases } from './surface/gateway-cases.ts';
import { connectRedis } from './surface/redis-commands.ts';
import { type Description, requestsOf } from './surface/http-requests.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** A busy machine takes its time with ten processes. */
const START_LIMIT_MS = 120_000;
const GATEWAY_PAGES = ['/debug/routes', '/debug/config', '/debug/loglevel'];
const PAGES = [...GATEWAY_PAGES, '/debug/status', '/debug/sections'];

/** The nodes that run one version. */
type Nodes = Omit<Cluster, 'stop'>;

/** Each version has a cluster, and its gateway stands before the cluster of the OTHER version. */
describePreviousRelease('the monitoring and protocol interfaces of the released nodes', function (release) {
  this.timeout(60_000);
  const roles = [
    { what: 'the stores', adminOf: ({ stores }: Nodes) => stores, seriesMin: 150, pages: PAGES },
    { what: 'an AllocSvr', adminOf: ({ alloc }: Nodes) => [alloc.admin], seriesMin: 150, pages: PAGES },
    { what: 'a gateway', adminOf: ({ gateway }: Nodes) => [gateway.admin], seriesMin: 100, pages: GATEWAY_PAGES },
  ];
  const clusters: Cluster[] = [];
  let released: Released;
  let folder: string;
  let old: Nodes;
  let today: Nodes;

  before(async function () {
    released = await releasedOrSkip(this, release);
    this.timeout(START_LIMIT_MS);
    folder = temporaryFolder();
    const seqctl = await Seqctl.of(released.root);
    const start = async (name: string, [program, gatewayProgram]: readonly [string, string]): Promise<Cluster> => {
      const cluster = await startCluster(join(folder, name), { seqctl, program, gatewayProgram });
      clusters.push(cluster);
      return cluster;
    };
    const older = await start('old', [released.main, PROGRAM]);
    const newer = await start('today', [PROGRAM, released.main]);
    old = { ...older, gateway: newer.gateway };
    today = { ...newer, gateway: older.gateway };
    await Promise.all([old.alloc, today.alloc].map(use));
    await Promise.all([old.gateway, today.gateway].map(use));
  });
  after(async () => {
    await Promise.all(clusters.map(({ stop }) => stop()));
  });

  /** Calls of every kind, so that whatever is counted only once it happens is on the pages. */
  async function use({ grpc, http, redis, admin }: Ports): Promise<void> {
    await until(
      'the node is ready',
      START_LIMIT_MS,
      async () => (await ask(admin, { path: '/readyz' })).status === 200 || undefined,
    );
    await using client = await SeqClient.connect({ endpoints: [addressOf(grpc)], tls: grpc.tls, timeoutMs: 20_000 });
    await client.nextMany([1n, 2n]);
    await client.nextRange(1n, 5, { strict: true });
    await client.current(1n);
    await client.advance(1n, 50n);
    for (const path of ['/v1/uids/1', '/v1/uids/x']) await ask(http, { path });
    await ask(http, { method: 'POST', path: '/v1/uids/1:next', body: {} });
    const connection = connectRedis(redis);
    await Promise.all(connection.pipeline(['INCR a', 'QUIT']));
  }

  it('keeps every released metric, with its type and its series', async function () {
    const lost: string[] = [];
    for (const { what, adminOf, seriesMin } of roles) {
      const [before = [], now = []] = await Promise.all([old, today].map((nodes) => seriesOf(adminOf(nodes))));
      figure(this, `${before.length} series of ${what}`);
      expect(before, what).to.have.length.greaterThan(seriesMin);
      if (what === 'the stores')
        expect(before).to.include.members([
          'gauge seqsvr_raft_peer_lag_entries{peer=""}',
          'gauge seqsvr_certificate_left_seconds{certificate="listen"}',
        ]);
      lost.push(...before.filter((one) => !now.includes(one)).map((one) => `${what}: ${one}`));
    }
    expectOnlyIntended('metrics', lost);
  });

  it('exports every metric that released alerts, rules and dashboards use', async function () {
    const expressions = [
      ...alerts(released.root).map(({ expr }) => expr),
      ...recordings(released.root).map(({ expr }) => expr),
      ...panelExpressions(released.root).map(({ expr }) => expr),
    ];
    const shown = await shownMetrics();
    const known = new Set(
      [...shown].flatMap(([name, { type }]) =>
        type === 'histogram' ? ['_bucket', '_sum', '_count'].map((end) => name + end) : name,
      ),
    );
    const others = ['up', ...recordings(released.root).map(({ record }) => record)];
    const asked = new Set(expressions.flatMap(metricsIn));
    figure(this, `${expressions.length} expressions`);
    expect(asked.size).to.be.greaterThan(40);
    expect([...asked].filter((name) => !known.has(name) && !others.includes(name))).to.deep.equal([]);
  });

  it('returns HTTP responses that match the released OpenAPI document', async function () {
    // A field may join an answer.
    const withoutEnd = (key: string, value: unknown): unknown => (key === 'additionalProperties' ? undefined : value);
    const described = JSON.parse(
      readFileSync(join(released.root, 'docs', 'openapi.json'), 'utf8'),
      withoutEnd,
    ) as Description;
    const { schemas } = described.components;
    const requests = requestsOf(described);
    figure(this, `${requests.length} requests`);
    for (const { http } of [today.alloc, today.gateway, old.gateway]) {
      for (const { what, question, schema } of requests) {
        const { status, text } = await ask(http, question);
        expect([status, faultsOf(JSON.parse(text), schema, schemas)], `${what}: ${text}`).to.deep.equal([200, []]);
      }
      const { status, text } = await ask(http, { path: '/v1/uids/x' });
      expect([status, faultsOf(JSON.parse(text), schemas['ErrorAnswer'] ?? {}, schemas)]).to.deep.equal([400, []]);
    }
  });

  it('keeps every probe and debug page of the admin port, with its fields', async () => {
    const lost: string[] = [];
    for (const { what, adminOf, pages: expected } of roles) {
      for (const port of adminOf(today)) {
        for (const path of ['/livez', '/readyz', '/readyz?verbose'])
          expect((await ask(port, { path })).status, path).to.equal(200);
      }
      const { text: refusal } = await ask(adminOf(old)[0]!, { path: '/debug/nothing' });
      const pages = refusal.match(/\/debug\/\w+/g)?.filter((path) => !/profile|heap/.test(path)) ?? [];
      expect(pages, what).to.include.members(expected);
      for (const path of pages) {
        const [before, now] = await Promise.all([old, today].map((nodes) => pageOf(adminOf(nodes), path)));
        lost.push(...lostKeys(before, now, path).map((key) => `${what}: ${key}`));
      }
    }
    expectOnlyIntended('pages', lost);
  });

  defineGatewayCases(() => ({ released, old, today }));

  it('keeps every documented log event, with its fields', function () {
    const before = eventsIn(released.root);
    const now = eventsIn(projectRoot);
    figure(this, `${before.size} events`);
    expect(before.size).to.be.greaterThan(80);
    const lost = [...before].flatMap(([event, { level, fields }]) => {
      const kept = now.get(event);
      if (kept === undefined) return [`${event} is gone`];
      const hidden = level !== 'debug' && kept.level === 'debug' ? [`${event} is no longer logged by default`] : [];
      return [...hidden, ...fields.filter((one) => !kept.fields.includes(one)).map((one) => `${event}.${one} is gone`)];
    });
    expectOnlyIntended('events', lost);
  });

  it('keeps every service, method, message and field of the gRPC protocol', () => {
    const tool = join(projectRoot, 'scripts', 'tool.ts');
    const { status, stdout, stderr } = spawnSync(process.execPath, [tool, 'breaking', released.root], {
      encoding: 'utf8',
    });
    // Each line is FILE:LINE:COLUMN:MESSAGE.
    const found = [...stdout.matchAll(/^\S+\.proto:\d+:\d+:(.*)$/gm)].map(([, message]) => message!);
    expect(status === 0, stdout + stderr).to.equal(found.length === 0);
    expectOnlyIntended('protocol', found);
  });
});

/** Labels whose values differ from run to run, or with what happened in it. */
const CHANCE = /\b(version|node|peer|code|grpc_\w+)=".*?"/g;
/**
 * Metrics of which a run may have no series at all: what Node says of the process, and what only an unlucky client
 * counts.
 */
const RARE = /^(nodejs|process)_|^seqsvr_client_retries_total$/;

/** What all these nodes say on a page. Some of it only the leader says. */
async function pageOf(ports: readonly Port[], path: string): Promise<object> {
  const answers = await Promise.all(ports.map((port) => ask(port, { path })));
  for (const { status, text } of answers) expect(status, text).to.equal(200);
  const pages = answers.map(({ text }) => JSON.parse(text) as object);
  // The leader comes last, because only its members have every field.
  const leaders = pages.filter((page) => Object.values(page).includes('leader'));
  return Object.assign({}, ...pages, ...leaders) as object;
}

/** Every metric of some nodes as `type name`, and every series as `type name{labels}`, each once. */
async function seriesOf(ports: readonly Port[]): Promise<string[]> {
  const pages = await Promise.all(ports.map((port) => ask(port, { path: '/metrics' })));
  const series = pages
    .flatMap(({ text }) => [...readPage(text)])
    .flatMap(([name, { type, samples }]) => {
      const sampled = RARE.test(name) ? [] : [...samples.keys()];
      return [`${type} ${name}`, ...sampled.map((sample) => `${type} ${sample.replaceAll(CHANCE, '$1=""')}`)];
    });
  return [...new Set(series)];
}

/** Keys that an answer had and has no longer, each with its place. Of a list the first item counts. */
function lostKeys(before: unknown, now: unknown, place: string): string[] {
  if (Array.isArray(before) && Array.isArray(now))
    return before.length > 0 && now.length > 0 ? lostKeys(before[0], now[0], `${place}[]`) : [];
  if (typeof before !== typeof now) return [`${place} was of type ${typeof before}, and is ${typeof now}`];
  if (typeof before !== 'object' || before === null || now === null) return [];
  const fields: Readonly<Record<string, unknown>> = { ...now };
  return Object.entries(before).flatMap(([key, value]) => lostKeys(value, fields[key], `${place}.${key}`));
}

interface LogEvent {
  readonly level: string;
  readonly fields: readonly string[];
}

/** Every event that the manual lists, by component and name. */
function eventsIn(root: string): ReadonlyMap<string, LogEvent> {
  const page = join(root, 'docs/reference/events.md');
  const parts = readFileSync(page, 'utf8').split(/^## .*: component `(\w+)`$/m);
  const events = parts.flatMap((rows, at): [string, LogEvent][] =>
    [...rows.matchAll(/^\| `(\w+)` \| (\w+) \| .* \| (.*) \|$/gm)].map(([, event = '', level = '', fields = '']) => [
      `${parts[at - 1]}.${event}`,
      { level, fields: fields.match(/\w+/g) ?? [] },
    ]),
  );
  return new Map(events);
}
