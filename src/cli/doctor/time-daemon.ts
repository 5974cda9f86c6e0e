import { readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { unlessRefused } from '../../daemon/supervisor.js';

/** The program that keeps the clock of this machine right, and how fast it does so: then all clocks run so much faster or slower, the monotonic one too. */
export interface TimeDaemon {
  readonly name: 'chrony' | 'ntpd' | 'systemd-timesyncd';
  /** How far it may change the rate of the clock, in parts per million. */
  readonly slewMaxPpm: number;
}

/** `maxslewrate` where chrony's files do not say it (chrony.conf(5)). */
export const CHRONY_SLEW_PPM = 83_333.333;
/** What the kernel lets ntpd and timesyncd correct the frequency by, beside the offset. */
const FREQUENCY_MAX_PPM = 500;
/** Larger offsets are set at once, in microseconds: ntpd's step threshold, and the one of timesyncd. */
const NTPD_OFFSET_MAX_US = 128_000;
const TIMESYNCD_OFFSET_MAX_US = 400_000;
/** How many files that include one another are read. */
const DEPTH_MAX = 8;

/** Undefined: none is seen from here, as in a container. `root`: where the file system begins; tests bring one. */
export function findTimeDaemon(root = '/'): TimeDaemon | undefined {
  for (const pid of namesIn(join(root, 'proc')).filter((name) => /^\d+$/.test(name))) {
    const folder = join(root, 'proc', pid);
    const command = textOf(join(folder, 'comm')).trim();
    // The kernel keeps 15 characters of a name.
    if (command === 'systemd-timesyn') return { name: 'systemd-timesyncd', slewMaxPpm: timesyncdSlewPpm(linesOfTimesyncd(root)) };
    if (command === 'ntpd') return { name: 'ntpd', slewMaxPpm: ntpdSlewPpm(configured(root, ['/etc/ntpsec/ntp.conf', '/etc/ntp.conf'], folder)) };
    if (command === 'chronyd')
      return { name: 'chrony', slewMaxPpm: chronySlewPpm(configured(root, ['/etc/chrony/chrony.conf', '/etc/chrony.conf'], folder)) };
  }
  return undefined;
}

/** The last `maxslewrate` counts. */
export function chronySlewPpm(lines: readonly string[]): number {
  const rates = lines.flatMap((line) => /^\s*maxslewrate\s+(\d+(?:\.\d+)?)/i.exec(line)?.[1] ?? []);
  return Number(rates.at(-1) ?? CHRONY_SLEW_PPM);
}

/** In each second the kernel takes 1 / 2^(2 + time constant) off the offset, and for ntpd that constant is the poll interval as a power of two. */
export function ntpdSlewPpm(lines: readonly string[]): number {
  const polls = lines.flatMap((line) => /^[^#]*\bminpoll\s+(\d+)/.exec(line)?.[1] ?? []).map(Number);
  return NTPD_OFFSET_MAX_US / 2 ** (2 + Math.min(6, ...polls)) + FREQUENCY_MAX_PPM;
}

/** As for ntpd, but the constant is 4 less than that power: 5 % in the first second with the default of 32 s. */
export function timesyncdSlewPpm(lines: readonly string[]): number {
  const said = lines.map((line) => /^\s*PollIntervalMinSec\s*=\s*(\d+)\s*(m?)/.exec(line)).filter((match) => match !== null);
  const [, count = '32', minutes = ''] = said.at(-1) ?? [];
  const pollSeconds = Number(count) * (minutes === '' ? 1 : 60);
  return TIMESYNCD_OFFSET_MAX_US / 2 ** (2 + Math.max(0, Math.floor(Math.log2(pollSeconds)) - 4)) + FREQUENCY_MAX_PPM;
}

/** The lines of the file that the process was started with, or of the first of `usual` that is there, with all that it includes. */
function configured(root: string, usual: readonly string[], processFolder: string): string[] {
  const args = textOf(join(processFolder, 'cmdline')).split('\0');
  const at = args.findIndex((arg) => arg === '-f' || arg === '-c');
  const named = args[at + 1];
  const files = at !== -1 && named !== undefined ? [named] : usual;
  return files.map((file) => linesOf(root, file, DEPTH_MAX)).find((lines) => lines.length > 0) ?? [];
}

function linesOf(root: string, file: string, depthLeft: number): string[] {
  const text = textOf(join(root, file));
  if (text === '' || depthLeft === 0) return [];
  return text.split('\n').flatMap((line) => {
    const [, directive, rest = ''] = /^\s*(include|includefile|confdir)\s+(.*\S)/i.exec(line) ?? [];
    if (directive === undefined) return [line];
    const patterns = rest.split(/\s+/).map((path) => (directive.toLowerCase() === 'confdir' ? join(path, '*.conf') : path));
    return patterns.flatMap((pattern) => matching(root, pattern).flatMap((path) => linesOf(root, path, depthLeft - 1)));
  });
}

/** Files by a pattern that has stars in its last part, in the order of their names. */
function matching(root: string, pattern: string): string[] {
  const parts = basename(pattern).split('*');
  if (parts.length === 1) return [pattern];
  const name = new RegExp(`^${parts.map((part) => part.replaceAll(/[^\w-]/g, String.raw`\$&`)).join('.*')}$`);
  const found = namesIn(join(root, dirname(pattern))).filter((one) => name.test(one));
  return found.sort().map((one) => join(dirname(pattern), one));
}

function linesOfTimesyncd(root: string): string[] {
  const folder = '/etc/systemd/timesyncd.conf';
  return ['/usr/lib/systemd/timesyncd.conf.d/*.conf', folder, `${folder}.d/*.conf`]
    .flatMap((pattern) => matching(root, pattern))
    .flatMap((file) => textOf(join(root, file)).split('\n'));
}

/** '' for what this user may not read, and what is gone: whoever asks gets what the program does by default. */
function textOf(path: string): string {
  return unlessRefused(() => readFileSync(path, 'utf8')) ?? '';
}

function namesIn(folder: string): string[] {
  return unlessRefused(() => readdirSync(folder)) ?? [];
}
