import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { messageOf } from '../../../src/base/errors.ts';
import { whyNoShim } from '../../harness/processes/faulty-disk.ts';
import { Network } from '../../harness/network/network.ts';
import { whyNoCpuLimit } from '../../harness/processes/cpu-limit.ts';
import { whyNotFaketime } from '../../harness/processes/faketime.ts';
import type { Need } from '../world.ts';
import { clock } from './clocks.ts';
import { lostDirectory, oldCopy } from './data-dirs.ts';
import { diskFull, fsyncError, hungDisk, lyingFsync, powerLoss, slowDisks } from './disks.ts';
import { cpuLimit, cpuQuota, fileLimit } from './limits.ts';
import type { Nemesis } from './nemesis.ts';
import { blockedInbound, cutConnections, delay, loss, partition } from './network.ts';
import { drain, leaderTransfer, membership } from './operators.ts';
import { kill, pausedLeader, pauseNodes, rollingRestart } from './processes.ts';

/** All nemeses (fault injectors), in the order in which a campaign runs them. */
export const NEMESES: readonly Nemesis[] = [
  kill,
  pauseNodes,
  partition,
  loss,
  delay,
  cutConnections,
  clock,
  diskFull,
  fsyncError,
  lyingFsync,
  powerLoss,
  hungDisk,
  lostDirectory,
  oldCopy,
  membership,
  leaderTransfer,
  drain,
  rollingRestart,
  cpuQuota,
  fileLimit,
  slowDisks,
  cpuLimit,
  blockedInbound,
  pausedLeader,
];

/** The nemeses that can strike a world without AllocSvrs. */
export const STORE_NEMESES = NEMESES.filter((nemesis) => ![clock, drain, cpuLimit, blockedInbound].includes(nemesis));

/** Returns a function that says why this machine cannot meet a need, or undefined if it can. It caches results. */
export function machineLimits(): (need: Need) => string | undefined {
  const known = new Map<Need, string | undefined>();
  return (need) => {
    if (!known.has(need)) known.set(need, LIMITS[need]());
    return known.get(need);
  };
}

const LIMITS: Readonly<Record<Need, () => string | undefined>> = {
  namespaces: () => Network.whyNot(),
  // Without namespaces, the proxy must find out which process opened a connection, which works only on Linux.
  proxy: () => (process.platform === 'linux' ? undefined : 'connections can be told apart on Linux only'),
  shim: whyNoShim,
  faketime: whyNotFaketime,
  cgroup: () =>
    process.getuid?.() === 0 && existsSync('/sys/fs/cgroup/cpu/cgroup.procs')
      ? undefined
      : 'no CPU quota can be set here (root and cgroup v1 are needed)',
  schedstat: whyNoCpuLimit,
  prlimit: () => {
    try {
      execFileSync('prlimit', ['--version'], { stdio: 'ignore' });
      return process.platform === 'linux' ? undefined : 'limits of running processes can be changed on Linux only';
    } catch (error) {
      return (
        'limits of running processes cannot be changed here (prlimit is needed): ' + messageOf(error).split('\n', 1)[0]
      );
    }
  },
};
