// What the tests do on the site of the current suite.
import { execFileSync, spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import { assertUndisturbed, showReport } from '../harness/load/follow-load.ts';
import { projectRoot } from '../harness/project-root.ts';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { needDebianRoot } from './debian-root.ts';
import { COMMAND_OPTIONS } from './guest.ts';
import type { SiteReport } from './load-main.ts';
import type { Machine } from './machine.ts';
import { RELEASE } from './manual.ts';
import { Site, UNTIL_LIMIT_MS } from './site.ts';
import '../harness/built-package.ts';

/** A busy machine may delay a reader for seconds. A reader that stalls waits for the write timeout, which is longer. */
const LIMITS = { readerDelayMaxMs: 10_000 };

export let site: Site;
/** The numbers with which the previous load ended. */
let lastNumbers: readonly number[] | undefined;
/** Whether a restore has happened since then. */
let mayJump = false;

/** Gives a suite empty machines and the release. Its tests build on each other. */
export function useSite(suite: Mocha.Suite, machineCount = 3): void {
  suite.timeout(10 * UNTIL_LIMIT_MS).bail(true);
  before(async function () {
    needDebianRoot(this);
    [site, lastNumbers, mayJump] = [new Site(), undefined, false];
    await site.connect(machineCount);
    execFileSync(process.execPath, [join(projectRoot, 'scripts/pack-server.ts'), site.home], COMMAND_OPTIONS);
  });
  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    for (const [number, each] of site.machines) console.log(`10.0.0.${number}:\n${each.journal("-u 'seqsvr*' -n 30")}`);
  });
  after(() => site?.close());
}

export function machine(number: number): Machine {
  return site.machines.get(number)!;
}

/** Runs a script on the workstation, with the unpacked release in the PATH. */
export function run(script: string): string {
  return site.run(`PATH="$PWD/${RELEASE}/bin:$PATH"\n${script}`);
}

/** Mounts a disk of its own at a machine's data directory. */
export function addDisk(number: number): void {
  machine(number).run(`mkdir -p /srv/disk /var/lib/seqsvr; mkdir -m 700 /srv/disk/lost+found
    echo '/srv/disk /var/lib/seqsvr none bind,nofail' >/etc/fstab; systemctl daemon-reload; mount /var/lib/seqsvr`);
}

/** Replaces the release on the workstation with another build, which has the additional file NEXT. */
export function publishNextRelease(): void {
  run(`cd ${RELEASE}; touch NEXT; sha256sum NEXT >>SHA256SUMS; cd ..
    tar -I 'gzip -1' -cf ${RELEASE}.tgz ${RELEASE}; sha256sum ${RELEASE}.tgz >${RELEASE}.tgz.sha256`);
}

/** Whether a unit's process has loaded the build of `publishNextRelease`. */
export function runsNextRelease(number: number, unit: string): boolean {
  const loaded = `grep -om1 '/opt/seqsvr-releases/[^/]*' /proc/${machine(number).show(unit, 'MainPID')}/maps`;
  return machine(number).run(`release=$(${loaded}); ls $release`).includes('NEXT');
}

/** Answers the prompt of the restore in a script, and lets the next load begin with a jump. */
export function confirmingRestore(script: string, clusterId: string): string {
  mayJump = true;
  return script.replace('--bump auto', `$& --confirm ${clusterId}`);
}

/** Waits until a machine's backup unit has saved a snapshot of the cluster that the machine belongs to now. */
export async function expectBackup(number: number): Promise<void> {
  const { clusterId } = JSON.parse(machine(number).run('cat /var/lib/seqsvr/store-*/identity.json'));
  const verify = 'ls /var/lib/seqsvr/backup/*.snap | tail -1 | xargs -r seqctl snapshot verify';
  await eventually('a snapshot is there', () => expect(machine(number).run(verify)).to.include(clusterId));
}

/** Expects that a machine can still take a backup. Without a snapshot, the next one is due at once. */
export function expectNewBackup(number: number): Promise<void> {
  machine(number).run(
    'systemctl stop seqsvr-backup; rm -f /var/lib/seqsvr/backup/*.snap; systemctl start seqsvr-backup',
  );
  return expectBackup(number);
}

/** Rewrites commands that the manual gives for the second machine. */
export function forMachine(number: number, script: string): string {
  return script.replaceAll(/(?<=10\.0\.0\.|store-|alloc-)2/g, String(number));
}

/** Expects that exactly these machines are healthy voters and standbys, and returns the only one with sections. */
export async function expectCluster(numbers: readonly number[]): Promise<number> {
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

export async function undisturbed(act: () => unknown, target?: readonly string[]): Promise<void> {
  assertUndisturbed(await underLoad(act, target), LIMITS);
}

/** After a crash, numbers may jump and readers wait. The default timeout of a call outlasts the takeover. */
export async function throughCrash(act: () => unknown): Promise<void> {
  const { failures, missed } = await underLoad(act);
  expect({ failures, missed }).to.deep.equal({ failures: [], missed: [] });
}

/** Runs `act` beside a load in the network of process `pid`, which must continue exactly where the last one ended. */
async function underLoad(
  act: () => unknown,
  [pid, ...args]: readonly string[] = [site.pid, contextEndpoints(), join(site.home, 'nodes/tls/admin')],
): Promise<SiteReport> {
  const program = [process.execPath, join(projectRoot, 'test/machines/load-main.ts'), ...args];
  const child = spawn('nsenter', ['--target', pid!, '--net', ...program], { stdio: ['pipe', 'pipe', 'inherit'] });
  try {
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    expect((await lines.next()).value).to.equal('flowing');
    await act();
    child.stdin.end();
    const report = JSON.parse((await lines.next()).value!) as SiteReport;
    console.log(`      ${showReport(report)}`);
    for (const [at, first] of report.first.entries()) {
      const before = lastNumbers?.[at] ?? 0;
      expect(first, violation('order between two loads')).to.be.above(before);
      if (!mayJump) expect(first, 'no jump between two loads').to.equal(before + 1);
    }
    [lastNumbers, mayJump] = [report.last, false];
    return report;
  } finally {
    child.kill('SIGKILL');
  }
}

function contextEndpoints(): string {
  return run("sed -n 's/^ *endpoints: //p' .config/seqsvr/config.yaml");
}
