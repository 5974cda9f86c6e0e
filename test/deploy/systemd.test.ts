import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parseDurationMs } from '../../src/base/duration.ts';
import { EXIT } from '../../src/daemon/exit.ts';
import { parseStopLimitMs, STOP_LIMIT_MS, stopLimitsOf } from '../../src/daemon/stop-limits.ts';
import { environmentOfUnit } from '../harness/cluster/unit-environment.ts';
import { projectRoot } from '../harness/project-root.ts';
import { need, run } from '../harness/processes/tools.ts';

const UNITS = ['-store', '-alloc', '-gateway', '-backup', '-serve', ''].map(
  (role) => `deploy/systemd/seqsvr${role}.service`,
);
/** Out of 10, as systemd counts: what a service could do beyond its task. */
const EXPOSURE_MAX = 2;

describe('the systemd units', () => {
  it('pass systemd-analyze verify without a warning', function () {
    need(this, 'systemd-analyze');
    const { code, text } = run('systemd-analyze', ['verify', ...UNITS, 'deploy/systemd/seqsvr-throttle.service']);
    // It exits 0 for a key that it does not know, and only says so.
    expect(text).to.equal('');
    expect(code).to.equal(0);
  });

  it('have an exposure level of at most 2 in systemd-analyze security', function () {
    need(this, 'systemd-analyze');
    for (const unit of UNITS) {
      const { text } = run('systemd-analyze', ['security', '--offline=true', unit]);
      const [, exposure] = /Overall exposure level for \S+: ([\d.]+)/.exec(text) ?? [];
      expect(Number(exposure), text).to.be.at.most(EXPOSURE_MAX);
    }
  });

  it('all have the same sandboxing restrictions', () => {
    const held = UNITS.map((unit) => readFileSync(join(projectRoot, unit), 'utf8').split('# Restrictions.')[1]);
    expect(held[0]).to.include('NoNewPrivileges=yes');
    expect(new Set(held).size).to.equal(1);
  });

  it('run as the user that seqsvr.sysusers.conf creates', function () {
    need(this, 'systemd-sysusers');
    const file = join(projectRoot, 'deploy/systemd/seqsvr.sysusers.conf');
    const { code, text } = run('systemd-sysusers', ['--dry-run', file]);
    expect(code, text).to.equal(0);
    const [, user = ''] = /^u (\S+)/m.exec(readFileSync(file, 'utf8')) ?? [];
    for (const unit of UNITS) expect(settingsOf(unit).get('User'), unit).to.equal(user);
  });

  it('restart a node after a pause and without a limit, unless it refused to run for safety', () => {
    for (const unit of UNITS) {
      const settings = settingsOf(unit);
      expect([settings.get('Restart'), settings.get('StartLimitIntervalSec')], unit).to.deep.equal(['always', '0']);
      const pauseMs = readFileSync(join(projectRoot, unit), 'utf8').includes('|| sleep 2') ? 2_000 : 0;
      expect(parseDurationMs(settings.get('RestartSec') ?? '') + pauseMs, unit).to.be.at.least(2_000);
      expect(settings.get('RestartPreventExitStatus')?.split(' ').map(Number), unit).to.deep.equal([EXIT.unsafe]);
    }
  });

  it('log under the name seqsvr', () => {
    for (const unit of UNITS) expect(settingsOf(unit).get('SyslogIdentifier'), unit).to.equal('seqsvr');
  });

  it('wait for the throttle if they restart within 2 s', () => {
    const quick = UNITS.map(settingsOf).filter((settings) => parseDurationMs(settings.get('RestartSec') ?? '') < 2_000);
    expect(quick).to.have.length(3);
    for (const settings of quick)
      for (const key of ['Wants', 'After']) expect(settings.get(key)).to.equal('seqsvr-throttle.service');
  });

  it('give each AllocSvr a runtime directory of its own, which outlasts a restart', () => {
    for (const name of ['seqsvr', 'seqsvr-alloc', 'seqsvr-serve']) {
      const unit = `deploy/systemd/${name}.service`;
      const settings = Object.fromEntries(settingsOf(unit));
      expect(settings).to.include({ RuntimeDirectory: name, RuntimeDirectoryPreserve: 'restart' });
      expect(environmentOfUnit(unit)).to.include({ SEQSVR_RUNTIME_DIR: `/run/${name}` });
    }
  });

  it('set TimeoutStopSec above the stop limit of the node', () => {
    for (const unit of UNITS) {
      const seconds = Number(/^(\d+)s$/.exec(settingsOf(unit).get('TimeoutStopSec') ?? '')?.[1]);
      const timeout = environmentOfUnit(unit)['SEQSVR_STOP_TIMEOUT'];
      const limitMs = timeout === undefined ? STOP_LIMIT_MS : parseStopLimitMs(timeout);
      expect(seconds * 1000, unit).to.be.greaterThan(stopLimitsOf(limitMs).supervisorMs);
    }
  });

  it('stop a gateway before the AllocSvr of its machine, and that before the store', () => {
    const [, alloc, gateway] = UNITS.map((unit) =>
      readFileSync(join(projectRoot, unit), 'utf8')
        .match(/(?<=^After=).*/gm)
        ?.join(' ')
        .split(' '),
    );
    expect(alloc).to.include('seqsvr-store.service');
    expect(gateway).to.include.members(['seqsvr-store.service', 'seqsvr-alloc.service']);
  });

  it('refer only to files under /opt/seqsvr that exist in the project', () => {
    for (const unit of UNITS) {
      for (const [, path = ''] of readFileSync(join(projectRoot, unit), 'utf8').matchAll(/\/opt\/seqsvr\/([^\s']+)/g)) {
        const source = path.replace('dist/bundle/', 'dist/src/cli/').replace(/^dist\/(.+)\.js$/, '$1.ts');
        expect(() => readFileSync(join(projectRoot, source)), `${unit}: ${path}`).not.to.throw();
      }
    }
  });
});

/** Of a key that is there more than once: the last. */
function settingsOf(unit: string): ReadonlyMap<string, string> {
  const lines = readFileSync(join(projectRoot, unit), 'utf8').matchAll(/^(\w+)=(.*)$/gm);
  return new Map([...lines].map(([, key = '', value = '']) => [key, value]));
}
