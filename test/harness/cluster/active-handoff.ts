import { SeqClient } from '../../../src/client/client.ts';
import { cpuMicrosOf } from '../processes/process-figures.ts';
import { reportRepeat } from '../violation.ts';
import { type ClusterOptions, runProgram, TestCluster } from './cluster.ts';
import { PROGRAM } from './node-process.ts';
import { callUntil, DEFAULT_SECTIONS, type LiveStop, spareBeside, takeAll, uidsOf } from './planned-stop.ts';

const STANDBYS = ['alloc-2', 'alloc-3'];
const CALLER_COUNT = 8;
const LIMIT_MS = 60_000;

/** What makes the active node hand off its sections. */
export type Trigger = 'alloc drain' | 'SIGTERM';

/** With a `program`, the nodes are separate processes, because releases before 0.5.0 cannot combine them. */
export interface ActiveHandoffOptions extends Pick<ClusterOptions, 'placeOf' | 'program'> {
  /** There can be at most two triggers. The second applies to the node that took over after the first. */
  readonly triggers: readonly Trigger[];
  /** Called immediately before each handoff, for example to inject a fault. */
  readonly before?: (trigger: Trigger, cluster: TestCluster) => void;
}

export interface ActiveHandoff extends Omit<LiveStop, 'stopMs' | 'startMs' | 'nodes'> {
  readonly trigger: Trigger;
  /** The time until the drain command or the stopped process exited. */
  readonly tookMs: number;
  /** The CPU time of all nodes. `undefined` after SIGTERM, because an exited process cannot be measured. */
  readonly cpuMs: number | undefined;
}

/**
 * Hands off all default sections, each of them in use, while callers run. The cluster has the layout that
 * `init --hosts` writes, and the active node is also the Raft leader.
 */
export async function handOffActive(options: ActiveHandoffOptions): Promise<ActiveHandoff[]> {
  const { triggers, before, ...nodes } = options;
  const cluster = await TestCluster.prepare({
    ...nodes,
    ...(nodes.program === undefined ? { small: true } : { extraPorts: ['redisListen', 'httpListen', 'adminListen'] }),
  });
  const seqctl = async (...args: string[]): Promise<number> => {
    const { code, stderr } = await runProgram(nodes.program ?? PROGRAM, [
      ...args,
      '--endpoints',
      cluster.storeEndpoints,
    ]);
    if (code !== 0) throw new Error(`seqctl ${args.join(' ')} exited with ${code}: ${stderr}`);
    return code;
  };
  const { endpoints } = cluster;
  const patient = SeqClient.lazy({ endpoints, timeoutMs: LIMIT_MS, retry: { maxAttempts: 1_000 } });
  const ordinary = SeqClient.lazy({ endpoints });
  try {
    await Promise.all(cluster.storeNames.map((name) => cluster.start(name)));
    if (nodes.program !== undefined) {
      await cluster.start('alloc-1');
      await cluster.active();
      await seqctl('arbiter', 'pause', '--yes');
      await Promise.all(STANDBYS.map((name) => cluster.start(name)));
      await seqctl('policy', 'set', '--placement', 'primary-standby', '--standby', STANDBYS.join(), '--yes');
      await seqctl('arbiter', 'resume');
    }
    await cluster.active();
    const uids = uidsOf({ sectionCount: DEFAULT_SECTIONS, usedCount: DEFAULT_SECTIONS, uidsPerUsed: 1 });
    let seqs = await takeAll(patient, uids);
    // Put a higher counter into each section. If a handoff loses the counters, the uid under test then jumps visibly.
    for (let round = 0; round <= triggers.length; round++) await takeAll(patient, uids.map(spareBeside));
    const results: ActiveHandoff[] = [];
    for (const trigger of triggers) {
      const active = await cluster.active();
      const store = active.replace('alloc', 'store');
      if ((await cluster.leader()) !== store) await seqctl('leader', 'transfer', store);
      before?.(trigger, cluster);
      const pids = [...cluster.pids.keys()];
      const [fromMs, fromMicros] = [performance.now(), cpuMicrosOf(pids)];
      const isStop = trigger === 'SIGTERM';
      const ended = (isStop ? cluster.stop(active) : seqctl('alloc', 'drain', active)).then((exitCode) => ({
        exitCode,
        tookMs: performance.now() - fromMs,
        cpuMs: isStop ? undefined : (cpuMicrosOf(pids) - fromMicros) / 1_000,
      }));
      const calls = await callUntil(ended, ordinary, uids, CALLER_COUNT);
      const earlier = seqs;
      seqs = await takeAll(patient, uids);
      reportRepeat({ earlier, later: seqs });
      const jumpedCount = seqs.filter((seq, at) => seq !== (earlier[at] ?? 0n) + 1n).length;
      results.push({ trigger, ...(await ended), ...calls, jumpedCount });
    }
    return results;
  } finally {
    await Promise.all([patient.close(), ordinary.close()]);
    await cluster.dispose();
  }
}
