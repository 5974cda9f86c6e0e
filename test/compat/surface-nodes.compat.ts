import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.js';
import { alerts, metricsIn, panelExpressions, recordings, shownMetrics } from '../harness/interfaces/monitoring.js';
import { projectRoot } from '../harness/project-root.js';
import { faultsOf } from '../harness/interfaces/json-schema.js';
import { readPage } from '../harness/interfaces/metrics-page.js';
import { figure } from '../harness/figure.js';
import { describeEachRelease, type Released, releasedOrSkip } from '../harness/releases/released.js';
import { type Cluster, startCluster } from './surface/cluster.js';
import { type Description, requestsOf } from './surface/http-requests.js';

/** A busy machine takes its time with four processes. */
const START_LIMIT_MS = 120_000;
const NODES: readonly (readonly [string, (cluster: Cluster) => readonly string[]])[] = [
  ['the stores', ({ stores }) => stores],
  ['an AllocSvr', ({ alloc }) => [alloc]],
];

describeEachRelease('what was set up around the released nodes', function (release) {
  this.timeout(60_000);
  let released: Released;
  let folder: string;
  let old: Cluster;
  let today: Cluster;

  before(async function () {
    released = await releasedOrSkip(this, release);
    this.timeout(START_LIMIT_MS);
    folder = mkdtempSync(join(tmpdir(), 'seqsvr-surface-'));
    const start = (name: string, program: string): Promise<Cluster> => {
      mkdirSync(join(folder, name));
      return startCluster(join(folder, name), { writer: released.main, program });
    };
    old = await start('old', released.main);
    today = await start('today', join(projectRoot, 'dist', 'src', 'cli', 'main.js'));
    await Promise.all([old, today].map(use));
  });
  after(async () => {
    await Promise.all([old?.stop(), today?.stop()]);
    if (folder !== undefined) rmSync(folder, { recursive: true });
  });

  /** Calls of every kind, so that whatever is counted only once it happens is on the pages. */
  async function use({ endpoint, tls, http, ask }: Cluster): Promise<void> {
    await using client = await SeqClient.connect({ endpoints: [endpoint], tls, timeoutMs: 20_000 });
    await client.nextMany([1n, 2n]);
    await client.nextRange(1n, 5, { strict: true });
    await client.current(1n);
    await client.advance(1n, 50n);
    for (const path of ['/v1/uids/1', '/v1/uids/x']) await ask(http, { path });
    await ask(http, { method: 'POST', path: '/v1/uids/1:next', body: {} });
  }

  it('finds every metric, with its type and its series', async function () {
    for (const [what, addressesOf] of NODES) {
      const [before = [], now = []] = await Promise.all(
        [old, today].map((cluster) => seriesOf(cluster, addressesOf(cluster))),
      );
      figure(this, `${before.length} series of ${what}`);
      expect(before).to.have.length.greaterThan(150);
      if (what === 'the stores')
        expect(before).to.include.members([
          'gauge seqsvr_raft_peer_lag_entries{peer=""}',
          'gauge seqsvr_certificate_left_seconds{certificate="listen"}',
        ]);
      expect(before.filter((one) => !now.includes(one))).to.deep.equal([]);
    }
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

  it('answers HTTP requests as the released OpenAPI document says', async function () {
    // A field may join an answer.
    const withoutEnd = (key: string, value: unknown): unknown => (key === 'additionalProperties' ? undefined : value);
    const described = JSON.parse(
      readFileSync(join(released.root, 'docs', 'openapi.json'), 'utf8'),
      withoutEnd,
    ) as Description;
    const { schemas } = described.components;
    const requests = requestsOf(described);
    figure(this, `${requests.length} requests`);
    for (const { what, question, schema } of requests) {
      const { status, text } = await today.ask(today.http, question);
      expect([status, faultsOf(JSON.parse(text), schema, schemas)], `${what}: ${text}`).to.deep.equal([200, []]);
    }
    const { status, text } = await today.ask(today.http, { path: '/v1/uids/x' });
    expect([status, faultsOf(JSON.parse(text), schemas['ErrorAnswer'] ?? {}, schemas)]).to.deep.equal([400, []]);
  });

  it('finds every probe and page of the admin port', async () => {
    for (const [, addressesOf] of NODES) {
      for (const address of addressesOf(today)) {
        for (const path of ['/livez', '/readyz', '/readyz?verbose'])
          expect((await today.ask(address, { path })).status, path).to.equal(200);
      }
      const { text: refusal } = await old.ask(addressesOf(old)[0] ?? '', { path: '/debug/nothing' });
      const pages = refusal.match(/\/debug\/\w+/g)?.filter((path) => !/profile|heap/.test(path)) ?? [];
      expect(pages).to.include.members([
        '/debug/status',
        '/debug/routes',
        '/debug/sections',
        '/debug/config',
        '/debug/loglevel',
      ]);
      for (const path of pages) {
        const [before, now] = await Promise.all(
          [old, today].map((cluster) => pageOf(cluster, addressesOf(cluster), path)),
        );
        expect(lostKeys(before, now, path)).to.deep.equal([]);
      }
    }
  });

  /** What all these nodes say there: some of it only the one that leads. */
  async function pageOf({ ask }: Cluster, addresses: readonly string[], path: string): Promise<object> {
    const answers = await Promise.all(addresses.map((address) => ask(address, { path })));
    for (const { status, text } of answers) expect(status, text).to.equal(200);
    return Object.assign({}, ...answers.map(({ text }) => JSON.parse(text) as object)) as object;
  }

  it('finds every event in the log, with its fields', function () {
    const before = eventsIn(released.root);
    const now = eventsIn(projectRoot);
    figure(this, `${before.size} events`);
    expect(before.size).to.be.greaterThan(80);
    for (const [event, { level, fields }] of before) {
      expect(now.get(event)?.fields, event).to.include.members(fields);
      // What was shown by default still is.
      if (level !== 'debug') expect(now.get(event)?.level, event).not.to.equal('debug');
    }
  });

  it('finds every service, method, message and field of the protocol', () => {
    const tool = join(projectRoot, 'scripts', 'tool.mjs');
    const { status, stdout, stderr } = spawnSync(process.execPath, [tool, 'breaking', released.root], {
      encoding: 'utf8',
    });
    expect(status, stdout + stderr).to.equal(0);
  });
});

/** Labels whose values differ from run to run, or with what happened in it. */
const CHANCE = /\b(version|node|peer|code|grpc_\w+)=".*?"/g;
/**
 * Metrics of which a run may have no series at all: what Node says of the process, and what only an unlucky client
 * counts.
 */
const RARE = /^(nodejs|process)_|^seqsvr_client_retries_total$/;

/** Every metric of some nodes as `type name`, and every series as `type name{labels}`, each once. */
async function seriesOf({ ask }: Cluster, addresses: readonly string[]): Promise<string[]> {
  const pages = await Promise.all(addresses.map((address) => ask(address, { path: '/metrics' })));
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

/** Every event that docs/events.md lists, by component and name. */
function eventsIn(root: string): ReadonlyMap<string, LogEvent> {
  const parts = readFileSync(join(root, 'docs', 'events.md'), 'utf8').split(/^## .*: component `(\w+)`$/m);
  const events = parts.flatMap((rows, at): [string, LogEvent][] =>
    [...rows.matchAll(/^\| `(\w+)` \| (\w+) \| .* \| (.*) \|$/gm)].map(([, event = '', level = '', fields = '']) => [
      `${parts[at - 1]}.${event}`,
      { level, fields: fields.match(/\w+/g) ?? [] },
    ]),
  );
  return new Map(events);
}
