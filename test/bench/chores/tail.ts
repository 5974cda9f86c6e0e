import { getPriority, setPriority } from 'node:os';
import { NEWEST_RELEASE } from '../../harness/releases/released.ts';
import { pause } from '../../harness/until.ts';
import { Child } from '../child.ts';
import type { Figures } from '../results.ts';
import { redisServer } from '../servers/baselines.ts';
import { cpuMicrosOfAll, type Server } from '../servers/server.ts';
import type { Stage } from '../stage.ts';
import { causeChore, type Chore, CHORES, type Deployment, startOneNode, startThreeMachines } from './deployment.ts';
import type { TailOrder } from './tail-load.ts';

const LOAD_SCRIPT = new URL('./tail-load.ts', import.meta.url);
const WARM_UP = { ratePerSecond: 10_000, seconds: 15 };
/** One minute: Prometheus scrapes four times, and each other chore runs once. */
const SCHEDULE: readonly Chore[] = ['scrape', 'status', 'scrape', 'backup', 'scrape', 'console', 'scrape'];
const STEP_MS = 60_000 / SCHEDULE.length;
const LOWEST_PRIORITY = 19;

const LAYOUTS = { 'one node': startOneNode, 'three machines': startThreeMachines };
const PROTOCOLS = {
  tail: { protocol: 'redis', label: '`INCR`' },
  'client-tail': { protocol: 'seqsvr', label: 'Node client' },
} as const;
const RATES = [2_000, 10_000];

export const TAIL_SYSTEMS = ['seqsvr', NEWEST_RELEASE, 'Redis'] as const;
export const TAIL_LOADS = Object.values(PROTOCOLS).flatMap(({ label }) =>
  Object.keys(LAYOUTS).flatMap((layout) => RATES.map((rate) => `${label}, ${layout}, ${rate}/s`)),
);

/** Measures latency during chores. This build, the newest release and Redis get the same calls at the same moments. */
export async function measureTail(stage: Stage, part: keyof typeof PROTOCOLS): Promise<void> {
  const { protocol, label } = PROTOCOLS[part];
  for (const [layout, start] of Object.entries(LAYOUTS)) {
    const programs = [await stage.mainOf(), await stage.mainOf(NEWEST_RELEASE)];
    const deployments = await Promise.all(programs.map((program) => start(stage, { program })));
    const redis = await redisServer(stage);
    const ours = deployments.map((each) => ({
      protocol,
      addresses: [protocol === 'redis' ? each.redis : each.grpc],
      pids: each.processes.map(({ pid }) => pid),
    }));
    const sides = [...ours, redis].map((server, at) => ({ system: TAIL_SYSTEMS[at]!, server }));
    await compareTails(stage, { sides, deployments, rates: RATES, label: `${label}, ${layout}`, usesIoredis: false });
    await stage.clear();
  }
}

interface Comparison extends Pick<TailOrder, 'usesIoredis'> {
  readonly sides: readonly { readonly system: string; readonly server: Server }[];
  /** These run the background tasks. */
  readonly deployments: readonly Deployment[];
  /** Calls a second. */
  readonly rates: readonly number[];
  readonly label: string;
}

/** Warms up running servers, and records their latencies under the load `LABEL, RATE/s`. */
export async function compareTails(stage: Stage, comparison: Comparison): Promise<void> {
  const { sides, deployments, rates, label, usesIoredis } = comparison;
  const targets = sides.map(({ server }) => server);
  const load = await stage.keep(new Child<TailOrder, Figures[]>(LOAD_SCRIPT));
  await load.ask({ targets, usesIoredis, ...WARM_UP });
  for (const deployment of deployments) for (const chore of CHORES) await causeChore(stage, deployment, chore);
  const seconds = stage.options.tailMinutes * 60;
  for (let round = 0; round < stage.options.longRounds; round++)
    for (const ratePerSecond of rates) {
      const beforeUs = targets.map(({ pids }) => cpuMicrosOfAll(pids));
      const [all] = await Promise.all([
        load.ask({ targets, usesIoredis, ratePerSecond, seconds }),
        causeChores(stage, deployments, seconds),
      ]);
      for (const [at, figures] of all.entries()) {
        const { system, server } = sides[at]!;
        const serverUs = (cpuMicrosOfAll(server.pids) - beforeUs[at]!) / (figures.callsPerSecond! * seconds);
        stage.record([`${label}, ${ratePerSecond}/s`, system], { ...figures, serverUs });
      }
    }
}

/** The operator's side would run on another machine, so it yields to the servers. Only root can undo that. */
async function causeChores(stage: Stage, deployments: readonly Deployment[], seconds: number): Promise<void> {
  const priority = getPriority();
  if (process.getuid?.() === 0) setPriority(LOWEST_PRIORITY);
  try {
    for (let step = 0; step < Math.round((seconds * 1_000) / STEP_MS); step++)
      for (const deployment of deployments)
        await Promise.all([
          causeChore(stage, deployment, SCHEDULE[step % SCHEDULE.length]!),
          pause(STEP_MS / deployments.length),
        ]);
  } finally {
    setPriority(priority);
  }
}
