import { familyOf, residentBytesOf, wakeupsOf } from '../harness/processes/process-figures.ts';
import { pause } from '../harness/until.ts';
import { SYSTEMS } from './loads.ts';
import { etcdMembers } from './servers/baselines.ts';
import { startCluster } from './servers/seqsvr.ts';
import { cpuMicrosOfAll } from './servers/server.ts';
import type { Stage } from './stage.ts';

/** A new process compiles its code and shrinks its heap for about this many times the length of a round. */
const SETTLING_FACTOR = 30;
/** A round at rest is this many times as long as other rounds, because collections are seconds apart. */
const LENGTH_FACTOR = 8;

export const ROLES = { leader: 'the leading store', follower: 'another store', alloc: 'an AllocSvr' } as const;

/** Measures a default cluster without callers, and three members of etcd in the same seconds. */
export async function measureRest(stage: Stage): Promise<void> {
  const etcd = await etcdMembers(stage);
  const cluster = await startCluster(stage, { allocs: 3 });
  const leader = await cluster.leader();
  await recordRest(stage, {
    [SYSTEMS.three]: [...cluster.pids.keys()],
    [ROLES.leader]: [cluster.pidOf(leader)],
    [ROLES.follower]: [cluster.pidOf(cluster.storeNames.find((name) => name !== leader) ?? leader)],
    [ROLES.alloc]: [cluster.pidOf('alloc-1')],
    [SYSTEMS.etcd]: etcd,
  });
}

/** Lets groups of processes settle, and records what each uses in the same seconds. */
export async function recordRest(stage: Stage, systems: Readonly<Record<string, readonly number[]>>): Promise<void> {
  const { rounds, seconds } = stage.options;
  const groups = Object.entries(systems);
  const read = (pids: readonly number[]) => ({ us: cpuMicrosOfAll(pids), wakeups: wakeupsOf(pids.flatMap(familyOf)) });
  await pause(SETTLING_FACTOR * seconds * 1_000);
  for (let round = 0; round < rounds; round += 1) {
    const started = groups.map(([system, pids]) => ({ system, pids, before: read(pids), atMs: performance.now() }));
    await pause(LENGTH_FACTOR * seconds * 1_000);
    for (const { system, pids, before, atMs } of started) {
      const [after, passedMs] = [read(pids), performance.now() - atMs];
      stage.record(['rest', system], {
        corePercent: (after.us - before.us) / passedMs / 10,
        wakeupsPerSecond: ((after.wakeups - before.wakeups) * 1_000) / passedMs,
        bytes: residentBytesOf(pids.flatMap(familyOf)),
      });
    }
  }
}
