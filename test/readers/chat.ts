import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startBalancerOfAllPorts } from '../harness/cluster/balancers.ts';
import { freePorts } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { startPostgresServer } from '../harness/processes/postgres.ts';
import { cpuMicrosOf } from '../harness/processes/process-figures.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { pause } from '../harness/until.ts';
import { checkNoneMissed } from '../harness/violation.ts';
import { ChatUsers, JOINS_PER_SECOND, ONLINE_COUNT } from './chat-users.ts';
import { quantileOf } from '../harness/load/reader-trail.ts';

const EXAMPLE = join(projectRoot, 'examples', 'chat');
const RATES = [5, 500] as const;
const DELIVERIES_MAX = 200_000;
/** Each phase lasts this many times as long as other measurements, because 5 sends a second give few samples. */
const PHASE_FACTOR = 4;
const COUNTED_SENDS = 20;
/** A send reserves and settles two numbers. After each page, the stream of an online device adds one operation. */
const OPERATIONS_PER_SEND_MAX = 5;
/** A stream answers before its first sync, so the last devices to arrive need this long to become idle. */
const ARRIVAL_MS = 1_000;
/** How long a killed process stays down. */
const DOWN_MS = 5_000;

interface Settings {
  readonly recordCount: number;
  readonly measureMs: number;
  readonly seed: number;
}

/** Two backend processes of examples/chat. */
interface Backends {
  readonly ports: readonly number[];
  readonly crashOne: () => Promise<void>;
  readonly stop: () => Promise<unknown>;
}

/**
 * Runs examples/chat with a counter row in PostgreSQL, and then on two seqsvr layouts. Returns false if a message is
 * missed, a stream fails, or a send needs too many operations.
 */
export async function compareChats(settings: Settings): Promise<boolean> {
  const [postgres, haproxy, go] = ['postgres', 'haproxy', 'go'].map((name) => findProgram(name));
  if (postgres === undefined || haproxy === undefined || go === undefined) {
    console.log('skipped: the chat needs PostgreSQL, HAProxy and Go');
    return true;
  }
  const cluster = await TestCluster.prepare({ gateways: 2, extraPorts: ['httpListen', 'redisListen', 'adminListen'] });
  const stops: (() => Promise<unknown>)[] = [() => cluster.dispose()];
  try {
    await run([go, 'build', '-buildvcs=false', '-o', cluster.path('chat'), '.'], { cwd: EXAMPLE });
    // Each variant in the comparison gets a new database server.
    const withUsers = async (args: string[], env: Record<string, string>, play: Play): Promise<boolean> => {
      const database = await startPostgresServer(postgres, cluster.path(''));
      stops.push(database.stop);
      const url = `postgres://${database.user}@127.0.0.1:${database.port}/postgres`;
      const backends = await startBackends(cluster, args, { ...env, DATABASE_URL: url });
      const users = new ChatUsers(backends.ports, settings.seed);
      try {
        await users.arrive();
        const isGood = await play(users, backends);
        const missedCount = await users.countMissed();
        console.log(`  missed ${missedCount} of ${users.owedCount} deliveries; ${users.errors.length} streams failed`);
        return checkNoneMissed(missedCount) && isGood && users.errors.length === 0;
      } finally {
        users.close();
        await backends.stop();
        await stops.pop()?.();
      }
    };
    const onSeqsvr = async (layout: string, nodes: TestCluster, addresses: readonly string[]): Promise<boolean> => {
      // Let the nodes finish starting before measuring their idle CPU use.
      await pause(PHASE_FACTOR * settings.measureMs);
      const [idleShare] = await cpuShareOf(nodes, () => pause(PHASE_FACTOR * settings.measureMs));
      console.log(`on ${layout}, in ${linesOf('seqsvr.go')} lines; idle, it uses ${percent(idleShare)} of a core:`);
      const env = { SEQSVR_URL: addresses.map((address) => `redis://${address}`).join() };
      return withUsers([], env, playOnSeqsvr(nodes, { ...settings, idleShare }));
    };
    console.log(`chat: ${ONLINE_COUNT} users online at two backends, ${JOINS_PER_SECOND} joins and leaves a second`);
    console.log(`on a counter row, in ${linesOf('row.go')} lines:`);
    const isRowGood = await withUsers(['-row'], {}, async (users) => {
      for (const rate of RATES) console.log(`  ${await measureDelays(users, rate, settings)}`);
      return true;
    });

    const small = await TestCluster.start({ small: true });
    stops.push(() => small.dispose());
    await small.failOver();
    const ports = small.allocNames.map((name) => small.addressOf(name, 'redisListen'));
    const isSmallGood = await onSeqsvr('the small cluster after a failover', small, ports);
    await small.killAll();

    await cluster.startAll();
    const balancer = await startBalancerOfAllPorts(haproxy, cluster);
    stops.push(() => balancer.stop());
    const isSpreadGood = await onSeqsvr('a spread cluster with two gateways', cluster, [balancer.addresses.redis]);
    return isRowGood && isSmallGood && isSpreadGood;
  } finally {
    for (const stop of stops.toReversed()) await stop();
  }
}

type Play = (users: ChatUsers, backends: Backends) => Promise<boolean>;

function playOnSeqsvr(cluster: TestCluster, settings: Settings & { readonly idleShare: number }): Play {
  return async (users, backends) => {
    await pause(ARRIVAL_MS);
    const before = await operationCountOf(cluster);
    for (let count = 0; count < COUNTED_SENDS; count++) await users.send({ toGroup: false });
    const operationCount = ((await operationCountOf(cluster)) - before) / COUNTED_SENDS;
    const pageCount = users.owedOnlineCount / COUNTED_SENDS;
    console.log(
      `  a direct message costs the owners ${operationCount.toFixed(1)} operations, ` +
        `and reaches ${pageCount.toFixed(1)} online devices`,
    );
    for (const rate of RATES) {
      const [share, delays] = await cpuShareOf(cluster, () => measureDelays(users, rate, settings));
      console.log(`  ${delays}; the nodes use ${percent(share - settings.idleShare)} of a core more than idle`);
    }
    const crash = async (name: string): Promise<void> => {
      await cluster.kill(name);
      await pause(DOWN_MS);
      await cluster.start(name);
    };
    let roundCount = 0;
    const crashOneOf = (names: readonly string[]) => () => crash(names[roundCount % names.length]!);
    const strikes = {
      'a backend': backends.crashOne,
      ...(cluster.gatewayNames.length === 0
        ? { 'the active node': async () => crash(await cluster.active()) }
        : { 'a gateway': crashOneOf(cluster.gatewayNames), 'an owner': crashOneOf(cluster.allocNames) }),
    };
    let isOver = false;
    const living = users.live(RATES[1], () => isOver);
    try {
      for (; roundCount === 0 || users.owedCount < Math.min(settings.recordCount, DELIVERIES_MAX); roundCount++) {
        for (const strike of Object.values(strikes)) {
          await strike();
          await pause(DOWN_MS);
        }
      }
    } finally {
      isOver = true;
      await living;
    }
    console.log(`  ${roundCount} times kill -9 of ${Object.keys(strikes).join(', ')}`);
    return operationCount - pageCount <= OPERATIONS_PER_SEND_MAX;
  };
}

async function measureDelays(users: ChatUsers, rate: number, { measureMs }: Settings): Promise<string> {
  const [startMs, startCount] = [performance.now(), users.sentCount];
  users.delaysMs.length = 0;
  await users.live(rate, () => performance.now() > startMs + PHASE_FACTOR * measureMs);
  const reached = ((users.sentCount - startCount) * 1_000) / (performance.now() - startMs);
  const [median, tail] = [0.5, 0.99].map((share) => quantileOf(users.delaysMs, share).toFixed(1));
  return `${reached.toFixed(0)} of ${rate} sends a second: to the device in ${median} ms, p99 ${tail} ms`;
}

async function startBackends(cluster: TestCluster, args: string[], env: Record<string, string>): Promise<Backends> {
  const ports = await freePorts(2);
  const start = (port: number) =>
    new GuardedProcess({
      program: cluster.path('chat'),
      args: [...args, '-listen', `127.0.0.1:${port}`],
      logFile: cluster.path(`chat-${port}.log`),
      env,
    });
  const processes = ports.map(start);
  const crashOne = async (): Promise<void> => {
    await processes[0]!.stop();
    await pause(DOWN_MS);
    processes[0] = start(ports[0]!);
  };
  return { ports, crashOne, stop: () => Promise.all(processes.map((backend) => backend.stop())) };
}

/** Returns the CPU use of all nodes during `work`, as a share of one core, and the result of `work`. */
async function cpuShareOf<Value>(cluster: TestCluster, work: () => Promise<Value>): Promise<[number, Value]> {
  const pids = [...cluster.pids.keys()];
  const [startMs, startMicros] = [performance.now(), cpuMicrosOf(pids)];
  const value = await work();
  return [(cpuMicrosOf(pids) - startMicros) / 1_000 / (performance.now() - startMs), value];
}

async function operationCountOf(cluster: TestCluster): Promise<number> {
  let count = 0;
  for (const name of cluster.allocNames) {
    const metrics = await (await fetch(`http://${cluster.addressOf(name, 'adminListen')}/metrics`)).text();
    count += Number(/^seqsvr_alloc_key_operations_total (\S+)/m.exec(metrics)?.[1]);
  }
  return count;
}

function linesOf(file: string): number {
  return readFileSync(join(EXAMPLE, file), 'utf8').trimEnd().split('\n').length;
}

function percent(share: number): string {
  return `${(100 * share).toFixed(1)} %`;
}
