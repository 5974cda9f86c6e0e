import { execFile } from 'node:child_process';
import { cpSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { blocksOf } from '../harness/blocks.ts';
import { SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { eventually, untilTrue } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';
import { clockEnv, whyNotFaketime } from '../harness/processes/faketime.ts';

const THREE = [1, 2, 3];
const RENEW = 'Renew the certificates';
const STATUS = 'seqctl cluster status --timeout 20s';

/** Returns the commands in the first code block below a heading of the manual. */
function commandsOf(page: string, heading: string): string[] {
  const text = readFileSync(join(projectRoot, 'docs/operations', `${page}.md`), 'utf8');
  return blocksOf(text.split(`# ${heading}\n`)[1]!)[0]!
    .text.replaceAll('\\\n', '')
    .split(/\n+/);
}

describe('certificates through simulated years', function () {
  this.timeout(480_000);
  let machines: Machines;
  let env: Record<string, string>;
  let application: ServedNode | undefined;

  before(function () {
    const why = whyNotFaketime();
    if (why !== undefined) skip(this, why);
  });
  beforeEach(async () => {
    machines = await Machines.prepare();
    const PATH = `${join(projectRoot, 'bin')}:${process.env['PATH']}`;
    env = { ...clockEnv(machines.path('.'), 'all'), PATH, XDG_CONFIG_HOME: machines.path('.') };
  });
  afterEach(async () => {
    await application?.stop('SIGKILL');
    await machines.dispose();
  });

  /** Sets the date of all processes. */
  function setDay(day: number): void {
    writeFileSync(machines.path('day'), `+${day}d\n`);
    renameSync(machines.path('day'), env['FAKETIME_TIMESTAMP_FILE']!);
  }

  async function sh(line: string, code = 0): Promise<string> {
    const options = { cwd: machines.path('.'), env: { ...process.env, ...env } };
    const [actual, text] = await new Promise<[unknown, string]>((resolve) => {
      execFile('sh', ['-c', line], options, (error, out, talk) => resolve([error?.code ?? 0, out + talk]));
    });
    expect(actual, `${line}: ${text}`).to.equal(code);
    return text;
  }

  const linesOf = (): string[] => application!.stdout.split('\n').slice(0, -1);
  const countOf = (machine: number, pattern: RegExp): number =>
    machines.running.get(machine)!.stderr.match(pattern)?.length ?? 0;

  async function awaitNumber(): Promise<void> {
    const { length } = linesOf();
    await untilTrue(() =>
      linesOf()
        .slice(length + 1)
        .some((line) => /^\d+$/.test(line)),
    );
  }

  function startApplication(folder: string, endpoints: string): Promise<void> {
    const program = join(projectRoot, 'test/live/tls-caller.ts');
    application = new ServedNode([machines.path(folder), endpoints], { program, env });
    return awaitNumber();
  }

  /** Simulates one year, and renews the certificates on its day 340. */
  async function liveYear(year: number, holders: readonly string[], renew: () => Promise<unknown>): Promise<void> {
    // The previous year's certificates have expired by this date, so the connections that used them are closed.
    setDay(340 * year - 10);
    await eventually('nothing is announced', () => sh(`${STATUS} --fail-on-expiry`));
    const warningCount = countOf(1, /certificateEndsSoon/g);
    setDay(340 * year);
    await untilTrue(() => countOf(1, /certificateEndsSoon/g) > warningCount);
    const status = await eventually('it is healthy', () => sh(STATUS));
    for (const text of [...holders, 'seqctl cert renew']) expect(status).to.include(text);
    await sh(`${STATUS} --fail-on-expiry`, 4);
    await renew();
    process.kill(application!.pid, 'SIGHUP');
    await eventually('the warnings end', () => sh(`${STATUS} --fail-on-expiry`));
    await awaitNumber();
    expect(
      linesOf().filter((line) => !/^\d+$/.test(line)),
      'failed calls',
    ).to.deep.equal([]);
  }

  async function renewAfterExpiry(renew: () => Promise<unknown>, exitCode: number): Promise<void> {
    setDay(1_500);
    await untilTrue(() => linesOf().some((line) => line.startsWith('failed')));
    // A node checks its own certificate every 10 s, so calls can fail before it raises the alarm.
    const status = await eventually('it is not healthy', () => sh('seqctl cluster status', exitCode));
    expect(status).to.match(/expired on .*seqctl cert renew/);
    await renew();
    const rejection = /callerCertificateRejected.*client\/orders.*CERT_HAS_EXPIRED/g;
    await untilTrue(() => [...machines.running.keys()].some((machine) => countOf(machine, rejection) > 0));
    process.kill(application!.pid, 'SIGHUP');
    await awaitNumber();
    await eventually('it is healthy', () => sh(`${STATUS} --fail-on-expiry`));
    const numbers = linesOf()
      .filter((line) => /^\d+$/.test(line))
      .map(Number);
    expect(
      numbers.filter((seq, at) => seq <= numbers[at - 1]!),
      violation('numbers went back'),
    ).to.deep.equal([]);
  }

  it('keep three machines serving for three years, and can be renewed after they have expired', async () => {
    const hosts = THREE.map((machine) => machines.addressOf(machine)).join();
    for (const name of ['nodes', 'staging'])
      await sh(`seqctl init --out ${name} --tls --release release.tgz --save-context ${name} --hosts ${hosts}`);
    await sh(commandsOf('three-machines', 'Connect an application').slice(0, 2).join(' && '));
    for (const machine of THREE) machines.install(machine);
    await Promise.all(THREE.map((machine) => machines.start(machine, env)));
    await sh('seqctl cluster create --yes');
    // The name of an AllocSvr is unknown until it has joined the new cluster.
    await eventually('alloc-1 has joined', async () => expect(await sh(STATUS)).to.match(/^alloc-1 /m));
    await sh('seqctl cluster can-stop store-1 alloc-1 --wait');
    await startApplication('orders', hosts);
    const renew = async (): Promise<void> => {
      await sh(commandsOf('three-machines', RENEW)[0]!);
      await Promise.all(THREE.map((machine) => sh(`sh nodes/hosts/127.0.0.${machine}/renew.sh ${machine}/tls`)));
    };
    for (const year of THREE) {
      cpSync(machines.path('nodes'), machines.path('former'), { recursive: true });
      await liveYear(year, ['store/store-3', 'alloc/alloc-2', 'admin/admin', 'client/orders'], renew);
    }
    await sh('seqctl cert renew staging');
    expect(await sh('sh staging/hosts/127.0.0.1/renew.sh 1/tls', 5)).to.include('another cluster');
    expect(await sh('sh nodes/hosts/127.0.0.2/renew.sh 1/tls', 5)).to.include('another machine');
    expect(await sh('sh former/hosts/127.0.0.1/renew.sh 1/tls', 5)).to.include('older than the installed one');
    await renewAfterExpiry(renew, 3);
  });

  it('keep one node serving, and can be renewed after they have expired', async () => {
    const create = commandsOf('one-node', 'Open it to other machines').filter((line) => line.startsWith('seqctl'));
    await sh(create.join(' && ').replace('seq.example', '127.0.0.1'));
    const files = { data: 'data', 'tls-ca': 'ca.crt', 'tls-cert': 'node.crt', 'tls-key': 'node.key' };
    const flags = Object.entries(files).flatMap(([flag, name]) => [`--${flag}`, machines.path(name)]);
    // A node that has just started would take each simulated date for a corrected clock, and pause calls to jump.
    flags.push('--jump-rate', '0');
    machines.running.set(1, new ServedNode(['serve', '--port', `${machines.port}`, ...flags], { env }));
    await machines.running.get(1)!.logged('processReady');
    env['SEQSVR_DATA'] = machines.path('data');
    env['SEQSVR_ENDPOINTS'] = `127.0.0.1:${machines.port + SERVE_OFFSETS.store}`;
    await startApplication('.', `127.0.0.1:${machines.port}`);
    const renew = () => sh(commandsOf('one-node', RENEW)[0]!);
    await liveYear(1, ['gateway/node', 'client/orders'], renew);
    await renewAfterExpiry(renew, 4);
  });
});
