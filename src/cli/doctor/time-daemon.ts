import { globSync, readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { ignoreSystemErrors } from '../../base/errors.ts';

/** The daemon that synchronizes this machine's clock. Slewing changes the rate of the monotonic clock too. */
export interface TimeDaemon {
  readonly name: 'chrony' | 'ntpd' | 'systemd-timesyncd';
  /** The maximum change of the clock rate, in parts per million. */
  readonly slewMaxPpm: number;
}

/** The default of chrony's `maxslewrate` (chrony.conf(5)). */
export const CHRONY_SLEW_PPM = 83_333.333;
/** The kernel's limit on frequency correction by ntpd and timesyncd. It adds to the offset correction. */
const FREQUENCY_MAX_PPM = 500;
/** The step thresholds of ntpd and timesyncd. Larger offsets are stepped instead of slewed. */
const NTPD_OFFSET_MAX_US = 128_000;
const TIMESYNCD_OFFSET_MAX_US = 400_000;
/** The maximum nesting of included config files. */
const DEPTH_MAX = 8;

/** Returns `undefined` if no daemon is visible, as in a container. Tests pass a fake file system as `root`. */
export function findTimeDaemon(root = '/'): TimeDaemon | undefined {
  for (const pid of listOrEmpty(join(root, 'proc')).filter((name) => /^\d+$/.test(name))) {
    const folder = join(root, 'proc', pid);
    const command = readOrEmpty(join(folder, 'comm')).trim();
    // The kernel truncates a command name to 15 characters.
    if (command === 'systemd-timesyn')
      return { name: 'systemd-timesyncd', slewMaxPpm: timesyncdSlewPpm(readTimesyncdConfig(root)) };
    if (command === 'ntpd')
      return {
        name: 'ntpd',
        slewMaxPpm: ntpdSlewPpm(readDaemonConfig(root, ['/etc/ntpsec/ntp.conf', '/etc/ntp.conf'], folder)),
      };
    if (command === 'chronyd')
      return {
        name: 'chrony',
        slewMaxPpm: chronySlewPpm(readDaemonConfig(root, ['/etc/chrony/chrony.conf', '/etc/chrony.conf'], folder)),
      };
  }
  return undefined;
}

/** The last `maxslewrate` directive wins. */
function chronySlewPpm(lines: readonly string[]): number {
  const rates = lines.flatMap((line) => /^\s*maxslewrate\s+(\d+(?:\.\d+)?)/i.exec(line)?.[1] ?? []);
  return Number(rates.at(-1) ?? CHRONY_SLEW_PPM);
}

/** The kernel corrects 1 / 2^(2 + time constant) of the offset per second. ntpd's constant is log2(poll interval). */
function ntpdSlewPpm(lines: readonly string[]): number {
  const polls = lines.flatMap((line) => /^[^#]*\bminpoll\s+(\d+)/.exec(line)?.[1] ?? []).map(Number);
  return NTPD_OFFSET_MAX_US / 2 ** (2 + Math.min(6, ...polls)) + FREQUENCY_MAX_PPM;
}

/** timesyncd's time constant is log2(poll interval) - 4. The default of 32 s gives 5 % in the first second. */
function timesyncdSlewPpm(lines: readonly string[]): number {
  const settings = lines
    .map((line) => /^\s*PollIntervalMinSec\s*=\s*(\d+)\s*(m?)/.exec(line))
    .filter((match) => match !== null);
  const [, count = '32', minutes = ''] = settings.at(-1) ?? [];
  const pollSeconds = Number(count) * (minutes === '' ? 1 : 60);
  return TIMESYNCD_OFFSET_MAX_US / 2 ** (2 + Math.max(0, Math.floor(Math.log2(pollSeconds)) - 4)) + FREQUENCY_MAX_PPM;
}

/** Reads the config named on the daemon's command line, or the first existing default, with includes expanded. */
function readDaemonConfig(root: string, defaultPaths: readonly string[], processFolder: string): string[] {
  const args = readOrEmpty(join(processFolder, 'cmdline')).split('\0');
  const at = args.findIndex((arg) => arg === '-f' || arg === '-c');
  const named = args[at + 1];
  const files = at !== -1 && named !== undefined ? [named] : defaultPaths;
  return files.map((file) => readWithIncludes(root, file, DEPTH_MAX)).find((lines) => lines.length > 0) ?? [];
}

function readWithIncludes(root: string, file: string, depthLeft: number): string[] {
  const text = readOrEmpty(join(root, file));
  if (text === '' || depthLeft === 0) return [];
  return text.split('\n').flatMap((line) => {
    const [, directive, rest = ''] = /^\s*(include|includefile|confdir)\s+(.*\S)/i.exec(line) ?? [];
    if (directive === undefined) return [line];
    const patterns = rest
      .split(/\s+/)
      .map((path) => (directive.toLowerCase() === 'confdir' ? posix.join(path, '*.conf') : path));
    return patterns.flatMap((pattern) =>
      expandGlob(root, pattern).flatMap((path) => readWithIncludes(root, path, depthLeft - 1)),
    );
  });
}

/** Returns the files below `root` that match an absolute pattern, sorted by name. */
function expandGlob(root: string, pattern: string): string[] {
  return globSync(posix.join('.', pattern), { cwd: root }).sort();
}

function readTimesyncdConfig(root: string): string[] {
  const folder = '/etc/systemd/timesyncd.conf';
  return ['/usr/lib/systemd/timesyncd.conf.d/*.conf', folder, `${folder}.d/*.conf`]
    .flatMap((pattern) => expandGlob(root, pattern))
    .flatMap((file) => readOrEmpty(join(root, file)).split('\n'));
}

/** Returns '' for a missing or unreadable file, so that the daemon's defaults are assumed. */
function readOrEmpty(path: string): string {
  return ignoreSystemErrors(() => readFileSync(path, 'utf8')) ?? '';
}

function listOrEmpty(folder: string): string[] {
  return ignoreSystemErrors(() => readdirSync(folder)) ?? [];
}
