import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { type Ran, TestCluster } from '../harness/cluster/cluster.ts';
import { freePorts } from '../harness/ports.ts';
import { pause, until } from '../harness/until.ts';
import { projectRoot } from '../harness/project-root.ts';
import { alerts, runbooks } from '../harness/interfaces/monitoring.ts';
import { need, run } from '../harness/processes/tools.ts';

const LIMIT_MS = 30_000;
const WRITE_TIMEOUT_MS = 1_000;

/** Each test causes a fault, waits for a real Prometheus to raise the alert, and types the commands of its runbook. */
describe('the runbooks, from alert to resolution', function () {
  this.timeout(120_000);
  this.bail(true);
  let cluster: TestCluster;
  let prometheus: { readonly child: ChildProcess; readonly address: string } | undefined;

  before(async function () {
    need(this, 'prometheus');
    cluster = await TestCluster.prepare({ storeConfig: { awaitAllocs: 3, writeTimeout: `${WRITE_TIMEOUT_MS}ms` } });
    prometheus = await startPrometheus(cluster);
    // Six nodes that start at once while being scraped can overwhelm a small machine.
    await Promise.all(cluster.storeNames.map((name) => cluster.start(name)));
    await cluster.startAll();
  });

  afterEach(function () {
    if (this.currentTest?.state === 'failed') console.error(cluster.lastWords());
  });

  after(async () => {
    if (prometheus?.child.kill('SIGKILL')) await once(prometheus.child, 'exit');
    await cluster?.dispose();
  });

  it('snapshot save resolves BackupMissing', async () => {
    await fires('BackupMissing');
    await follow('BackupMissing', 'snapshot save FILE', { FILE: cluster.path('first.snap') });
    await ends('BackupMissing');
  });

  it('a longer write timeout resolves StableTrails and LateWriters', async () => {
    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    const writes: Promise<unknown>[] = [];
    const write = async (): Promise<unknown> => {
      const { id } = await client.uid(7).reserve();
      await pause(1.5 * WRITE_TIMEOUT_MS);
      return client.uid(7).settle(id);
    };
    const timer = setInterval(() => writes.push(write()), 100);
    try {
      await fires('StableTrails', 'LateWriters');
      await follow('StableTrails', 'seq stable UID', { UID: '7' });
      await follow('LateWriters', 'lease set --write-timeout 30s', {}, '--yes');
      await ends('StableTrails', 'LateWriters');
    } finally {
      clearInterval(timer);
      await Promise.allSettled(writes);
      await client.close();
    }
  });

  it('arbiter resume and a restart resolve the alerts for an AllocSvr killed during a pause', async () => {
    await seqctl('arbiter', 'pause', '--yes', '--reason', 'new switch');
    const { sectionCount } = await cluster.allocStatus('alloc-1');
    await cluster.kill('alloc-1');
    await fires('ArbiterPaused', 'AllocDown', 'SectionsUnassigned');
    expect(await firing()).not.to.include('SeqsvrArbiterHeld');
    const { code, stdout } = await seqctl('cluster', 'status');
    expect(code).to.equal(4);
    expect(stdout)
      .to.include(`  ${sectionCount} of `)
      .and.to.match(/paused since \d{4}.*new switch.*@[^]*seqctl arbiter resume\n$/);
    expect((await follow('SectionsUnassigned', 'arbiter status')).stdout).to.include(
      `\n${sectionCount} sections are not served`,
    );
    await follow('ArbiterPaused', 'arbiter resume');
    await cluster.start('alloc-1');
    await ends('ArbiterPaused', 'AllocDown', 'SectionsUnassigned');
  });

  it("debug bundle finds the admin ports, and includes the arbiter pause and every node's log", async () => {
    const file = cluster.path('bundle.tar.gz');
    const { files, missing } = JSON.parse(
      (await seqctl('debug', 'bundle', '--out', file, '-o', 'json')).stdout,
    ) as Record<string, string[]>;
    expect(missing).to.deep.equal([]);
    expect(run('tar', ['-xzOf', file, 'seqsvr-debug/decisions.json']).text).to.include('operator: pause: new switch');
    const logs = run('tar', ['-xzOf', file, ...files!.filter((name) => name.endsWith('log.jsonl'))]).text;
    for (const name of cluster.pids.values()) expect(logs).to.include(`"node":"${name}"`);
  });

  it('alloc remove resolves ArbiterHeld after two of three AllocSvrs are lost together', async () => {
    const lost = ['alloc-2', 'alloc-3'];
    await Promise.all(lost.map((name) => cluster.kill(name)));
    await fires('ArbiterHeld', 'SectionsUnassigned');
    expect((await follow('ArbiterHeld', 'arbiter status')).stdout).to.include('silent (alloc-2, alloc-3)');
    await Promise.all(lost.map((name) => follow('ArbiterHeld', 'alloc remove NAME', { NAME: name }, '--yes')));
    await ends('ArbiterHeld', 'SectionsUnassigned');
  });

  it('member replace resolves StoreApart after a wiped store was started with its old config', async () => {
    await cluster.kill('store-3');
    rmSync(cluster.dataDirOf('store-3'), { recursive: true });
    await fires('StoreDown', 'MemberSilent');
    await cluster.start('store-3');
    await fires('StoreApart', 'PeersRefused');
    expect((await seqctl('member', 'replace', 'store-3', '--yes')).stderr).to.include(
      `'join: true', 'advertise: ${cluster.addressOf('store-3')}'`,
    );
    await cluster.kill('store-3');
    await startEmpty('store-3', { alert: 'StoreDown', command: 'member config NAME --from OLD.yaml --out NEW.yaml' });
    await follow('StoreDown', 'member replace NAME', { NAME: 'store-3' }, '--yes');
    await ends('StoreDown', 'MemberSilent', 'StoreApart');
  });

  it('member replace resolves StoreQuarantined for a store with corrupt data', async () => {
    await cluster.kill('store-3');
    rmSync(join(cluster.dataDirOf('store-3'), 'db', 'CURRENT'));
    await cluster.start('store-3');
    await fires('StoreQuarantined');
    await follow('StoreQuarantined', 'member replace NAME', { NAME: 'store-3' }, '--yes');
    await ends('StoreQuarantined');
  });

  it('store recover and member add resolve the alerts after a majority of stores is lost', async () => {
    await Promise.all(['store-2', 'store-3'].map((name) => cluster.kill(name)));
    await fires('InsufficientStores', 'NoLeader', 'NothingServes');
    await cluster.killAll();
    const recovery = await cluster.run(
      'store',
      'recover',
      '--force-new-cluster',
      '--config',
      cluster.configOf('store-1'),
      '--confirm',
      cluster.clusterId,
    );
    expect(recovery.code, recovery.stderr).to.equal(0);
    await Promise.all(['store-1', 'alloc-1'].map((name) => cluster.start(name)));
    await Promise.all([fires('LoneStore'), cluster.untilServing()]);
    expect((await seqctl('cluster', 'status')).stdout).to.match(
      /is degraded.*\n.*only one store[^]*seqctl member config .*\n$/,
    );
    await startEmpty('store-2', {
      alert: 'LoneStore',
      command: 'member config NAME HOST:PORT --from OLD.yaml --out NEW.yaml',
    });
    await follow('LoneStore', 'member add NAME HOST:PORT', {
      NAME: 'store-2',
      'HOST:PORT': cluster.addressOf('store-2'),
    });
    await ends('LoneStore', 'InsufficientStores', 'NoLeader', 'NothingServes');
  });

  function seqctl(...args: readonly string[]): Promise<Ran> {
    return cluster.run(...args, '--endpoints', cluster.storeEndpoints);
  }

  /** Runs a command that must stand in the alert's runbook or in a procedure that it links to, and must succeed. */
  async function follow(
    name: string,
    command: string,
    values: Readonly<Record<string, string>> = {},
    ...flags: readonly string[]
  ): Promise<Ran> {
    const anchor = alerts()
      .find(({ alert }) => alert === `Seqsvr${name}`)
      ?.annotations.runbook_url.split('#')[1];
    const words = command.split(' ').map((word) => (/[A-Z]/.test(word) ? '\\S+' : word));
    expect(withProcedures(runbooks().get(anchor ?? '')!)).to.match(new RegExp(`\`seqctl ${words.join(' ')}\``));
    const ran = await seqctl(...command.split(' ').map((word) => values[word] ?? word), ...flags);
    expect(ran.code, ran.stderr).to.equal(0);
    return ran;
  }

  async function startEmpty(
    name: string,
    { alert, command }: { readonly alert: string; readonly command: string },
  ): Promise<void> {
    const file = cluster.path('new.yaml');
    await follow(alert, command, {
      NAME: name,
      'HOST:PORT': cluster.addressOf(name),
      'OLD.yaml': cluster.configOf(name),
      'NEW.yaml': file,
    });
    renameSync(file, cluster.configOf(name));
    rmSync(cluster.dataDirOf(name), { recursive: true });
    await cluster.start(name);
  }

  async function firing(): Promise<string[]> {
    const response = await fetch(`http://${prometheus!.address}/api/v1/alerts`);
    const { data } = (await response.json()) as { data: { alerts: { labels: { alertname: string } }[] } };
    return data.alerts.map(({ labels }) => labels.alertname);
  }

  async function fires(...names: readonly string[]): Promise<void> {
    for (const name of names)
      await until(`${name} fires`, LIMIT_MS, async () => (await firing()).includes(`Seqsvr${name}`) || undefined);
  }

  async function ends(...names: readonly string[]): Promise<void> {
    for (const name of names)
      await until(`${name} ends`, LIMIT_MS, async () => !(await firing()).includes(`Seqsvr${name}`) || undefined);
  }
});

/**
 * Gives each node an admin port and scrapes it. The delivered alerts fire without delay, and minutes become seconds.
 */
async function startPrometheus(
  cluster: TestCluster,
): Promise<{ readonly child: ChildProcess; readonly address: string }> {
  const [address = '', ...admins] = (await freePorts(7)).map((port) => `127.0.0.1:${port}`);
  const jobOf = (role: string, names: readonly string[]): object => {
    const targets = admins.splice(0, names.length);
    for (const [at, name] of names.entries())
      cluster.editConfig(name, (config) => ({ ...config, adminListen: targets[at] }));
    return { job_name: `seqsvr-${role}`, static_configs: [{ targets, labels: { set: 'main' } }] };
  };
  const rules = readFileSync(join(projectRoot, 'deploy/prometheus/alerts.yml'), 'utf8');
  writeFileSync(cluster.path('alerts.yml'), rules.replaceAll(/ for: \w+/g, ' for: 0s').replaceAll('[5m]', '[2s]'));
  const config = {
    global: { scrape_interval: '500ms', evaluation_interval: '250ms' },
    rule_files: ['alerts.yml'],
    scrape_configs: [jobOf('store', cluster.storeNames), jobOf('alloc', cluster.allocNames)],
  };
  writeFileSync(cluster.path('prometheus.yml'), JSON.stringify(config));
  const flags = [
    `--config.file=${cluster.path('prometheus.yml')}`,
    `--storage.tsdb.path=${cluster.path('tsdb')}`,
    `--web.listen-address=${address}`,
  ];
  return { child: spawn('prometheus', flags, { stdio: 'ignore' }), address };
}

/** Appends the sections of the operators' pages to which a runbook links. */
function withProcedures(runbook: string): string {
  const procedures = [...runbook.matchAll(/\]\((operations\/\w+\.md)#([\w-]+)\)/g)].map(([, page, anchor]) =>
    readFileSync(join(projectRoot, 'docs', page!), 'utf8')
      .split(/^#+ /m)
      .find((section) => section.toLowerCase().replaceAll(' ', '-').startsWith(`${anchor}\n`)),
  );
  return [runbook, ...procedures].join('\n');
}
