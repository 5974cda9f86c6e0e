import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { SERVE_OFFSETS, ServedNode, type ServedOptions } from '../harness/cluster/served-node.ts';
import { withDateShift } from '../harness/date-shift.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { freeBasePort } from '../harness/ports.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import {
  describeEachRelease,
  isAtLeast,
  PREVIOUS_RELEASE,
  type Release,
  type Released,
  releasedOrSkip,
} from '../harness/releases/released.ts';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** How far the admin ports of a bundle lie above the port of `serve`. Its other ports are the same. */
const ADMIN_OFFSETS = [101, 121];
const MACHINES = [1, 2, 3];
const CURRENT = { root: projectRoot, main: PROGRAM };

describeEachRelease('serve directories and host bundles', defineSuite, (release) => isAtLeast(release, '0.5.0'));

/** Machine N is the address 127.0.0.N with a folder of its own. It runs its unit's command without systemd. */
function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(600_000);
  const running = new Map<number, ServedNode>();
  let released: Released;
  let folder: string;
  let port: number;
  let lastSeq: bigint;

  before(async function () {
    released = await releasedOrSkip(this, release);
  });
  beforeEach(async () => {
    folder = temporaryFolder();
    port = await freeBasePort([...Object.values(SERVE_OFFSETS), ...ADMIN_OFFSETS]);
    lastSeq = 0n;
  });
  afterEach(async () => {
    await Promise.all([...running.values()].map((node) => node.stop('SIGKILL')));
    running.clear();
  });

  it('opens a serve directory after a clean stop, and no counter jumps', async () => {
    for (const program of [released.main, PROGRAM]) {
      await serve(program);
      expectSeq(await increment(), (lastSeq += 1n));
      await eventually('the node reports that it is active', expectActive);
    }
  });

  it('opens a serve directory after kill -9', async () => {
    await serve(released.main);
    lastSeq = await increment();
    await running.get(1)!.stop('SIGKILL');
    running.delete(1);
    await serve(PROGRAM);
    expect((await increment()) > lastSeq, violation('a number was repeated after kill -9')).to.equal(true);
  });

  it('runs released bundles and their data', async () => {
    await createMachines();
    lastSeq = BigInt(await next(released.main));
    await Promise.all(MACHINES.map(stop));
    running.clear();
    await Promise.all(MACHINES.map((machine) => startBundle(machine, PROGRAM)));
    await expectAbove('a number was repeated after the upgrade');
  });

  it('grows an adopted node from a released nodes folder', async () => {
    await adopt(released);
    await startBundle(1, PROGRAM);
    for (const machine of [2, 3]) await add(machine, CURRENT);
    await seqctl(PROGRAM, 'cluster can-stop store-1 --wait --timeout 1m');
    await stop(1);
    await expectAbove('a number was repeated after growing');
  });

  it('adopts a released serve directory with the current init', async () => {
    await adopt(CURRENT);
    if (release !== PREVIOUS_RELEASE) return;
    await startBundle(1, released.main);
    await expectNext();
  });

  if (release.version === '0.11.0')
    it('lets an old copy of a serve directory jump by the time that the release has saved', async () => {
      await serve(released.main);
      await increment();
      await stop(1);
      running.clear();
      writeFileSync(pathOn(1, 'data/store-1/last-run'), `${new Date(Date.now() - 86_400_000).toISOString()}\n`);
      await serve(PROGRAM);
      expect(Number(await increment())).to.be.within(86_000_000, 87_000_000);
    });

  if (release.version === '0.12.0')
    it('serves after the upgrade of machines that wait for an administrator to agree to a jump', async () => {
      await createMachines();
      await expectNext();
      await Promise.all(MACHINES.map(stop));
      const nextMonth = withDateShift(30 * 86_400_000);
      const launchAll = async (program: string): Promise<void> => {
        for (const machine of MACHINES) await launch(machine, installBundle(machine), { program, env: nextMonth });
      };
      await launchAll(released.main);
      await eventually('the leader waits', () =>
        expect([...running.values()].some(({ stderr }) => stderr.includes('"jumpWaiting"'))).to.equal(true),
      );
      await launchAll(PROGRAM);
      expect(Number(await next())).to.be.above(2 ** 31);
    });

  if (release === PREVIOUS_RELEASE) {
    it('rolls a serve directory back without a gap if its level is held', async () => {
      await serve(released.main);
      await seqctl(released.main, `cluster level hold --endpoints ${addressOf(1)}`);
      for (const program of [PROGRAM, released.main]) {
        await serve(program);
        expectSeq(await increment(), (lastSeq += 1n));
      }
      await seqctl(released.main, `cluster status --endpoints ${addressOf(1)}`);
    });

    it('upgrades released bundles one machine at a time, and rolls them back', async () => {
      await createMachines();
      await expectNext();
      for (const program of [PROGRAM, released.main]) {
        for (const machine of MACHINES) {
          await seqctl(PROGRAM, `cluster can-stop store-${machine} alloc-${machine} --wait --timeout 1m`);
          await startBundle(machine, program);
        }
        await expectNext();
      }
    });

    it('grows an adopted node with the bundles of both versions', async () => {
      await adopt(released);
      await add(2, released);
      for (const machine of [1, 2]) await startBundle(machine, PROGRAM);
      await add(3, CURRENT);
      await seqctl(PROGRAM, 'cluster can-stop store-1 --wait --timeout 1m');
      await startBundle(3, released.main);
      await seqctl(PROGRAM, 'cluster can-stop store-1 --wait --timeout 1m');
      await stop(1);
      // Two stores have no quorum while one restarts, so the counter may have jumped.
      await expectAbove('a number was repeated after growing');
    });
  }

  async function createMachines(): Promise<void> {
    await init(released, `--hosts ${MACHINES.map(addressOf).join()}`);
    const started = MACHINES.map((machine) => startBundle(machine, released.main));
    await Promise.all([...started, isAtLeast(release, '0.12.0') && seqctl(released.main, 'cluster create --yes')]);
  }

  /** Makes a `serve` node of the release the first machine of a cluster, with the commands of `version`. */
  async function adopt(version: Released): Promise<void> {
    await serve(released.main);
    lastSeq = await increment();
    const { clusterId } = JSON.parse(readFileSync(pathOn(1, 'data/store-1/identity.json'), 'utf8'));
    await init(version, `--hosts ${addressOf(1)} --adopt ${clusterId}`);
    await startBundle(1, version.main);
    expectSeq(BigInt(await next(version.main)), (lastSeq += 1n));
  }

  async function init({ root, main }: Released, flags: string): Promise<void> {
    await seqctl(main, `init ${flags} --out nodes --tls --release ${await archiveOf(root)} --save-context prod`);
  }

  async function add(machine: number, { root, main }: Released): Promise<void> {
    await seqctl(main, `host bundle ${addressOf(machine)} --out nodes --release ${await archiveOf(root)}`);
    await Promise.all([startBundle(machine, main), seqctl(main, `host add ${addressOf(machine)}`)]);
  }

  /** Packs the part of a server release that goes into a bundle's units and install script. */
  async function archiveOf(root: string): Promise<string> {
    cpSync(join(root, 'deploy/systemd'), join(folder, 'release/deploy/systemd'), { recursive: true });
    writeFileSync(join(folder, 'release/SHA256SUMS'), '\n');
    await run(['tar', '-czf', 'release.tgz', 'release'], { cwd: folder });
    return 'release.tgz';
  }

  function serve(program: string): Promise<void> {
    return restart(1, program, ['serve', '--data', pathOn(1, 'data'), '--port', String(port)]);
  }

  function startBundle(machine: number, program: string): Promise<void> {
    return restart(machine, program, installBundle(machine));
  }

  /** Installs the bundle unless the machine has it, with other absolute paths. Returns the arguments of its unit. */
  function installBundle(machine: number): string[] {
    const bundle = join(folder, 'nodes/hosts', `127.0.0.${machine}`);
    const relocate = (text: string): string =>
      text.replaceAll('/etc/seqsvr', pathOn(machine, 'etc')).replaceAll('/var/lib/seqsvr', pathOn(machine, 'data'));
    cpSync(join(bundle, 'etc'), pathOn(machine, 'etc'), { recursive: true, force: false });
    for (const file of ['etc/store.yaml', 'etc/alloc.yaml'].map((name) => pathOn(machine, name)))
      writeFileSync(file, relocate(readFileSync(file, 'utf8')));
    const unit = readFileSync(join(bundle, 'units/seqsvr.service'), 'utf8').replaceAll('\\\n', '');
    return /^ExecStart=.*main\.js (.+)/m.exec(unit)![1]!.split(/ +/).map(relocate);
  }

  async function restart(machine: number, program: string, args: readonly string[]): Promise<void> {
    await (await launch(machine, args, { program })).logged('processReady');
  }

  /** Replaces the machine's process, and resolves once its store listens. */
  async function launch(machine: number, args: readonly string[], options: ServedOptions): Promise<ServedNode> {
    await stop(machine);
    const node = new ServedNode(args, options);
    running.set(machine, node);
    await node.logged('started');
    return node;
  }

  async function stop(machine: number): Promise<void> {
    const node = running.get(machine);
    if (node !== undefined) expect(await node.stop(), node.stderr).to.equal(0);
  }

  async function increment(): Promise<bigint> {
    const seq = await askRedis('INCR orders');
    expect(seq).to.be.a('bigint');
    return seq as bigint;
  }

  /** Load balancers and the libraries look for these replies. */
  async function expectActive(): Promise<void> {
    expect((await fetch(`http://127.0.0.1:${port + SERVE_OFFSETS.admin}/primary`, { method: 'HEAD' })).status).to.equal(
      200,
    );
    expect(await askRedis('INFO'))
      .to.include('seqsvr_ready:1\r\n')
      .and.include('seqsvr_primary:1\r\n');
  }

  async function askRedis(command: string): Promise<unknown> {
    const redis = new RespClient(`127.0.0.1:${port + SERVE_OFFSETS.redis}`);
    const reply = await redis.say(command);
    await redis.say('QUIT');
    return reply;
  }

  async function expectNext(): Promise<void> {
    expectSeq(BigInt(await next()), (lastSeq += 1n));
  }

  async function expectAbove(fault: string): Promise<void> {
    expect(BigInt(await next()) > lastSeq, violation(fault)).to.equal(true);
  }

  function next(program = PROGRAM): Promise<string> {
    return seqctl(program, 'seq next --key orders --timeout 1m');
  }

  /** Runs in the operator's home, which has the `nodes` folder and the context. */
  function seqctl(program: string, line: string): Promise<string> {
    const env = { HOME: folder, XDG_CONFIG_HOME: join(folder, '.config') };
    return run([process.execPath, program, ...line.split(' ')], { cwd: folder, env });
  }

  function addressOf(machine: number): string {
    return `127.0.0.${machine}:${port + SERVE_OFFSETS.store}`;
  }

  function pathOn(machine: number, path: string): string {
    return join(folder, `machine-${machine}`, path);
  }
}
