import type { Instant } from '../../base/clock.ts';
import { formatDuration } from '../../base/duration.ts';
import type { NodeConfig } from '../../config/config.ts';
import type { Finding, DoctorResult } from '../../daemon/alarms.ts';
import type { DependencyFinding } from '../../daemon/dependency-floors.ts';
import { sectionCountOf } from '../../model/geometry.ts';
import { DEFAULT_LEASE_TERMS, DRIFT_MAX_PPM, type LeaseTerms, waitMsOf } from '../../model/lease.ts';
import { CHRONY_SLEW_PPM, type TimeDaemon } from './time-daemon.ts';

/** A disk that honours fsync cannot write and sync a block faster than this, unless its cache is battery-backed. */
const SYNC_MIN_MS = 0.02;
/** A slower fsync noticeably delays every raise and election. */
const SYNC_SLOW_MS = 25;
/** The slowest fsync with which a cluster is guaranteed to keep serving. */
const SYNC_FATAL_MS = 1_000;
/** Clocks that diverge by more than this between two readings have been stepped. */
const JUMP_MS = 50;
/** A suggested drift is rounded up to a multiple of this. */
const DRIFT_STEP_PPM = 5_000;
const OPEN_FILES_MIN = 4_096;

/** A longer round trip leaves too little of a renewal attempt's 200 ms timeout. */
const ROUND_TRIP_SLOW_MS = 50;

export function checkFsync(timesMs: readonly number[], folder: string, isMemory: boolean): Finding {
  const check = 'fsync';
  if (isMemory)
    return {
      check,
      verdict: 'fail',
      what: `${folder} is in memory (tmpfs): its data is lost on reboot`,
      todo: 'put dataDir on a disk',
    };
  const sorted = [...timesMs].sort((one, other) => one - other);
  const median = sorted[Math.floor(sorted.length / 2)] ?? 0;
  const worst = sorted.at(-1) ?? 0;
  const what = `${sorted.length} writes with fsync in ${folder}: median ${formatMs(median)}, worst ${formatMs(worst)}`;
  if (sorted.length === 0)
    return {
      check,
      verdict: 'fail',
      what: `no write with fsync in ${folder} completed in time`,
      todo: 'the disk is not responding: use another one',
    };
  if (median < SYNC_MIN_MS)
    return {
      check,
      verdict: 'warn',
      what: `${what}: implausibly fast for a disk that honours fsync`,
      todo:
        'unless its cache survives a power loss, look for a write cache, ' +
        'a virtual disk or a mount option (nobarrier, eatmydata) that ignores fsync',
    };
  if (worst > SYNC_FATAL_MS)
    return {
      check,
      verdict: 'fail',
      what: `${what}: longer than the tolerated ${SYNC_FATAL_MS}ms`,
      todo: 'use a faster disk with no other load',
    };
  if (median > SYNC_SLOW_MS || worst >= SYNC_FATAL_MS / 2)
    return { check, verdict: 'warn', what: `${what}: slow`, todo: 'use a dedicated SSD or NVMe disk' };
  return { check, verdict: 'ok', what, todo: '' };
}

/** Checks consecutive readings for a jump of the wall clock or uptime relative to the monotonic clock. */
export function checkClocks(readings: readonly Instant[]): Finding {
  const check = 'clock';
  let worst = 0;
  let which = '';
  for (const [at, now] of readings.entries()) {
    const before = readings[at - 1] ?? now;
    const monoMs = now.monoMs - before.monoMs;
    for (const [name, elapsedMs] of [
      ['wall clock', now.wallMs - before.wallMs],
      ['uptime', now.uptimeMs - before.uptimeMs],
    ] as const) {
      if (Math.abs(elapsedMs - monoMs) <= Math.abs(worst)) continue;
      worst = elapsedMs - monoMs;
      which = name;
    }
  }
  const [first, last] = [readings[0], readings.at(-1)];
  const spanMs = first === undefined || last === undefined ? 0 : last.monoMs - first.monoMs;
  const over = `over ${formatMs(spanMs)}`;
  if (Math.abs(worst) <= JUMP_MS)
    return {
      check,
      verdict: 'ok',
      what: `monotonic clock, wall clock and uptime agree within ${formatMs(Math.abs(worst))} ${over}`,
      todo: '',
    };
  const what = `the ${which} jumped by ${formatMs(worst)} against the monotonic clock ${over}`;
  return {
    check,
    verdict: 'warn',
    what,
    todo: 'let NTP slew the clock instead of stepping it; a step ends leases early, never late',
  };
}

/** `isSynced` is `undefined` if the status cannot be determined. */
export function checkNtp(isSynced: boolean | undefined): Finding {
  const check = 'ntp';
  if (isSynced === true) return { check, verdict: 'ok', what: 'the clock is synchronized', todo: '' };
  const what =
    isSynced === false ? 'the clock is not synchronized' : 'whether the clock is synchronized cannot be seen from here';
  return {
    check,
    verdict: 'warn',
    what,
    todo: 'run chrony or systemd-timesyncd: leases need clock rates within the drift bound',
  };
}

/**
 * Checks that the lease's drift bound covers the time daemon's maximum slew rate. If no daemon is visible, chrony is
 * assumed. `isCommitted` is true for the terms of a running cluster, and false for the bootstrap terms of a config
 * file.
 */
export function checkDrift(lease: LeaseTerms, daemon: TimeDaemon | undefined, isCommitted: boolean): Finding {
  const check = 'drift';
  const slewPpm = daemon?.slewMaxPpm ?? CHRONY_SLEW_PPM;
  const program = daemon === undefined ? 'chrony, which may keep this clock,' : `${daemon.name} on this machine`;
  const subject = isCommitted ? 'the cluster' : 'the config';
  const what =
    `${subject} expects clock rates that are off by at most ${percent(lease.driftPpm)}; ` +
    `${program} corrects a clock by up to ${percent(slewPpm)}`;
  if (lease.driftPpm >= slewPpm) return { check, verdict: 'ok', what, todo: '' };
  const neededPpm = Math.max(DEFAULT_LEASE_TERMS.driftPpm, Math.ceil(slewPpm / DRIFT_STEP_PPM) * DRIFT_STEP_PPM);
  if (neededPpm > DRIFT_MAX_PPM)
    return {
      check,
      verdict: 'warn',
      what,
      todo: `let it correct more slowly: the drift of a lease is at most ${percent(DRIFT_MAX_PPM)}`,
    };
  const command = `'seqctl lease set --drift ${percent(neededPpm)}'`;
  const todo = isCommitted
    ? `${command} covers it`
    : `set drift to ${percent(neededPpm)} before the cluster is founded; for an existing cluster, run ${command}`;
  return {
    check,
    verdict: 'warn',
    what,
    todo: `${todo}. Until then, only STRICT calls guarantee order while a clock is being corrected`,
  };
}

/** `soft` is the soft limit, or `undefined` if it cannot be determined. */
export function checkOpenFiles(soft: number | undefined): Finding {
  const check = 'open files';
  if (soft === undefined)
    return {
      check,
      verdict: 'warn',
      what: 'cannot determine the limit of open files',
      todo: `make sure that it is at least ${OPEN_FILES_MIN}`,
    };
  const what = `at most ${soft} open files`;
  if (soft >= OPEN_FILES_MIN) return { check, verdict: 'ok', what, todo: '' };
  return {
    check,
    verdict: 'warn',
    what,
    todo:
      `raise it to at least ${OPEN_FILES_MIN} (LimitNOFILE in systemd, ulimit -n): ` +
      'each connection uses a file descriptor',
  };
}

export function checkDependencyVersions(findings: readonly DependencyFinding[]): Finding[] {
  return findings.map(({ floor, version, isHighEnough }) => {
    const check = 'dependencies';
    if (isHighEnough)
      return {
        check,
        verdict: 'ok',
        what: `${floor.name} ${version ?? 'is not installed'}, at least ${floor.least}`,
        todo: '',
      };
    return {
      check,
      verdict: 'fail',
      what: `${floor.name} ${version} is below ${floor.least}: ${floor.why}`,
      todo: `update ${floor.name}; nodes refuse to start with this version`,
    };
  });
}

/** Reports the lease timing that follows from a config. Config validation has already rejected unsafe values. */
export function checkLeaseTiming(config: NodeConfig): Finding {
  const check = 'lease';
  if (config.role === 'gateway') return { check, verdict: 'ok', what: 'a gateway holds no lease', todo: '' };
  if (config.role === 'alloc') {
    const { leaseMs } = DEFAULT_LEASE_TERMS;
    const what =
      `renewEvery ${formatDuration(config.renewEveryMs)} x 4 = ${config.renewEveryMs * 4}ms; ` +
      `the lease is ${leaseMs}ms unless the cluster is configured otherwise`;
    if (config.renewEveryMs * 4 <= leaseMs) return { check, verdict: 'ok', what, todo: '' };
    return {
      check,
      verdict: 'warn',
      what,
      todo: "'seqctl lease show' prints the actual lease; shorten renewEvery if it exceeds a quarter of that",
    };
  }
  const { lease, electionMaxMs } = config;
  const waitMs = waitMsOf(lease);
  const what =
    `lease ${formatDuration(lease.leaseMs)} > 2 x election ${electionMaxMs}ms; ` +
    `a dead AllocSvr's sections move after ${waitMs}ms`;
  if (lease.driftPpm === 0)
    return {
      check,
      verdict: 'warn',
      what: `${what}; drift 0 assumes that all clocks run at the same rate`,
      todo: 'set drift to at least 0.1%: no clock is exact',
    };
  return { check, verdict: 'ok', what, todo: '' };
}

export function describeGeometry(config: NodeConfig): Finding[] {
  if (config.role !== 'store') return [];
  const { firstUid, lastUid, uidsPerSection } = config.geometry;
  const what = `uids ${firstUid}..${lastUid} in ${sectionCountOf(config.geometry)} sections of ${uidsPerSection}`;
  return [{ check: 'geometry', verdict: 'ok', what: `${what}, fixed at bootstrap`, todo: '' }];
}

/** The result of contacting a node. */
export interface Reachability {
  readonly address: string;
  /** '' if the node responded. */
  readonly error: string;
  readonly tookMs: number;
  readonly version: string | undefined;
}

/** An unreachable node is a failure if `isExpected`. Otherwise it is a warning, as the node may not be started yet. */
export function checkReachability(
  { address, error, tookMs, version }: Reachability,
  ownVersion: string,
  isExpected: boolean,
): Finding {
  const check = 'network';
  if (error !== '')
    return {
      check,
      verdict: isExpected ? 'fail' : 'warn',
      what: `${address} does not answer: ${error}`,
      todo: 'check that the node is running, the address is correct and no firewall blocks it',
    };
  const what = `${address} answered in ${formatMs(tookMs)}, version ${version}`;
  if (tookMs > ROUND_TRIP_SLOW_MS)
    return {
      check,
      verdict: 'warn',
      what,
      todo: 'keep the nodes of a set close together: every raise and renewal pays this latency',
    };
  if (version !== ownVersion)
    return {
      check,
      verdict: 'warn',
      what: `${what}; this program is ${ownVersion}`,
      todo: 'finish the upgrade so that all nodes run the same version',
    };
  return { check, verdict: 'ok', what, todo: '' };
}

export function worstOf(findings: readonly Finding[]): DoctorResult {
  if (findings.some(({ verdict }) => verdict === 'fail')) return 'fail';
  return findings.some(({ verdict }) => verdict === 'warn') ? 'warn' : 'ok';
}

function percent(ppm: number): string {
  return `${Number((ppm / 10_000).toFixed(2))}%`;
}

function formatMs(ms: number): string {
  return `${ms.toFixed(Math.abs(ms) < 10 ? 2 : 0)}ms`;
}
