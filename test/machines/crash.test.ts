import { expect } from 'chai';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { RELEASE } from './manual.ts';
import { machine, site, useSite } from './operator.ts';
import { UNTIL_LIMIT_MS } from './site.ts';

describe('a crash under the systemd units', function () {
  useSite(this, 1);
  let since = '';
  const run = (script: string): string => machine(1).run(script);
  const journal = (): string => machine(1).journal(`--since @${since}`);
  const logged = (text: string, count = 1): Promise<unknown> =>
    until(`the journal has ${text}`, UNTIL_LIMIT_MS, () => journal().split(text).length > count || undefined);
  const next = (): bigint => BigInt(site.run(`${RELEASE}/bin/seqctl seq next 42 --timeout 1m`));
  /** Runs a script, and forgets the journal before it. */
  const step = (script: string): void => {
    since = run('date +%s.%6N');
    run(script);
  };
  const crash = (unit: string): void => step(`systemctl kill --kill-who main --signal KILL ${unit}`);

  before(async () => {
    site.run(`tar -xzf ${RELEASE}.tgz
      ${RELEASE}/bin/seqctl init --hosts 10.0.0.1 --out nodes --tls --release ${RELEASE}.tgz --save-context prod
      scp -r nodes/hosts/10.0.0.1 10.0.0.1:`);
    step('10.0.0.1/install.sh; systemctl stop seqsvr-backup');
    site.run(`${RELEASE}/bin/seqctl cluster create --yes`);
    await logged('processReady');
  });

  it('is reported by the next start if the quorum died too', async () => {
    const before = next();
    crash('seqsvr');
    await logged('deathReported');
    expect(journal()).to.include('the next start will report the death of alloc-1');
    expect(next() > before, violation('order')).to.equal(true);
  });

  it('is not reported after a clean restart, which skips no number', () => {
    const before = next();
    step('systemctl restart seqsvr');
    expect(next()).to.equal(before + 1n);
    expect(journal()).not.to.match(/death(Not)?Reported|the death of/);
  });

  it('is reported by ExecStopPost over TLS, for each worker of a killed supervisor', async () => {
    run("systemctl stop seqsvr; sed -i -E '/^(redis|http)Listen/d; $a workers: 2' /etc/seqsvr/alloc.yaml");
    step('systemctl start seqsvr-store seqsvr-alloc');
    await logged('processReady', 4);
    crash('seqsvr-alloc');
    for (const worker of [1, 2]) await logged(`reported the death of alloc-1-${worker}`);
  });

  it('of serve needs no wait for the lease', async () => {
    run('systemctl stop seqsvr-alloc seqsvr-store; rm -r /var/lib/seqsvr/*');
    step('systemctl start seqsvr-serve; seqctl cluster create --yes');
    await logged('sectionsAssigned');
    await logged('processReady');
    crash('seqsvr-serve');
    await logged('"cause":"reportedDead"');
    await logged('processReady');
  });

  it('waits for the lease if SEQSVR_RUNTIME_DIR is empty', async () => {
    run('echo SEQSVR_RUNTIME_DIR= >/etc/seqsvr/serve.env');
    crash('seqsvr-serve');
    await logged('"cause":"formerRuns"');
    expect(journal()).not.to.include('deathReported');
  });

  it('is followed by a restart without a pause, even if the note cannot be written', async () => {
    run('echo SEQSVR_RUNTIME_DIR=/missing >/etc/seqsvr/serve.env');
    // This stand-in shows each pause in the journal.
    run(`cd /usr/local/bin; printf '#!/bin/sh\\necho "pausing $1 s"; exec /bin/sleep $1' >sleep; chmod 755 sleep`);
    crash('seqsvr-serve');
    await logged('processReady');
    expect(journal()).to.include('processNoteFailed').and.not.include('pausing');
  });

  it('is followed by a pause each time that the start fails', async () => {
    step('echo SEQSVR_PORT=wrong >/etc/seqsvr/serve.env; systemctl restart seqsvr-serve');
    await logged('Scheduled restart', 2);
    expect(journal()).to.match(/(pausing 2 s[^]*Scheduled restart[^]*){2}/);
  });

  it('leaves its cause in the journal, under our name and as an error', () => {
    expect(machine(1).journal('--identifier seqsvr --priority err')).to.include('wrong');
    const warnings = machine(1).journal('--identifier seqsvr --priority warning');
    expect(warnings)
      .to.match(/^\{.*processNoteFailed/m)
      .and.not.include('processReady');
  });

  it('is retried only every 2 s while systemd cannot set the unit up, until that passes', async () => {
    const dropIn = '/etc/systemd/system/seqsvr-serve.service.d';
    run(`systemctl stop seqsvr-serve; rm /etc/seqsvr/serve.env; mkdir ${dropIn}
      printf '[Service]\\nReadWritePaths=/srv/late' >${dropIn}/late.conf; systemctl daemon-reload`);
    const startMs = performance.now();
    step('systemctl start --no-block seqsvr-serve');
    await logged('Scheduled restart', 5);
    expect(journal()).to.include('226/NAMESPACE');
    expect(performance.now() - startMs).to.be.above(6_000);
    run('mkdir /srv/late');
    await logged('processReady');
  });
});
