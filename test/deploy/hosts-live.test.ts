import { execFile, spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { assertUndisturbed, showReport } from '../harness/load/follow-load.js';
import { projectRoot } from '../harness/project-root.js';
import { skip } from '../harness/skip.js';
import { eventually } from '../harness/until.js';
import { violation } from '../harness/violation.js';
import { expectSeq } from '../harness/expect-seq.js';
import { type BootedSystemd, missingForSystemd } from './booted-systemd.js';
import type { SiteReport } from './load-main.js';
import { commandsOf, quotedCommandsOf, RELEASE } from './manual.js';
import { Site, UNTIL_LIMIT_MS } from './site.js';

const [ADD, REPLACE, GROW] = ['### Add a machine', '### Replace a machine', '### Grow one node to three'];
/** A busy machine may delay a reader for seconds. A reader that stalls waits for the write timeout, which is longer. */
const LIMITS = { readerDelayMaxMs: 10_000 };

let site: Site;
/** The numbers with which the previous load ended. */
let lastNumbers: readonly number[] | undefined;

describe("the manual's procedures for machines", () => {
  it('take at most four commands', () => {
    for (const commands of [ADD, REPLACE, GROW].map(commandsOf)) {
      expect(commands.length).to.be.at.most(4);
      for (const command of commands) expect(command, 'one command a line').not.to.match(/[;&|`]|\$\(/);
    }
  });
});

describe('one node that follows the manual under load', function () {
  useSite(this);

  it('runs as a systemd service and serves without a failed call', async () => {
    run(`tar -xzf ${RELEASE}.tgz; scp -r ${RELEASE}.tgz 10.0.0.1:; scp -r ${RELEASE}.tgz.sha256 10.0.0.1:`);
    machine(1).run(scriptOf('### Install a release'));
    expect(machine(1).run(scriptOf('## Run one node'))).to.equal('1');
    assertUndisturbed(await underLoad(() => undefined, [machine(1).pid, '127.0.0.1:7070']), LIMITS);
  });

  it('gets certificates and an address from a bundle that refuses a machine without its data', () => {
    const [readId, ...others] = commandsOf(GROW);
    run(others.join('\n').replace('CLUSTER', JSON.parse(run(readId!)).clusterId));
    expect(machine(1).show('seqsvr-serve', 'UnitFileState')).to.equal('disabled');
    run('scp -r nodes/hosts/10.0.0.1 10.0.0.2:');
    expect(() => machine(2).run('10.0.0.1/install.sh')).to.throw('holds no data of cluster');
  });

  it('grows to three machines without another restart', async () => {
    await undisturbed(() => {
      for (const number of [2, 3]) run(forMachine(number, scriptOf(ADD)));
    });
    expect(await expectCluster([1, 2, 3])).to.equal(1);
    expect(machine(1).show('seqsvr', 'NRestarts')).to.equal('0');
  });

  it('loses its active machine, and replaces it with one that takes backups', async () => {
    await site.boot(4);
    await throughLoss(1, () => run(scriptOf(REPLACE)));
    run(commandsOf(REPLACE).at(-1)!);
    await expectCluster([2, 3, 4]);
    await eventually('a snapshot is there', () => machine(4).run('seqctl snapshot list /var/lib/seqsvr/backup'));
  });

  it('restarts the process of each machine without a failed call', async () => {
    await undisturbed(async () => {
      for (const number of [2, 3, 4]) run(forMachine(number, scriptOf("### Restart a machine's process")));
      await expectCluster([2, 3, 4]);
    });
  });

  it('splits a combined process into two services, which survive a second install.sh', async () => {
    await undisturbed(async () => {
      run(scriptOf('### Split a process into two'));
      machine(2).run('10.0.0.2/install.sh');
      await expectCluster([2, 3, 4]);
    });
    const states = ['seqsvr', 'seqsvr-store', 'seqsvr-alloc'].map((unit) => machine(2).show(unit, 'ActiveState'));
    expect(states).to.deep.equal(['inactive', 'active', 'active']);
  });

  it("changes a store's address and certificates", async () => {
    const [checkConfig, checkTls, list, canStop] = quotedCommandsOf("### Change a store's address");
    const check = (file: string): string => machine(2).run(`${checkConfig}; ${checkTls}`.replaceAll('FILE', file));
    const issue = scriptOf("### Renew a node's certificate").replaceAll('10.0.0.1', '10.0.0.2,10.0.0.9');
    const [ask, , restart] = quotedCommandsOf('### Restart the nodes');
    machine(2).run('ip addr add 10.0.0.9/24 dev eth0');
    machine(2).run("sed -E 's/(10.0.0.2|0.0.0.0):70/10.0.0.9:70/' /etc/seqsvr/store.yaml >moved.yaml");
    expect(() => check('moved.yaml'), 'the old certificates')
      .to.throw()
      .with.property('status', 4);
    await undisturbed(async () => {
      run(`cd nodes/tls; ${issue.replaceAll('store-1', 'store-2')}; scp -r new/store-2 10.0.0.2:`);
      machine(2).run('cp -r store-2 /etc/seqsvr/tls; chown -R seqsvr: /etc/seqsvr/tls');
      machine(2).run('cp moved.yaml /etc/seqsvr/store.yaml');
      check('/etc/seqsvr/store.yaml');
      run(ask!.replace('NAME', 'store-2'));
      machine(2).run(restart!.replace('ROLE', 'store'));
      await eventually('the new address is committed', () => expect(run(list!)).to.include('10.0.0.9:7071'));
      run(canStop!.replace('OTHER', 'store-3'));
    });
  });
});

describe('three machines from init --hosts', function () {
  useSite(this);
  let numbers = [1, 2, 3];

  it('have one active AllocSvr from their first decision on', async () => {
    run(commandsOf('## Create a cluster').slice(0, -1).join('\n'));
    await expectCluster(numbers);
    const history = run('seqctl arbiter history');
    expect(history.match(/setPolicy/g)).to.have.length(1);
    expect(history).not.to.include('planMove');
    for (const port of [7078, 7080]) machine(3).run(`ss -Hltn sport ${port} | grep 0.0.0.0:${port}`);
  });

  it('replace the active machine while it runs and leads', async () => {
    const active = await expectCluster(numbers);
    if (!run('seqctl leader show').includes(`store-${active}`)) run(`seqctl leader transfer store-${active}`);
    await site.boot(4);
    const commands = commandsOf(REPLACE).map((command) => command.replace('10.0.0.1', `10.0.0.${active}`));
    run(commands.slice(0, -1).join('\n'));
    const add = commands.at(-1)!;
    expect(() => run('seqctl host add 10.0.0.4 --replaces 10.0.0.8')).to.throw('--replaces must be one of');
    expect(() => run(add.replace('--yes', ''))).to.throw('give --yes');
    expect(run(`${add} --dry-run`)).to.include('alloc-4 as a standby');
    expect(run('seqctl policy show')).not.to.include('alloc-4');
    await undisturbed(() => run(add));
    await eventually('it has exited', () => expect(machine(active).show('seqsvr', 'ExecMainStatus')).to.equal('5'));
    numbers = [...numbers.filter((number) => number !== active), 4];
    await expectCluster(numbers);
  });

  it("replace a machine at its old address, and keep an operator's policy", async () => {
    const number = numbers[0]!;
    run('seqctl policy set --placement balanced --yes');
    await throughLoss(number, async () => {
      await site.boot(number);
      run(scriptOf(REPLACE).replaceAll(/10\.0\.0\.\d/g, `10.0.0.${number}`));
    });
    run('seqctl cluster can-stop store-4 --wait; seqctl leader transfer');
    expect(JSON.parse(run('seqctl policy show -o json')).policy).to.include({ placement: 'balanced' });
  });
});

describe('a node that another user started by hand', function () {
  useSite(this);

  it('is adopted only once it has stopped, and grows without TLS from bundles written in advance', async () => {
    run(`tar -xzf ${RELEASE}.tgz; scp -r ${RELEASE} 10.0.0.1:`);
    machine(1).run(`systemd-run --unit by-hand "$PWD/${RELEASE}/bin/seqsvr" serve --data /var/lib/seqsvr`);
    expect(machine(1).run(`${RELEASE}/bin/seqctl seq next 42 --timeout 1m`)).to.equal('1');
    const [readId, init, copy, install] = commandsOf(GROW);
    run(`${init!.replace('CLUSTER', JSON.parse(run(readId!)).clusterId).replace('--tls', '--insecure')}; ${copy}`);
    expect(() => run(install!)).to.throw("stop 'seqsvr serve' first");
    machine(1).run('systemctl stop by-hand');
    run(install!);
    expect(machine(1).run('ss -Hltn sport 7071'), 'install.sh waits for the store').to.include(':7071');
    for (const command of commandsOf(ADD)) for (const number of [2, 3]) run(forMachine(number, command));
    await expectCluster([1, 2, 3]);
    expectSeq(run('seqctl seq next 42'), '2');
  });

  it('removes the active machine, and keeps its counters', async () => {
    expect(await expectCluster([1, 2, 3])).to.equal(1);
    run(scriptOf('### Remove a machine'));
    await eventually('the cluster is healthy', () => run('seqctl cluster status'));
    expectSeq(run('seqctl seq next 42'), '3');
  });
});

/** Gives a suite three empty machines and the release. Its tests build on each other. */
function useSite(suite: Mocha.Suite): void {
  suite.timeout(5 * UNTIL_LIMIT_MS).bail(true);
  before(async function () {
    const missing = missingForSystemd();
    if (missing !== undefined) skip(this, `booting systemd needs ${missing}`);
    [site, lastNumbers] = [new Site(), undefined];
    await site.connect();
    await promisify(execFile)(process.execPath, [join(projectRoot, 'scripts/pack-server.mjs'), site.home]);
  });
  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    console.log(run("for n in 1 2 3 4; do ssh -t 10.0.0.$n journalctl -u 'seqsvr*' -n 30 -o cat || true; done"));
  });
  after(() => site?.close());
}

function machine(number: number): BootedSystemd {
  return site.machines[number - 1]!;
}

function run(script: string): string {
  return site.run(`PATH="$PWD/${RELEASE}/bin:$PATH"\n${script}`);
}

function scriptOf(heading: string): string {
  return commandsOf(heading).join('\n');
}

/** Rewrites commands that the manual gives for the second machine. */
function forMachine(number: number, script: string): string {
  return script.replaceAll(/(?<=10\.0\.0\.|store-|alloc-)2/g, String(number));
}

/** Expects that exactly these machines are healthy voters and standbys, and returns the only one with sections. */
async function expectCluster(numbers: readonly number[]): Promise<number> {
  const names = (role: string): string[] => numbers.map((number) => `${role}-${number}`);
  const json = (command: string) => JSON.parse(run(`seqctl ${command} -o json`));
  run(`seqctl cluster can-stop store-${numbers[1]} --wait --timeout 1m`);
  await eventually('the cluster is healthy', () => run('seqctl cluster status'));
  expect(json('member list').members.map(({ name }: { name: string }) => name)).to.have.members(names('store'));
  expect(json('policy show').policy).to.deep.include({ placement: 'primary-standby', standbys: names('alloc') });
  const owners = json('alloc list').allocs.filter(({ sections }: { sections: number }) => sections > 0);
  expect(owners).to.have.length(1);
  return Number(owners[0].name.at(-1));
}

async function undisturbed(act: () => unknown): Promise<void> {
  assertUndisturbed(await underLoad(act), LIMITS);
}

/** After a crash, numbers may jump and readers wait. The default timeout of a call outlasts the takeover. */
async function throughLoss(number: number, repair: () => unknown): Promise<void> {
  const { failures, missed } = await underLoad(() => site.lose(number).then(repair));
  expect({ failures, missed }).to.deep.equal({ failures: [], missed: [] });
}

/** Runs `act` beside a load in the network of process `pid`, which must continue exactly where the last one ended. */
async function underLoad(
  act: () => unknown,
  [pid, ...args]: readonly string[] = [site.pid, contextEndpoints(), join(site.home, 'nodes/tls/admin')],
): Promise<SiteReport> {
  const program = [process.execPath, join(projectRoot, 'dist/test/deploy/load-main.js'), ...args];
  const child = spawn('nsenter', ['--target', pid!, '--net', ...program], { stdio: ['pipe', 'pipe', 'inherit'] });
  try {
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    expect((await lines.next()).value).to.equal('flowing');
    await act();
    child.stdin.end();
    const report = JSON.parse((await lines.next()).value) as SiteReport;
    console.log(`      ${showReport(report)}`);
    for (const [at, first] of report.first.entries()) {
      const before = lastNumbers?.[at] ?? 0;
      expect(first, violation('order between two loads')).to.be.above(before);
      expect(first, 'no jump between two loads').to.equal(before + 1);
    }
    lastNumbers = report.last;
    return report;
  } finally {
    child.kill('SIGKILL');
  }
}

function contextEndpoints(): string {
  return run("sed -n 's/^ *endpoints: //p' .config/seqsvr/config.yaml");
}
