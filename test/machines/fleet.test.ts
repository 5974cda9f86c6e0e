import { expect } from 'chai';
import { eventually } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import type { Machine } from './machine.ts';
import { commandsOf, RELEASE } from './manual.ts';
import { addDisk, machine, site, useSite } from './operator.ts';

const SETUP = commandsOf('Create a fleet');

describe('three empty machines without a registry', function () {
  useSite(this);
  let first: Machine;
  let second: Machine;
  let third: Machine;
  const seqctl = (line: string): string => site.run(`${RELEASE}/bin/seqctl ${line}`);
  const next = async (): Promise<bigint> =>
    BigInt(await eventually('a number is handed out', () => seqctl('seq next 42')));
  const untilRestarted = (host: Machine, unit: string): Promise<unknown> =>
    eventually(`${unit} was restarted`, () => expect(Number(host.show(unit, 'NRestarts'))).to.be.at.least(1));

  before(() => {
    [first, second, third] = [machine(1), machine(2), machine(3)];
    addDisk(1);
  });

  it('become a healthy cluster with TLS by the commands of the manual', async () => {
    expect(first.run('ip route show default')).to.equal('');
    site.run(SETUP.slice(0, -1).join('\n'));
    await eventually('all six nodes are healthy', () => {
      // The timeout stands in for Ctrl-C.
      const status = site.run(`${RELEASE}/bin/${SETUP.at(-1)} --timeout 2s`);
      for (const words of ['is healthy', 'store-3', 'alloc-1', 'alloc-2', 'alloc-3']) expect(status).to.include(words);
    });
    expect(await next()).to.equal(1n);
    const asStore = 'set -a; . /etc/seqsvr/environment; seqctl seq next 42 --timeout 1m';
    expect(() => first.run(asStore)).to.throw('PERMISSION_DENIED');
    expect(third.run('systemctl is-enabled seqsvr-store seqsvr-alloc seqsvr-backup')).to.equal(
      'enabled\nenabled\nenabled',
    );
  });

  it('have exactly the packages that the SBOM lists', () => {
    const { components } = JSON.parse(site.run(`cat ${RELEASE}.cdx.json`)) as {
      components: { name: string; version: string }[];
    };
    const manifests = "find /opt/seqsvr/ -regextype egrep -regex '.*/node_modules/(@[^/]+/)?[^/@]+/package.json'";
    const ids = first
      .run(`node -p 'process.argv.slice(1).map(require).map((p) => p.name + "@" + p.version).join()' $(${manifests})`)
      .split(',');
    const [, uplot] =
      /v([\d.]+)/.exec(first.run('head -1 /opt/seqsvr/dist/src/console/page/uplot.js | cut -c1-80')) ?? [];
    expect(new Set([...ids, `uplot@${uplot}`])).to.deep.equal(
      new Set(components.map(({ name, version }) => `${name}@${version}`)),
    );
  });

  it('take backups, although each has only the keys of its own nodes', async () => {
    expect(
      second.run("grep -rl 'PRIVATE KEY' /etc/seqsvr 10.0.0.2/etc | sed 's,.*/tls/,,' | sort -u").split('\n'),
    ).to.deep.equal(['alloc-2/alloc-2.key', 'store-2/peers/store-2.key', 'store-2/store-2.key']);
    await eventually('a snapshot is there', () => first.run('seqctl snapshot list /var/lib/seqsvr/backup'));
    await eventually('its figures are there', () =>
      first.run("grep '^seqsvr_backup_taken_timestamp_seconds [1-9]' /run/seqsvr-backup/seqsvr.prom"),
    );
  });

  it('keep their files, their release and their processes when a bundle is installed again', () => {
    first.run('echo "# edited" >>/etc/seqsvr/store.yaml; echo >>/etc/seqsvr/tls/store-1/store-1.crt');
    const state = (): string[] => [
      first.run('find /etc/seqsvr -type f | sort | xargs sha256sum; ls /opt'),
      first.show('seqsvr-store', 'MainPID'),
    ];
    const before = state();
    expect(first.run('10.0.0.1/install.sh')).to.include('kept /etc/seqsvr/store.yaml');
    expect(state()).to.deep.equal(before);
  });

  it('refuse a bundle for another host or cluster, or over unknown data, with exit code 5', () => {
    const refusal = (bundle: string): string => first.run(`${bundle}/install.sh 2>&1 || echo "exit $?"`);
    site.run('scp -r nodes/hosts/10.0.0.2 10.0.0.1:');
    first.run(`cp -r 10.0.0.1 other; sed -i 's/^cluster: .*/cluster: ${'c'.repeat(32)}/' other/etc/*.yaml`);
    for (const bundle of ['10.0.0.2', 'other'])
      expect(refusal(bundle)).to.match(/nothing was changed: .* belongs to store-1 of cluster .*\nexit 5$/);
    first.run('mkdir aside; mv /etc/seqsvr/*.yaml aside');
    const withoutConfigs = refusal('other');
    first.run('mv aside/* /etc/seqsvr');
    expect(withoutConfigs).to.match(/nothing was changed: \/var\/lib\/seqsvr\/.*\nexit 5$/);
  });

  it('install another release and roll it back without restarting a running node', () => {
    // The next release differs in two units. The operator has edited one of them.
    const changed = ['alloc', 'backup'].map((role) => `deploy/systemd/seqsvr-${role}.service`).join(' ');
    const [checksum, unpack, install] = commandsOf('Install a release');
    first.run(
      `cp 10.0.0.1/release.tgz ${RELEASE}.tgz; echo '${site.run(`cat ${RELEASE}.tgz.sha256`)}' >${RELEASE}.tgz.sha256`,
    );
    first.run(
      `${checksum}; ${unpack}; cd ${RELEASE}; sed -i '1i# next' ${changed}; ` +
        `sed -i -E '/-(alloc|backup).service/d' SHA256SUMS`,
    );
    first.run('echo "# edited" >>/etc/systemd/system/seqsvr-backup.service');
    const [previous, pid] = [first.run('realpath /opt/seqsvr'), first.show('seqsvr-alloc', 'MainPID')];
    const updatedUnits = (): string => first.run("cd /etc/systemd/system; grep -l '^# next' *.service || true");

    expect(first.run(`${install} 2>&1; ${install}`)).to.include('kept /etc/systemd/system/seqsvr-backup.service');
    const current = first.run('realpath /opt/seqsvr');
    expect(current).not.to.equal(previous);
    expect([first.run('realpath /opt/seqsvr.old'), updatedUnits()]).to.deep.equal([previous, 'seqsvr-alloc.service']);

    first.run(commandsOf('Roll back one node').join('\n'));
    expect([first.run('realpath /opt/seqsvr /opt/seqsvr.old'), updatedUnits()]).to.deep.equal([
      `${previous}\n${current}`,
      '',
    ]);
    expect(first.show('seqsvr-alloc', 'MainPID')).to.equal(pid);
  });

  it('keep a manual installation as /opt/seqsvr.old', () => {
    const release = first.run('realpath /opt/seqsvr');
    first.run('rm /opt/seqsvr; mkdir /opt/seqsvr; echo by hand >/opt/seqsvr/note');
    first.run(`${release}/deploy/systemd/install.sh`);
    expect(first.run('realpath /opt/seqsvr; cat /opt/seqsvr.old/note')).to.equal(`${release}\nby hand`);
  });

  it('keep restarting a node until its port is free or its address is up', async () => {
    const before = await next();
    const [, number] = /alloc-(\d)/.exec(seqctl('route explain 42')) ?? [];
    const owner = machine(Number(number));
    owner.run('systemctl stop seqsvr-alloc');
    expect(await next(), 'a clean stop skips no number').to.equal(before + 1n);
    owner.run(
      `systemd-run --unit squatter node -e 'net.createServer((socket) => socket.destroy()).listen(7091, "0.0.0.0")'`,
    );
    await eventually('the port is taken', () => owner.run('ss -Hltn sport 7091 | grep .'));
    expect(() => owner.run(`10.0.0.${number}/install.sh`)).to.throw(/port 7091 is in use[^]*keeps failing/);
    const gateway =
      'role: gateway\nname: g\nendpoints: [127.0.0.1:7071]\n' +
      'insecure: true\nlisten: 127.0.0.1:7100\nadminListen: 10.0.0.9:7103';
    third.run(`echo '${gateway}' >/etc/seqsvr/gateway.yaml; systemctl start seqsvr-gateway`);
    await Promise.all([untilRestarted(owner, 'seqsvr-alloc'), untilRestarted(third, 'seqsvr-gateway')]);
    expect(owner.run('journalctl --unit seqsvr-alloc --output cat'))
      .to.include('port 7091 is in use')
      .and.include('status=2');

    owner.run('systemctl stop squatter');
    third.run('ip addr add 10.0.0.9/24 dev host0');
    await eventually('the gateway listens', () => third.run('ss -Hltn sport 7103 | grep 10.0.0.9'));
    await eventually('the AllocSvr listens', () => owner.run('ss -Hltn sport 7091 | grep .'));
  });

  it('restart killed nodes and repeat no number', async () => {
    const before = await next();
    third.run('systemctl stop seqsvr-gateway; systemctl kill --signal KILL seqsvr-store seqsvr-alloc');
    for (const unit of ['seqsvr-store', 'seqsvr-alloc']) await untilRestarted(third, unit);
    expect((await next()) > before, violation('order')).to.equal(true);
  });

  it('stop cleanly before their disk is unmounted, and start when it is mounted', async () => {
    const units = ['seqsvr-alloc', 'seqsvr-backup', 'seqsvr-store'];
    first.run('systemctl stop seqsvr-alloc; systemctl stop var-lib-seqsvr.mount');
    for (const unit of units) expect(first.show(unit, 'Result'), unit).to.equal('success');
    expect(first.run('journalctl --sync; journalctl --unit seqsvr-store --output cat')).to.match(
      /nothing to hand over|^NAME +ID +TERM|^no hand-over/m,
    );
    first.run('mount /var/lib/seqsvr');
    for (const unit of units) await eventually(`${unit} runs`, () => first.run(`systemctl is-active ${unit}`));
  });
});
