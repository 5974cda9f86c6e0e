import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Clock, sleep, systemClock } from '../../base/clock.js';
import { formatDuration } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { requireDependencies } from '../../daemon/dependency-floors.js';
import { EXIT } from '../../daemon/exit.js';
import { listenForQuit } from '../../daemon/signals.js';
import { type ChildEvent, type ChildSpec, type DevNode, Supervisor } from '../../daemon/supervisor.js';
import { packageFolder } from '../../daemon/version.js';
import { DeathReports } from '../../daemon/workers.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { StoreClient } from '../../store/client/client.js';
import { DEFAULT_PORT } from '../connection.js';
import { inspectCluster, type Inspection } from '../inspect.js';
import { type Output, renderTable } from '../output.js';
import { checkData, type DataWatch, isAlive, makeFolder, PidFile, type ProcessMark, watchData, withData } from './data-dir.js';
import {
  checkPort,
  checkStores,
  type ClusterRecord,
  configOf,
  DEFAULT_STORES,
  HTTP_DOOR,
  httpOf,
  layOut,
  newRecord,
  parseRecord,
  type PortSlot,
  portSlotsOf,
} from './layout.js';
import { anyFreePort, FrontDoor, isPortFree } from './proxy.js';

export interface DevOptions {
  readonly data: string;
  /** 0: any free port. */
  readonly port: number;
  /** Undefined: as many as the data has. */
  readonly stores: number | undefined;
  readonly allocs: number;
  readonly restart: boolean;
}

/** How long children of a supervisor that was killed may take to notice, in ms, before they are killed too. */
const ORPHANS_LIMIT_MS = 3_000;
const ORPHANS_CHECK_EVERY_MS = 50;
/** How often the kernel is asked again for any free port. */
const ANY_PORT_RETRIES_MAX = 20;

/**
 * `seqsvr dev`: a whole cluster on loopback until Ctrl-C. Throws before anything runs, or after stopping what ran. Exit code 1 when its data were
 * deleted under it.
 * What it is asked for is checked, and its port taken, BEFORE it makes a folder: a refused start leaves nothing behind.
 */
export async function dev(asked: DevOptions, output: Output): Promise<number> {
  quietGrpc();
  requireDependencies();
  checkPort(asked.port);
  const options = { ...asked, data: checkData(asked.data) };
  const pidPath = join(options.data, 'pid');
  // A twin is named as such: without this look its port would be what is in the way.
  withData(asked.data, () => PidFile.refuseTwin(pidPath));
  layOut({ stores: recordOf(options).stores, allocs: options.allocs });
  // The door's port decides the ports of the nodes, and the door asks the supervisor which of them serve.
  const serving: Serving = { ports: () => [] };
  const door = await FrontDoor.open({ port: options.port, clock: systemClock, targets: () => serving.ports() });
  try {
    withData(asked.data, () => makeFolder(options.data));
    const pidFile = withData(asked.data, () => PidFile.acquire(pidPath));
    try {
      await outliveOrphans(pidFile.orphans, systemClock);
      return await run(options, { serving, door, pidFile, output });
    } finally {
      pidFile.release();
    }
  } finally {
    await door.close();
  }
}

interface Serving {
  /** Of the AllocSvrs that serve now. */
  ports: () => readonly number[];
}

async function run(
  options: DevOptions,
  { serving, door, pidFile, output }: { readonly serving: Serving; readonly door: FrontDoor; readonly pidFile: PidFile; readonly output: Output },
): Promise<number> {
  const clock = systemClock;
  // Read once more: another start may have made the cluster and ended before the pid file was ours.
  const record = recordOf(options);
  const nodes = layOut({ stores: record.stores, allocs: options.allocs });
  const basePort = options.port === 0 ? DEFAULT_PORT : options.port;
  const ports = await choosePorts(portSlotsOf(nodes, { ports: record.ports, basePort }));
  const stores = nodes.filter(({ role }) => role === 'store').map(({ name }) => `127.0.0.1:${ports[name]}`);
  // In a cluster that is there to be tried, what the logs say is enough.
  const reports = new DeathReports({ store: new StoreClient({ endpoints: stores, clock, random: systemRandom }), clock, observe: () => undefined });
  const specs = writeConfigs({ ...record, ports: { ...record.ports, ...ports } }, nodes, options.data);
  const supervisor = new Supervisor({
    specs,
    program: fileURLToPath(new URL('../main.js', import.meta.url)),
    restart: options.restart,
    clock,
    random: systemRandom,
    observe: (event) => {
      output.out(`${toldOf(event)}\n`);
      if (event.type === 'gone' && event.child.spec.role === 'alloc') void reports.report(event.child, event.how);
    },
    onPids: (pids) => pidFile.setChildren(pids),
  });
  const portsOf = (listenerOf: (alloc: string) => string): number[] =>
    supervisor.serving('alloc').map(({ spec }) => ports[listenerOf(spec.name)] ?? 0);
  serving.ports = () => portsOf((alloc) => alloc);
  const httpDoor = await FrontDoor.open({ port: ports[HTTP_DOOR] ?? 0, clock, targets: () => portsOf(httpOf) });
  output.out(`starting ${record.stores} stores and ${options.allocs} AllocSvrs on ${options.data}\n`);
  const data = watchData({ clock, pidFile, logFiles: specs.flatMap(({ logFile }) => logFile ?? []) });
  try {
    await superviseUntilAsked({ supervisor, ports, clock, pidFile, data, output }, () =>
      readyText({ supervisor, ports, doorPort: door.port, httpPort: httpDoor.port, dataDir: options.data, restart: options.restart }),
    );
    if (pidFile.isInPlace) return EXIT.ok;
    output.talk(`error: ${options.data} was deleted while the cluster ran on it, and what was in it is lost; start again for a new cluster`);
    return EXIT.failed;
  } finally {
    data.stop();
    await httpDoor.close();
    reports.close();
  }
}

interface Scene {
  readonly supervisor: Supervisor;
  readonly ports: Readonly<Record<string, number>>;
  readonly clock: Clock;
  readonly pidFile: PidFile;
  readonly data: DataWatch;
  readonly output: Output;
}

/** Starts the nodes, waits for the wish to end, stops them. Throws what kept them from serving, after stopping what ran. */
async function superviseUntilAsked({ supervisor, ports, clock, pidFile, data, output }: Scene, whatToTell: () => string): Promise<void> {
  const giveUp = new AbortController();
  const cut = (): never => {
    supervisor.cut();
    pidFile.release();
    process.exit(EXIT.interrupted);
  };
  const quit = listenForQuit({ clock, onSecond: cut });
  const startUp = async (): Promise<string> => {
    await supervisor.start('store');
    await supervisor.start('alloc');
    const allocs = supervisor.serving('alloc').map(({ spec }) => ({ name: spec.name, address: `127.0.0.1:${ports[spec.name]}` }));
    await waitUntilServing(allocs, clock, giveUp.signal);
    output.out(whatToTell());
    return quit.asked;
  };
  try {
    // Who wants to end while it starts need not wait until it serves.
    const reason = await Promise.race([startUp(), quit.asked, data.gone]);
    output.out(`stopping (${reason}): AllocSvrs give their sections back, then the stores end; once more to cut\n`);
  } finally {
    giveUp.abort();
    await supervisor.stop();
    quit.dispose();
  }
}

/** What the data remembers, or a new cluster. Throws INVALID_ARGUMENT when it cannot be what was asked for. */
function recordOf(options: DevOptions): ClusterRecord {
  const file = join(options.data, 'cluster.json');
  if (!existsSync(file)) return newRecord({ clusterId: systemRandom.id128(), stores: options.stores ?? DEFAULT_STORES });
  const text = withData(options.data, () => readFileSync(file, 'utf8'));
  const record = parseRecord(text, file);
  checkStores(record, options.stores);
  return record;
}

/** The first free candidate of each listener, none twice. Throws UNAVAILABLE when a listener gets none. */
async function choosePorts(slots: readonly PortSlot[]): Promise<Record<string, number>> {
  const chosen: Record<string, number> = {};
  const taken = new Set<number>();
  for (const { listener, candidates } of slots) {
    // The kernel may name a port that was chosen a moment ago, for nobody holds it yet: so it is asked more than once.
    const tries = [...candidates, ...Array.from({ length: ANY_PORT_RETRIES_MAX }, () => 0)];
    for (const candidate of tries) {
      const port = candidate === 0 ? await anyFreePort() : candidate;
      if (taken.has(port) || !(await isPortFree(port))) continue;
      chosen[listener] = port;
      taken.add(port);
      break;
    }
    if (chosen[listener] === undefined) throw new SeqError('UNAVAILABLE', `no free port for ${listener} in ${tries.length} attempts`);
  }
  return chosen;
}

/**
 * Writes cluster.json and every node's config file. The id reaches the disk BEFORE any node uses it, and before the
 * folders are made: a folder without cluster.json is not taken for ours.
 */
function writeConfigs(record: ClusterRecord, nodes: readonly DevNode[], dataDir: string): ChildSpec[] {
  const file = join(dataDir, 'cluster.json');
  writeFileSync(`${file}.new`, `${JSON.stringify(record, null, 2)}\n`, { flush: true });
  renameSync(`${file}.new`, file);
  for (const folder of ['config', 'logs']) mkdirSync(join(dataDir, folder), { recursive: true });
  return nodes.map((node) => {
    const configFile = join(dataDir, 'config', `${node.name}.yaml`);
    writeFileSync(configFile, configOf(node, { record, nodes, ports: record.ports, dataDir: join(dataDir, node.name) }));
    return { ...node, configFile, logFile: join(dataDir, 'logs', `${node.name}.log`) };
  });
}

/** Children end by themselves when their supervisor is killed; one that was paused then cannot, and holds its files. */
async function outliveOrphans(orphans: readonly ProcessMark[], clock: Clock): Promise<void> {
  await untilGone(orphans, clock);
  // Without a start time a pid might be anybody's by now.
  const stuck = orphans.filter((orphan) => orphan.startedAt !== '' && isAlive(orphan));
  for (const { pid } of stuck) process.kill(pid, 'SIGKILL');
  // Even a killed process holds its ports and its lock until it is gone.
  await untilGone(stuck, clock);
}

async function untilGone(marks: readonly ProcessMark[], clock: Clock): Promise<void> {
  const endMs = clock.nowMs() + ORPHANS_LIMIT_MS;
  while (marks.some(isAlive) && clock.nowMs() < endMs) await sleep(clock, ORPHANS_CHECK_EVERY_MS);
}

/** From the last AllocSvr's start to a cluster that serves every uid, in ms: an election, old leases waited out, one assignment. */
const SERVING_LIMIT_MS = 30_000;
const CHECK_EVERY_MS = 100;

interface NamedAddress {
  readonly name: string;
  readonly address: string;
}

/** Waits until these AllocSvrs serve every section between them. Throws UNAVAILABLE, with what is missing, when they take too long; ABORTED by its signal. */
export async function waitUntilServing(allocs: readonly NamedAddress[], clock: Clock, signal: AbortSignal): Promise<void> {
  const pool = new ChannelPool({ clock });
  const endMs = clock.nowMs() + SERVING_LIMIT_MS;
  try {
    const endpoints = allocs.map(({ address }) => address);
    for (;;) {
      const inspection = await inspectCluster(endpoints, { pool, clock, signal, timeoutMs: Math.max(1, endMs - clock.nowMs()) });
      const missing = missingIn(inspection, allocs);
      if (missing === undefined) return;
      if (clock.nowMs() >= endMs) throw new SeqError('UNAVAILABLE', `the cluster does not serve after ${SERVING_LIMIT_MS / 1000}s: ${missing}`);
      await sleep(clock, CHECK_EVERY_MS, signal);
    }
  } finally {
    pool.close();
  }
}

/** What still keeps these AllocSvrs from serving every section; undefined when nothing does. Pure. */
export function missingIn({ table, answers }: Inspection, allocs: readonly NamedAddress[]): string | undefined {
  const names = new Set<string>(allocs.map(({ name }) => name));
  for (const run of table.runs) {
    const owner = run.alloc === undefined ? undefined : table.allocs[run.alloc];
    if (owner === undefined) return 'some sections have no owner yet';
    // An AllocSvr of the run before, whose lease has to be waited out.
    if (!names.has(owner.id)) return `some sections still belong to ${owner.id}, which does not run`;
  }
  const owners = new Set(table.runs.map((run) => (run.alloc === undefined ? '' : table.allocs[run.alloc]?.address)));
  for (const { name, address } of allocs) {
    if (!owners.has(address)) continue;
    const role = answers.find((answer) => answer.address === address)?.status?.role;
    if (role?.$case !== 'alloc' || !role.value.isServing) return `${name} does not serve yet`;
  }
  return undefined;
}

/** What to tell of a child that came or went. */
export function toldOf(event: ChildEvent): string {
  const who = `${event.child.spec.name} (pid ${event.child.pid})`;
  if (event.type === 'ready') return `${who} serves again`;
  const why = event.child.isRefused ? 'it must not run again, as its log says' : '--no-restart';
  const next = event.restartInMs === undefined ? `it stays down (${why})` : `starting it again in ${formatDuration(event.restartInMs)}`;
  return `${who} ${event.how}; ${next}`;
}

/** What to tell once everything serves: who is where, and what to try. */
export function readyText(state: {
  readonly supervisor: Pick<Supervisor, 'serving'>;
  readonly ports: Readonly<Record<string, number>>;
  readonly doorPort: number;
  readonly httpPort: number;
  readonly dataDir: string;
  readonly restart: boolean;
}): string {
  const children = [...state.supervisor.serving('store'), ...state.supervisor.serving('alloc')];
  const table = renderTable(
    [
      { title: 'NAME', cell: ({ spec }) => spec.name },
      { title: 'ADDRESS', cell: ({ spec }) => `127.0.0.1:${state.ports[spec.name]}` },
      { title: 'PID', cell: ({ pid }) => String(pid) },
    ],
    children,
  );
  const seqctl = `${seqctlCommand()}${state.doorPort === DEFAULT_PORT ? '' : ` --endpoints 127.0.0.1:${state.doorPort}`}`;
  const victim = state.supervisor.serving('alloc')[0];
  const after = state.restart ? 'others serve its uids at once, and it is started again' : 'others serve its uids at once';
  const lines = [
    '',
    table.trimEnd(),
    '',
    `ready: clients use 127.0.0.1:${state.doorPort}, HTTP is at 127.0.0.1:${state.httpPort}   (supervisor: pid ${process.pid}, data and logs: ${state.dataDir})`,
    '',
    'try, in another terminal:',
    `  ${seqctl} seq next 42`,
    `  ${seqctl} cluster status`,
    `  curl -X POST http://127.0.0.1:${state.httpPort}/v1/uids/42:next`,
    ...(victim === undefined ? [] : [`  kill -9 ${victim.pid}   # ${victim.spec.name}: ${after}`]),
    'Ctrl-C stops everything cleanly.',
  ];
  return `${lines.join('\n')}\n`;
}

/**
 * What starts seqctl in a terminal that is in any folder: its path, for there `npx seqctl` would ask the public registry for a package of that name. An
 * image has no bin folder, and seqctl in its PATH.
 */
function seqctlCommand(): string {
  const path = join(packageFolder(), 'bin', 'seqctl');
  if (!existsSync(path)) return 'seqctl';
  return /^[\w@%+=:,./-]+$/.test(path) ? path : `'${path.replaceAll("'", `'\\''`)}'`;
}
