import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import { doctor, examine } from '../../../../src/cli/doctor/command.ts';
import * as diagnose from '../../../../src/cli/doctor/findings.ts';
import { type Finding, checkDiskSpace, type DoctorResult } from '../../../../src/daemon/alarms.ts';
import { existingFolder, type Probes, realProbes } from '../../../../src/cli/doctor/probes.ts';
import { softLimitIn } from '../../../../src/rpc/server/file-limit.ts';
import { CHRONY_SLEW_PPM, type TimeDaemon } from '../../../../src/cli/doctor/time-daemon.ts';
import { parseConfig } from '../../../../src/config/config.ts';
import { DEFAULT_LEASE_TERMS, type LeaseTerms } from '../../../../src/model/lease.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const ROOM = { freeBytes: 2 ** 40, sizeBytes: 2 ** 41, isMemory: false };
const PROBES: Probes = {
  clock: systemClock,
  syncTimes: () => Promise.resolve([1, 2, 3]),
  diskSpace: () => ROOM,
  openFilesMax: () => 65_536,
  isClockSynced: () => Promise.resolve(true),
  timeDaemon: () => undefined,
};
const ALLOC = "role: alloc\nname: b\nlisten: 127.0.0.1:3\nstores: ['127.0.0.1:1']\n";

const CHRONY: TimeDaemon = { name: 'chrony', slewMaxPpm: CHRONY_SLEW_PPM };
const SHORT_LEASE: LeaseTerms = { leaseMs: 3_000, driftPpm: 10_000, marginMs: 100 };

describe('doctor', () => {
  const instant = (monoMs: number, wallMs: number, uptimeMs = monoMs) => ({ monoMs, wallMs, uptimeMs });
  const rows: readonly [string, Finding, DoctorResult, string][] = [
    ['a healthy disk', diagnose.checkFsync([2, 1, 3], '/d', false), 'ok', 'median 2.00ms, worst 3.00ms'],
    ['too fast an fsync', diagnose.checkFsync([0.001, 0.002, 0.003], '/d', false), 'warn', 'implausibly fast'],
    ['a slow disk', diagnose.checkFsync([30, 40, 50], '/d', false), 'warn', 'slow'],
    ['a disk that stalls', diagnose.checkFsync([1, 1, 1_100], '/d', false), 'fail', 'tolerated 1000ms'],
    ['a disk with one slow sync', diagnose.checkFsync([1, 1, 600], '/d', false), 'warn', 'slow'],
    ['a disk that hangs', diagnose.checkFsync([], '/d', false), 'fail', 'no write'],
    ['a data directory on tmpfs', diagnose.checkFsync([1], '/d', true), 'fail', 'tmpfs'],
    ['clocks that agree', diagnose.checkClocks([instant(0, 1000), instant(100, 1100)]), 'ok', 'agree within 0.00ms'],
    [
      'a wall clock that was set back',
      diagnose.checkClocks([instant(0, 9000), instant(100, 1100)]),
      'warn',
      'wall clock jumped by -8000ms',
    ],
    [
      'a machine that slept',
      diagnose.checkClocks([instant(0, 0), instant(100, 100, 5100)]),
      'warn',
      'uptime jumped by 5000ms',
    ],
    ['a clock synchronized by NTP', diagnose.checkNtp(true), 'ok', 'synchronized'],
    ['an unsynchronized clock', diagnose.checkNtp(false), 'warn', 'not synchronized'],
    ['an unknown NTP status', diagnose.checkNtp(undefined), 'warn', 'cannot be seen'],
    [
      'the default lease with chrony',
      diagnose.checkDrift(DEFAULT_LEASE_TERMS, CHRONY, true),
      'ok',
      'corrects a clock by up to 8.33%',
    ],
    [
      'a 3 s lease with chrony',
      diagnose.checkDrift(SHORT_LEASE, CHRONY, true),
      'warn',
      'off by at most 1%; chrony on this machine',
    ],
    [
      'a 3 s lease with an unknown time daemon',
      diagnose.checkDrift(SHORT_LEASE, undefined, true),
      'warn',
      'chrony, which may keep this clock',
    ],
    [
      'a 3 s lease with ntpd',
      diagnose.checkDrift(SHORT_LEASE, { name: 'ntpd', slewMaxPpm: 1_000 }, true),
      'ok',
      'up to 0.1%',
    ],
    ['a sufficient open-file limit', diagnose.checkOpenFiles(4096), 'ok', '4096'],
    ['a low open-file limit', diagnose.checkOpenFiles(1024), 'warn', '1024'],
    ['enough disk space', checkDiskSpace(ROOM, '/d'), 'ok', 'MiB are free'],
    ['low disk space', checkDiskSpace({ freeBytes: 2 ** 29, sizeBytes: 2 ** 40 }, '/d'), 'warn', '512 of'],
    ['an almost full disk', checkDiskSpace({ freeBytes: 2 ** 20, sizeBytes: 2 ** 40 }, '/d'), 'fail', '1 of'],
    ['the default renewEvery', diagnose.checkLeaseTiming(parseConfig(ALLOC, 'a')), 'ok', '300ms x 4 = 1200ms'],
    [
      'a renewEvery that is too long',
      diagnose.checkLeaseTiming(parseConfig(`${ALLOC}renewEvery: 1s\n`, 'a')),
      'warn',
      '4000ms',
    ],
    [
      'a node that answers',
      diagnose.checkReachability({ address: 'h:1', error: '', tookMs: 1, version: '1' }, '1', true),
      'ok',
      '1.00ms',
    ],
    [
      'a node with high latency',
      diagnose.checkReachability({ address: 'h:1', error: '', tookMs: 80, version: '1' }, '1', true),
      'warn',
      '80ms',
    ],
    [
      'a node of another version',
      diagnose.checkReachability({ address: 'h:1', error: '', tookMs: 1, version: '2' }, '1', true),
      'warn',
      'this program is 1',
    ],
    [
      'an unreachable node',
      diagnose.checkReachability({ address: 'h:1', error: 'gone', tookMs: 1, version: undefined }, '1', true),
      'fail',
      'gone',
    ],
    [
      'a node that may not have started',
      diagnose.checkReachability({ address: 'h:1', error: 'gone', tookMs: 1, version: undefined }, '1', false),
      'warn',
      'gone',
    ],
  ];
  for (const [what, finding, verdict, words] of rows) {
    it(`reports ${verdict} for ${what}, with details and any advice`, () => {
      expect(finding.verdict, finding.what).to.equal(verdict);
      expect(finding.what).to.include(words);
      expect(finding.todo === '').to.equal(verdict === 'ok');
    });
  }

  it("checkDrift suggests lease settings that cover the time daemon's slew rate", () => {
    const todo = (lease: LeaseTerms, slewMaxPpm: number, isCommitted = true): string =>
      diagnose.checkDrift(lease, { name: 'chrony', slewMaxPpm }, isCommitted).todo;
    expect(todo(SHORT_LEASE, CHRONY_SLEW_PPM)).to.include("'seqctl lease set --drift 8.5%' covers it");
    expect(todo(DEFAULT_LEASE_TERMS, 100_000)).to.include("'seqctl lease set --drift 10%'");
    expect(todo(DEFAULT_LEASE_TERMS, 250_000)).to.include('let it correct more slowly');
    expect(todo(SHORT_LEASE, CHRONY_SLEW_PPM, false)).to.include('set drift to 8.5% before the cluster is founded');
  });

  it('fails for a dependency below its minimum version', () => {
    const floor = { name: 'x', path: [], least: '2.0.0', why: 'it leaks' };
    expect(diagnose.checkDependencyVersions([{ floor, version: '1.0.0', isHighEnough: false }])[0]).to.include({
      verdict: 'fail',
      what: 'x 1.0.0 is below 2.0.0: it leaks',
    });
  });

  it('reads the soft limit of open files', () => {
    expect(softLimitIn('Max open files            1024                 1048576              files     \n')).to.equal(
      1024,
    );
    expect(softLimitIn('Max open files            unlimited            unlimited            files     \n')).to.equal(
      Number.POSITIVE_INFINITY,
    );
    expect(softLimitIn('')).to.equal(undefined);
  });

  describe('on a machine', () => {
    const folder = temporaryFolder();
    const none = { config: undefined, folder: undefined, endpoints: [] };

    it('measures real fsync times, and leaves no file behind', async () => {
      const times = await realProbes({ clock: systemClock, random: systemRandom }).syncTimes(folder);
      expect(times).to.have.length.greaterThan(0);
      expect(readdirSync(folder)).to.deep.equal([]);
    });

    it('existingFolder returns the nearest existing ancestor of a missing path', () => {
      expect(existingFolder(join(folder, 'a', 'b'))).to.equal(folder);
    });

    it('reports a write error as a failed check, and exits with 4', async () => {
      let out = '';
      const probes = { ...PROBES, syncTimes: () => Promise.reject(new Error('EROFS')) };
      const output = { out: (text: string) => void (out += text), talk: () => undefined };
      expect(await doctor({ ...none, parts: ['fsync'], folder, output: 'json' }, { output, probes })).to.equal(4);
      expect(JSON.parse(out)).to.deep.include({ kind: 'Doctor', verdict: 'fail' });
      expect(out).to.include('EROFS');
    });

    it('fails for an invalid config with its line number, and reports an unreadable one', async () => {
      const file = join(folder, 'x.yaml');
      writeFileSync(file, `${ALLOC}strict: maybe\n`);
      const [finding] = await examine({ ...none, parts: ['config'], config: file }, PROBES);
      expect(finding).to.include({ verdict: 'fail', what: `${file}:5: strict: must be true or false, got 'maybe'` });
      const [missing] = await examine({ ...none, parts: ['config'], config: join(folder, 'no.yaml') }, PROBES);
      expect(missing?.what).to.include('cannot be read');
    });

    it('warns about unreachable stores from a config, but fails for unreachable endpoints', async () => {
      const file = join(folder, 'good.yaml');
      writeFileSync(file, ALLOC);
      const verdicts = async (config: string | undefined) =>
        (await examine({ ...none, parts: ['network'], config, endpoints: ['127.0.0.1:1'] }, PROBES)).map(
          ({ verdict }) => verdict,
        );
      expect([await verdicts(file), await verdicts(undefined)]).to.deep.equal([['warn'], ['fail']]);
    });
  });
});
