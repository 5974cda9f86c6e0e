import { expect } from 'chai';
import { eventually } from '../harness/until.ts';
import { commandsOf, RELEASE, scriptOf } from './manual.ts';
import {
  confirmingRestore,
  expectBackup,
  expectCluster,
  expectNewBackup,
  machine,
  run,
  site,
  undisturbed,
  useSite,
} from './operator.ts';

const REPLACEMENTS = [4, 5, 6];
const FIRST_MACHINES = /(?:store|alloc)-[123]\b|10\.0\.0\.[123]\b/;

/** Rewrites commands that the manual gives for the first three machines. */
function forReplacements(script: string): string {
  return script.replaceAll(/(?<=10\.0\.0\.|store-)[123]/g, (number) => String(Number(number) + 3));
}

/** Follows the manual to put the machine `old` + 3 in the place of `old`. */
function replace(old: number): void {
  run(
    scriptOf('Replace one of three machines')
      .replaceAll('10.0.0.4', `10.0.0.${old + 3}`)
      .replace('10.0.0.1', `10.0.0.${old}`),
  );
}

/** A shell command that prints the line of a token file for the token in the file `name`. */
function tokenLineOf(name: string): string {
  return `printf '%s client ${name}\\n' "$(tr -d '\\n' <${name} | sha256sum | cut -d' ' -f1)"`;
}

function httpStatusAt(number: number, token: string): string {
  return run(`curl -so /dev/null -w '%{http_code}' --cacert nodes/tls/admin/ca.crt \\
    -H "authorization: Bearer $(cat ${token})" -X POST https://10.0.0.${number}:7080/v1/uids/42:next`);
}

describe('three machines in their second year', function () {
  useSite(this);

  it('start with a token', async () => {
    const commands = commandsOf('Create a cluster');
    const firstCopy = commands.findIndex((command) => command.startsWith('scp'));
    run(commands.slice(0, firstCopy).join('\n'));
    run(`for name in orders billing; do head -c 32 /dev/urandom | sha256sum | cut -c -64 >$name; done
      for etc in nodes/hosts/*/etc; do
        ${tokenLineOf('orders')} >$etc/tls/tokens
        sed -i 's,^tls:.*,&\\n  tokens: /etc/seqsvr/tls/tokens,' $etc/*.yaml
      done`);
    run(commands.slice(firstCopy, -1).join('\n'));
    await expectCluster([1, 2, 3]);
    expect(httpStatusAt(1, 'orders')).to.equal('200');
  });

  it('have the first machine replaced while it runs', async () => {
    await site.boot(4);
    await undisturbed(() => replace(1));
    await site.lose(1);
    await expectCluster([2, 3, 4]);
  });

  it('have the second machine replaced after a clean stop', async () => {
    await site.boot(5);
    machine(2).run('systemctl stop seqsvr');
    replace(2);
    await site.lose(2);
    await expectCluster([3, 4, 5]);
  });

  it('have the third machine replaced after it is lost', async () => {
    await site.boot(6);
    await site.lose(3);
    replace(3);
    await expectCluster(REPLACEMENTS);
  });

  it('leave an address to another cluster', async () => {
    await site.boot(1);
    const admin = 'staging/tls/admin';
    run(`seqctl init --out staging --tls --release ${RELEASE}.tgz --hosts 10.0.0.1
      scp -r staging/hosts/10.0.0.1 10.0.0.1:; ssh -t 10.0.0.1 sudo sh 10.0.0.1/install.sh
      seqctl cluster create --yes --endpoints 10.0.0.1:7071 \
        --ca ${admin}/ca.crt --cert ${admin}/admin.crt --key ${admin}/admin.key`);
    await expectBackup(1);
  });

  it('are named while a changed token has reached only one of them', async () => {
    const line = run(tokenLineOf('billing'));
    const change = (number: number): string => machine(number).run(`echo '${line}' >/etc/seqsvr/tls/tokens`);
    change(5);
    await eventually('both checks name the machine', () => {
      for (const check of ['status', 'can-stop store-5 alloc-5'])
        expect(run(`seqctl cluster ${check} 2>&1`)).to.include('1 token on store-5, alloc-5');
    });
    for (const number of [4, 6]) change(number);
    await eventually('the tokens agree', () => expect(run('seqctl cluster status')).not.to.include('token'));
    expect([httpStatusAt(4, 'orders'), httpStatusAt(4, 'billing')]).to.deep.equal(['401', '200']);
  });

  it('pass every check, and no check mentions a replaced machine', async () => {
    for (const number of REPLACEMENTS) await expectNewBackup(number);
    run(forReplacements(scriptOf('Watch the cluster')));
    const checks = ['cluster status', 'cluster can-stop store-4 alloc-4', 'cluster version', 'cluster level'];
    checks.push(
      'endpoint health --cluster',
      'endpoint hash',
      'alarm list',
      'member list',
      'alloc list',
      'check network',
    );
    for (const check of checks) expect(run(`seqctl ${check} 2>&1`), check).not.to.match(FIRST_MACHINES);
    expect(run('seqctl cluster status')).not.to.include('warning');
    for (const role of ['store', 'alloc'])
      expect(site.runOn(4, `sudo -u seqsvr seqctl check network --config /etc/seqsvr/${role}.yaml`))
        .to.include('10.0.0.6:7071 answer')
        .and.not.to.match(FIRST_MACHINES);
  });

  it('refuse the bundle of a rehearsal', () => {
    run(`${forReplacements(scriptOf('Back up'))}; cp "$(ls backup/*.snap | tail -1)" seq.snap`);
    const { clusterId } = JSON.parse(run('seqctl snapshot verify seq.snap -o json'));
    run(`seqctl snapshot restore seq.snap --bump auto --confirm ${clusterId} --rehearsal \\
      --out nodes --release ${RELEASE}.tgz --hosts 10.0.0.4; scp -r nodes/hosts/10.0.0.4.rehearsal 10.0.0.4:`);
    expect(() => machine(4).run('10.0.0.4.rehearsal/install.sh')).to.throw('this bundle is for other nodes');
  });

  it('are restored from their backup, with a warning, and without the revoked token', async () => {
    const { clusterId } = JSON.parse(run('seqctl snapshot verify seq.snap -o json'));
    const restore = forReplacements(scriptOf('Restore three machines'));
    const said = run(`exec 2>&1\n${confirmingRestore(restore, clusterId)}`);
    expect(said).to.match(/warning: the tokens from .*client 'orders'.* revoked/);
    await undisturbed(() => expectCluster(REPLACEMENTS));
    expect([httpStatusAt(4, 'orders'), httpStatusAt(4, 'billing')]).to.deep.equal(['401', '200']);
    for (const number of REPLACEMENTS) await expectBackup(number);
  });
});
