import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { CHRONY_SLEW_PPM, findTimeDaemon } from '../../../../src/cli/doctor/time-daemon.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('findTimeDaemon', () => {
  let root: string;
  beforeEach(() => (root = temporaryFolder()));

  const put = (files: Readonly<Record<string, string>>): void => {
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(root, path)), { recursive: true });
      writeFileSync(join(root, path), text);
    }
  };

  it('returns undefined when no daemon is running, even if a config file exists', () => {
    put({ 'etc/chrony/chrony.conf': 'maxslewrate 100', 'proc/1/comm': 'systemd\n', 'proc/self/comm': 'chronyd\n' });
    expect(findTimeDaemon(root)).to.equal(undefined);
    expect(findTimeDaemon(join(root, 'nowhere'))).to.equal(undefined);
  });

  const rows: readonly [string, string, number, Readonly<Record<string, string>>][] = [
    [
      'chrony as Debian installs it',
      'chronyd',
      CHRONY_SLEW_PPM,
      { 'etc/chrony/chrony.conf': 'pool 2.debian.pool.ntp.org iburst\nmakestep 1 3\n' },
    ],
    ['chrony without a readable config', 'chronyd', CHRONY_SLEW_PPM, {}],
    [
      'chrony with maxslewrate set',
      'chronyd',
      500,
      { 'etc/chrony.conf': '# maxslewrate 9\nmaxslewrate 4\n  MaxSlewRate 500\n' },
    ],
    [
      'chrony with a confdir, where the last file wins',
      'chronyd',
      2_000.5,
      {
        'etc/chrony/chrony.conf': 'maxslewrate 1\nconfdir /etc/chrony/conf.d\n',
        'etc/chrony/conf.d/b.conf': 'maxslewrate 2000.5\n',
        'etc/chrony/conf.d/a.conf': 'maxslewrate 3\n',
        'etc/chrony/conf.d/c.off': 'maxslewrate 4\n',
      },
    ],
    [
      'chrony started with -f',
      'chronyd',
      7,
      { 'srv/mine.conf': 'maxslewrate 7', 'proc/40/cmdline': 'chronyd\0-f\0/srv/mine.conf\0' },
    ],
    ['chrony with a circular include', 'chronyd', CHRONY_SLEW_PPM, { 'etc/chrony.conf': 'include /etc/chrony.conf' }],
    ['ntpd', 'ntpd', 1_000, { 'etc/ntp.conf': 'server a iburst\n' }],
    [
      'ntpd with a lower minpoll',
      'ntpd',
      2_500,
      { 'etc/ntpsec/ntp.conf': 'server a minpoll 4 maxpoll 6\n# server b minpoll 3\n' },
    ],
    ['timesyncd', 'systemd-timesyn', 50_500, {}],
    [
      'timesyncd with a shorter poll interval',
      'systemd-timesyn',
      100_500,
      { 'etc/systemd/timesyncd.conf.d/x.conf': '[Time]\nPollIntervalMinSec=16\n' },
    ],
    [
      'timesyncd with a longer poll interval',
      'systemd-timesyn',
      25_500,
      { 'etc/systemd/timesyncd.conf': '[Time]\n#PollIntervalMinSec=16\nPollIntervalMinSec=2min\n' },
    ],
  ];
  for (const [what, command, slewMaxPpm, files] of rows) {
    it(`returns the maximum slew rate of ${what}`, () => {
      put({ 'proc/40/comm': `${command}\n`, ...files });
      expect(findTimeDaemon(root)?.slewMaxPpm).to.equal(slewMaxPpm);
    });
  }
});
