import { expect } from 'chai';
import { expectSeq } from '../harness/expect-seq.ts';
import { eventually } from '../harness/until.ts';
import { commandsOf, ONE_NODE, quotedCommandsOf, RELEASE, scriptOf } from './manual.ts';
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

const [ADD, REPLACE, GROW] = ['Add a machine', 'Replace one of three machines', 'Grow one node to three'];

describe("the manual's procedures for machines", () => {
  it('take at most four commands', () => {
    for (const commands of [ADD, REPLACE, GROW].map((heading) => commandsOf(heading))) {
      expect(commands.length).to.be.at.most(4);
      for (const command of commands) expect(command, 'one command a line').not.to.match(/[;&|`]|\$\(/);
    }
  });
});

describe('one node that follows the manual under load', function () {
  useSite(this);
  const onNode = (script: string): string => site.runOn(1, script);
  const copyRelease = (): string => run(`scp ${RELEASE}.tgz ${RELEASE}.tgz.sha256 10.0.0.1:`);
  const underLocalLoad = (act?: () => unknown): Promise<void> =>
    undisturbed(() => act?.(), [machine(1).pid, '127.0.0.1:7070']);

  it('is not installed with a Node.js that its unit could not run', () => {
    run(`tar -xzf ${RELEASE}.tgz`);
    copyRelease();
    const install = `sudo ${RELEASE}/deploy/systemd/install.sh`;
    machine(1).run(`chmod 755 .; mkdir -p .nvm/bin; cp /opt/node/bin/node .nvm/bin; ln -s /opt/node/lib .nvm
      ln -sf $PWD/.nvm/bin/node /usr/local/bin`);
    expect(() => onNode(scriptOf('Install', ONE_NODE))).to.throw(/install\.sh: .* with \/home\/ops\/\.nvm/);
    machine(1).run('ln -sf /opt/node/bin/node /usr/local/bin; chmod 700 /opt/node');
    expect(() => onNode(install)).to.throw('let the user seqsvr read');
    machine(1).run('chmod 755 /opt/node; test ! -e /opt/seqsvr');
    onNode(install);
  });

  it('serves and is backed up, even if the backup unit started first', async () => {
    addDisk(1);
    onNode('sudo systemctl enable --now seqsvr-backup');
    expect(onNode(scriptOf('Install', ONE_NODE))).to.match(/^1$/m);
    await expectBackup(1);
    await underLocalLoad(() => onNode(scriptOf('Take a snapshot')));
  });

  it('names the user in every command that lacks a permission', () => {
    const [data, release] = ['/var/lib/seqsvr', `--release ${RELEASE}.tgz`];
    for (const command of [
      `seqctl snapshot list ${data}/backup`,
      `seqctl snapshot save ${data}/backup/new.snap`,
      `seqctl snapshot verify ${data}/backup/new.snap`,
      `seqctl snapshot restore seq.snap --bump auto --data ${data}`,
      `seqctl snapshot restore seq.snap --bump auto --data ${data}/new`,
      `seqctl snapshot restore seq.snap --bump auto --hosts 10.0.0.1 --out ${data}/nodes ${release}`,
      `seqctl init --hosts 10.0.0.1 --insecure --out ${data}/nodes`,
      `seqctl cert create-ca --out ${data}/tls`,
      `seqsvr start --config ${data}/store.yaml`,
      `seqsvr serve --port 0 --data ${data}/new`,
    ])
      expect(onNode(`! ${command} 2>&1`), command).to.match(/permission denied[^]*user ops/i);
  });

  it('is restored onto its own disk, repeats no number, and is backed up again', async () => {
    const { clusterId } = JSON.parse(run(commandsOf(GROW)[0]!));
    machine(1).run('rm /var/lib/seqsvr/store-1/db/CURRENT');
    onNode(confirmingRestore(scriptOf('Restore one node'), clusterId));
    await underLocalLoad();
    await expectNewBackup(1);
  });

  it('repeats no number after an old copy of its directory is made safe', async () => {
    const { clusterId } = JSON.parse(run(commandsOf(GROW)[0]!));
    machine(1).run(`systemctl stop seqsvr-serve; cp -r /var/lib/seqsvr copy; chown -R ops: copy
      systemctl start seqsvr-serve; rm *.snap`);
    await underLocalLoad();
    onNode(`sudo systemctl stop seqsvr-serve; ${scriptOf('Make a copied directory safe')}`);
    const restore = confirmingRestore(scriptOf('Restore one node'), clusterId);
    onNode(restore.replace('seq.snap', 'copy.snap').replace('auto', '1000000'));
    await underLocalLoad();
  });

  it('is upgraded without a gap', async () => {
    publishNextRelease();
    copyRelease();
    onNode(scriptOf('Upgrade one node'));
    await underLocalLoad();
    expect(runsNextRelease(1, 'seqsvr-serve')).to.equal(true);
  });

  it('is uninstalled, and continues without a gap when it is installed again', async () => {
    onNode(quotedCommandsOf('Uninstall')[0]!);
    const paths = '/opt/seqsvr-releases/* /opt/seqsvr /opt/seqsvr.old /usr/bin/seq??? /usr/local/bin/seq???';
    expect(machine(1).run(`ls -d ${paths} || true; find /etc/systemd -name 'seqsvr*'`)).to.equal('');
    expect(machine(1).run("systemctl list-units --quiet 'seqsvr*'; ss -Hltn sport 7070")).to.equal('');
    onNode(`sudo ${RELEASE}/deploy/systemd/uninstall.sh`);
    onNode(scriptOf('Install', ONE_NODE));
    await underLocalLoad();
  });

  it('is opened to other machines with TLS, and keeps its backups', async () => {
    onNode(scriptOf('Open it to other machines', ONE_NODE));
    run("scp 10.0.0.1:ca.crt '10.0.0.1:orders.*' .");
    const curl = 'curl --fail --cacert ca.crt --cert orders.crt --key orders.key --resolve seq.example:7080:10.0.0.1';
    await eventually('it answers', () => run(`${curl} https://seq.example:7080/v1/uids/42`));
    await expectNewBackup(1);
  });

  it('renews its certificates without a restart', async () => {
    onNode(scriptOf('Renew the certificates', ONE_NODE));
    await eventually('it reloads', () =>
      expect(machine(1).journal('-u seqsvr-serve')).to.include('certificateReplaced'),
    );
    onNode(quotedCommandsOf('Renew the certificates', ONE_NODE)[0]!);
  });

  it('gets certificates and an address from a bundle that refuses a machine without its data', () => {
    machine(1).run(`cd /etc/seqsvr; chmod 700 .; echo SEQSVR_RUNTIME_DIR= >>serve.env
      printf 'TZ=UTC\\nSEQSVR_ENDPOINTS=127.0.0.1:7071' >environment`);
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

  it("keeps its backups and the operator's variables after growing", async () => {
    const pid = machine(1).show('seqsvr-backup', 'MainPID');
    const variables = machine(1).run(`cat /proc/${pid}/environ`).split('\0');
    expect(variables).to.include.members(['TZ=UTC', 'SEQSVR_RUNTIME_DIR=', 'SEQSVR_ENDPOINTS=10.0.0.1:7071']);
    await expectNewBackup(1);
  });

  it('loses its active machine, and replaces it with one that takes backups', async () => {
    await site.boot(4);
    await throughCrash(() => site.lose(1).then(() => run(scriptOf(REPLACE))));
    run(commandsOf(REPLACE).at(-1)!);
    await expectCluster([2, 3, 4]);
    await expectBackup(4);
  });

  it('restarts the process of each machine without a failed call', async () => {
    await undisturbed(async () => {
      for (const number of [2, 3, 4]) run(forMachine(number, scriptOf('Restart three machines')));
      await expectCluster([2, 3, 4]);
    });
  });

  it('splits a combined process into two services, which survive a second install.sh', async () => {
    await undisturbed(async () => {
      run(scriptOf('Split a process into two'));
      machine(2).run('10.0.0.2/install.sh');
      await expectCluster([2, 3, 4]);
    });
    const states = ['seqsvr', 'seqsvr-store', 'seqsvr-alloc'].map((unit) => machine(2).show(unit, 'ActiveState'));
    expect(states).to.deep.equal(['inactive', 'active', 'active']);
  });

  it("changes a store's address and certificates", async () => {
    const [checkConfig, checkTls, list, canStop] = quotedCommandsOf("Change a store's address");
    const check = (file: string): string => machine(2).run(`${checkConfig}; ${checkTls}`.replaceAll('FILE', file));
    const issue = scriptOf("Renew a node's certificate").replaceAll('10.0.0.1', '10.0.0.2,10.0.0.9');
    const [ask, , restart] = quotedCommandsOf('Restart a fleet');
    machine(2).run('ip addr add 10.0.0.9/24 dev host0');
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

describe('a node that another user started by hand', function () {
  useSite(this);

  it('is adopted only once it has stopped, and grows without TLS from bundles written in advance', async () => {
    run(`tar -xzf ${RELEASE}.tgz; scp ${RELEASE}.tgz 10.0.0.1:; ssh 10.0.0.1 tar -xzf ${RELEASE}.tgz`);
    machine(1).run(`systemd-run --unit by-hand "$PWD/${RELEASE}/bin/seqsvr" serve --data /var/lib/seqsvr`);
    machine(1).run(`${RELEASE}/bin/seqctl cluster create --yes`);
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
    run(scriptOf('Remove a machine'));
    await eventually('the cluster is healthy', () => run('seqctl cluster status'));
    expectSeq(run('seqctl seq next 42'), '3');
  });
});
