import { expect } from 'chai';
import { expectSeq } from '../harness/expect-seq.ts';
import { eventually } from '../harness/until.ts';
import { commandsOf, quotedCommandsOf, scriptOf, scriptsOf } from './manual.ts';
import {
  addDisk,
  confirmingRestore,
  expectBackup,
  expectCluster,
  expectNewBackup,
  forMachine,
  machine,
  publishNextRelease,
  run,
  runsNextRelease,
  site,
  throughCrash,
  undisturbed,
  useSite,
} from './operator.ts';

const REPLACE = 'Replace one of three machines';
const RESTORE = 'Restore three machines';
const UPGRADE = 'Upgrade three machines';

describe('three machines from init --hosts', function () {
  useSite(this);
  let numbers = [1, 2, 3];

  it('have one active AllocSvr from their first decision on', async () => {
    addDisk(1);
    run(commandsOf('Create a cluster').slice(0, -1).join('\n'));
    await expectCluster(numbers);
    const history = run('seqctl arbiter history');
    expect(history.match(/setPolicy/g)).to.have.length(1);
    expect(history).not.to.include('planMove');
    for (const port of [7078, 7080]) machine(3).run(`ss -Hltn sport ${port} | grep 0.0.0.0:${port}`);
  });

  it('serve an application, and can be watched and backed up', async () => {
    expectSeq(/"seq":"(\d+)"/.exec(run(scriptOf('Connect an application')))?.[1], '1');
    await expectBackup(1);
    run(scriptOf('Watch the cluster'));
    run(`${scriptOf('Back up')}; cp "$(ls backup/*.snap | tail -1)" seq.snap`);
  });

  it('take over from a crashed process without waiting for its lease, and restart it', async () => {
    const active = machine(await expectCluster(numbers));
    // Otherwise the report would race with an election.
    const name = active.run('cd /var/lib/seqsvr; echo store-*');
    if (run('seqctl leader show').includes(name)) run('seqctl leader transfer');
    await throughCrash(async () => {
      active.run('systemctl kill --kill-who main --signal KILL seqsvr');
      await expectCluster(numbers);
    });
    expect(numbers.map((number) => machine(number).journal('-u seqsvr')).join()).to.include('reported dead: alloc-');
    expect(active.show('seqsvr', 'NRestarts')).to.equal('1');
  });

  it('are restored onto old data, an empty disk and an empty machine, and keep their settings', async () => {
    machine(1).run("echo 'raiseAhead: 50s' >>/etc/seqsvr/alloc.yaml");
    const { clusterId } = JSON.parse(run('seqctl snapshot verify seq.snap -o json'));
    const [stop, restore, install, check] = confirmingRestore(scriptOf(RESTORE), clusterId).split('\n\n');
    run('seqctl seq advance --key later --to 5000000');
    run(stop!);
    machine(2).run('rm -r /var/lib/seqsvr/*');
    await site.lose(3);
    await site.boot(3);
    run(`cp -r nodes kept\n${restore!.replace('--bump auto', '--bump 1')}\nscp -r nodes/hosts/10.0.0.1 10.0.0.1:small`);
    expect(() => machine(1).run('small/install.sh')).to.throw('is ahead of this bundle');
    run('rm -r nodes; mv kept nodes');
    run(restore!);

    run('scp -r nodes/hosts/10.0.0.1 nodes/hosts/10.0.0.2 10.0.0.1:');
    const refusal = (script: string) => expect(() => machine(1).run(script));
    refusal('10.0.0.2/install.sh').to.throw('this bundle is for other nodes');
    refusal('systemctl start seqsvr; 10.0.0.1/install.sh').to.throw('stop seqsvr first');
    refusal('systemctl stop seqsvr; echo 1 | tee 10.0.0.1/restore-*/expires; 10.0.0.1/install.sh').to.throw('expired');

    run(`cp -r nodes/hosts unused\n${install}\n${check}`);
    await undisturbed(() => expectCluster(numbers));
    expect(run('seqctl alarm list 2>&1')).not.to.include('CORRUPT');
    expect(run(commandsOf('Connect an application').at(-1)!)).to.match(/"seq":"\d{8,}"/);
    expect(machine(1).run('cat /etc/seqsvr/alloc.yaml')).to.include('raiseAhead: 50s');
    expect(machine(1).run('cat /var/lib/seqsvr/replaced-*/identity.json')).to.include(clusterId);
    for (const number of numbers) await expectBackup(number);
  });

  it('do not get the restored data a second time, even on an empty disk', () => {
    run('scp -r unused/10.0.0.2 10.0.0.2:');
    machine(2).run(`systemctl stop seqsvr; cd /var/lib/seqsvr; mv store-2 kept
      /home/ops/10.0.0.2/install.sh --no-start; test ! -e store-2; mv kept store-2; systemctl start seqsvr`);
  });

  it('leave no restored data in their bundles for an empty machine to install again', async () => {
    await site.boot(4);
    run('scp -r nodes/hosts/10.0.0.2 10.0.0.4:');
    expect(() => machine(4).run('10.0.0.2/install.sh')).to.throw('the bundle was used');
    await site.lose(4);
  });

  it('are upgraded, rolled back and rebooted without a failed call', async () => {
    const [save, ...checks] = quotedCommandsOf(UPGRADE);
    const [, upgradeOne] = scriptsOf(UPGRADE);
    const upgraded = (): number[] => numbers.filter((number) => runsNextRelease(number, 'seqsvr'));
    publishNextRelease();
    await undisturbed(async () => {
      run([save, ...numbers.map((number) => forMachine(number, upgradeOne!)), ...checks].join('\n'));
      expect(upgraded()).to.deep.equal(numbers);
      run(scriptOf('Roll back three machines'));
      const active = machine(await expectCluster(numbers));
      const { pid } = active;
      active.run('systemd-run --on-active 1ms --timer-property AccuracySec=1ms systemctl reboot');
      await eventually('it has booted again', () => expect(active.pid).not.to.equal(pid));
      await expectCluster(numbers);
    });
    expect(upgraded()).to.deep.equal([1, 3]);
  });

  it('renew their certificates without a failed call', async () => {
    await undisturbed(() => run(scriptsOf('Renew the certificates').join('\n')));
    expect(
      machine(2)
        .journal('-u seqsvr')
        .match(/certificateReplaced/g),
    ).to.have.length(3);
    await expectNewBackup(2);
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
    await throughCrash(async () => {
      await site.lose(number);
      await site.boot(number);
      run(scriptOf(REPLACE).replaceAll(/10\.0\.0\.\d/g, `10.0.0.${number}`));
    });
    run('seqctl cluster can-stop store-4 --wait; seqctl leader transfer');
    expect(JSON.parse(run('seqctl policy show -o json')).policy).to.include({ placement: 'balanced' });
  });
});

for (const security of ['--tls', '--insecure'])
  describe(`three machines with two swapped bundles and ${security}`, function () {
    useSite(this);

    it('are named by the status', async () => {
      const swap = (command: string): string =>
        command.replace(/(?<= 10\.0\.0\.)[23](?=:| sudo)/, (number) => (number === '2' ? '3' : '2'));
      run(commandsOf('Create a cluster').slice(0, -3).map(swap).join('\n').replace('--tls', security));
      await eventually('it reports both', () =>
        expect(run('! seqctl cluster status 2>&1'))
          .to.include('expected store-2 at 10.0.0.2:7071, found store-3')
          .and.to.include('expected store-3 at 10.0.0.3:7071, found store-2'),
      );
    });
  });
