import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { extname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Clock, sleep, systemClock } from '../../base/clock.ts';
import { replaceFileSync } from '../../base/durable-file.ts';
import { formatDuration } from '../../base/duration.ts';
import { messageOf, SeqError } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { requireDependencies } from '../../daemon/dependency-floors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { listenForShutdown } from '../../daemon/signals.ts';
import { type ChildEvent, type ChildSpec, type NodeSpec, Supervisor } from '../../daemon/supervisor.ts';
import { packageFolder } from '../../daemon/version.ts';
import { ExitReporter } from '../../daemon/exit-reporter.ts';
import { Backend, sharedCore } from '../../gateway/backend.ts';
import { RedisGateway } from '../../gateway/redis/server.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { quietGrpc } from '../../rpc/transport.ts';
import { StoreClient } from '../../store/client/client.ts';
import { type Inspection, leaderAmong } from '../../admin/cluster-health.ts';
import { createCluster } from '../cluster/create.ts';
import { DEFAULT_PORT } from '../connect/connection.ts';
import { inspectCluster } from '../../admin/inspection.ts';
import { type Output } from '../print/output.ts';
import { renderTable } from '../print/table.ts';
import { readTextFile } from '../../base/text-file.ts';
import { localShell } from '../print/shell.ts';
import { checkDataDir, type DataDirWatch, makeFolder, watchDataDir, withPathErrors } from './data-dir.ts';
import {
  checkPort,
  checkStores,
  type ClusterRecord,
  configOf,
  CONSOLE,
  DEFAULT_STORES,
  HTTP_PROXY,
  httpListenerOf,
  layOut,
  newRecord,
  parseRecord,
  type PortCandidates,
  portCandidatesOf,
  REDIS,
} from './layout.ts';
import { isAlive, PidFile, type ProcessIdentity } from './pid-file.ts';
import { openPlayground, type Playground } from './playground.ts';
import { anyFreePort, TcpProxy, isPortFree } from './proxy.ts';
import { withSession } from '../connect/session.ts';

export interface DevOptions {
  readonly data: string;
  /** 0 selects any free port. */
  readonly port: number;
  /** `undefined` keeps the store count of an existing cluster, and uses the default for a new one. */
  readonly stores: number | undefined;
  readonly allocs: number;
  readonly restart: boolean;
}

/** How long the children of a killed supervisor get to exit before they are killed too. */
const ORPHANS_LIMIT_MS = 3_000;
const ORPHANS_CHECK_EVERY_MS = 50;
/** How many times to ask the kernel for a free port. */
const ANY_PORT_RETRIES_MAX = 20;

/**
 * How long the cluster may take to serve every uid after the last AllocSvr has started. It covers an election, the
 * expiry of old leases and one assignment.
 */
const SERVING_LIMIT_MS = 30_000;
const SERVING_CHECK_EVERY_MS = 50;
/**
 * How often a cluster without key slots is checked for the cluster level that allows them, and the limit of a check.
 */
const KEYS_CHECK_EVERY_MS = 1_000;
const KEYS_CHECK_LIMIT_MS = 3_000;

/**
 * `seqsvr dev` runs a whole cluster on loopback until Ctrl-C. It stops all nodes before it throws. The exit code is 1
 * if the data directory was deleted while the cluster was running.
 *
 * The options are checked and the port is bound BEFORE any directory is created, so a rejected start leaves no files.
 */
export async function dev(args: DevOptions, output: Output): Promise<number> {
  quietGrpc();
  requireDependencies();
  checkPort(args.port);
  const options = { ...args, data: checkDataDir(args.data) };
  const pidPath = join(options.data, 'pid');
  // Check for a second instance first. Otherwise the error would only report that the port is in use.
  withPathErrors(args.data, () => PidFile.checkNotHeld(pidPath));
  layOut({ stores: recordOf(options).stores, allocs: options.allocs });
  // The proxy opens before the supervisor exists, so its backends are filled in later.
  const backends: Backends = { ports: () => [] };
  const proxy = await TcpProxy.open({ port: options.port, clock: systemClock, targets: () => backends.ports() });
  try {
    withPathErrors(args.data, () => makeFolder(options.data));
    using pidFile = withPathErrors(args.data, () => PidFile.acquire(pidPath));
    await reapOrphans(pidFile.orphans, systemClock);
    return await runCluster(options, { backends, proxy, pidFile, output });
  } finally {
    await proxy.close();
  }
}

interface Backends {
  /** Returns the ports of the AllocSvrs that are serving. */
  ports: () => readonly number[];
}

async function runCluster(
  options: DevOptions,
  {
    backends,
    proxy,
    pidFile,
    output,
  }: { readonly backends: Backends; readonly proxy: TcpProxy; readonly pidFile: PidFile; readonly output: Output },
): Promise<number> {
  const clock = systemClock;
  // Read the record again, because another instance may have created the cluster before we acquired the pid file.
  const record = recordOf(options);
  const nodes = layOut({ stores: record.stores, allocs: options.allocs });
  const basePort = options.port === 0 ? DEFAULT_PORT : options.port;
  const ports = await choosePorts(portCandidatesOf(nodes, { ports: record.ports, basePort }));
  const stores = nodes.filter(({ role }) => role === 'store').map(({ name }) => `127.0.0.1:${ports[name]}`);
  // A dev cluster needs no observer here; the node logs are enough.
  const reports = new ExitReporter({
    store: new StoreClient({ endpoints: stores, clock, random: systemRandom }),
    clock,
    observe: () => undefined,
  });
  const specs = writeConfigs({ ...record, ports: { ...record.ports, ...ports } }, nodes, options.data);
  const supervisor = new Supervisor({
    specs,
    program: fileURLToPath(new URL(`../main${extname(import.meta.url)}`, import.meta.url)),
    restart: options.restart,
    clock,
    random: systemRandom,
    observe: (event) => {
      output.out(`${childEventText(event)}\n`);
      if (event.type === 'gone' && event.child.spec.role === 'alloc') void reports.report(event.child, event.how);
    },
    onPids: (pids) => pidFile.setChildren(pids),
  });
  const portsOf = (listenerOf: (alloc: string) => string): number[] =>
    supervisor.serving('alloc').map(({ spec }) => ports[listenerOf(spec.name)] ?? 0);
  backends.ports = () => portsOf((alloc) => alloc);
  const onBug = (error: unknown): void =>
    output.talk(`error: the console or the Redis port failed, which is a bug: ${messageOf(error)}`);
  const playground = await openPlayground({
    port: ports[CONSOLE] ?? 0,
    endpoints: stores,
    geometry: record.geometry,
    supervisor,
    clock,
    onBug,
  });
  const httpProxy = await TcpProxy.open({
    port: ports[HTTP_PROXY] ?? 0,
    clock,
    homePage: playground.url,
    targets: () => portsOf(httpListenerOf),
  });
  // It runs in this process, so that its connections outlive every node.
  const redis = await RedisGateway.start({ address: `127.0.0.1:${ports[REDIS] ?? 0}`, clock, onBug });
  const core = sharedCore({ endpoints: stores, onWarning: () => undefined });
  const table = () => core.sets.home.cache.table;
  const backend = new Backend({ core, clock, table, charge: () => undefined, isCutOff: () => false });
  redis.serve(backend);
  fetchFirstTable(core).catch(onBug);
  output.out(`starting ${record.stores} stores and ${options.allocs} AllocSvrs on ${options.data}\n`);
  const data = watchDataDir({ clock, pidFile, logFiles: specs.flatMap(({ logFile }) => logFile ?? []) });
  try {
    await superviseUntilShutdown({ supervisor, playground, ports, stores, clock, pidFile, data, output }, () =>
      readyText({
        supervisor,
        ports,
        grpcPort: proxy.port,
        httpPort: httpProxy.port,
        consoleUrl: playground.url,
        dataDir: options.data,
        restart: options.restart,
      }),
    );
    if (pidFile.isOwned) return EXIT.ok;
    output.talk(
      `error: ${options.data} was deleted while the cluster ran on it, ` +
        'and its data is lost; start again to create a new cluster',
    );
    return EXIT.failed;
  } finally {
    data.stop();
    await backend.close();
    await Promise.all([httpProxy.close(), redis.stop()]);
    reports.close();
  }
}

/** The libraries send no command until INFO names the cluster. The client limits the rate of these fetches. */
async function fetchFirstTable(core: Backend['core']): Promise<void> {
  const { cache, deps } = core.sets.home;
  while (cache.table === undefined && !core.isClosed) await deps.route.refresh();
}

interface DevCluster {
  readonly supervisor: Supervisor;
  readonly playground: Playground;
  readonly ports: Readonly<Record<string, number>>;
  /** The addresses of the stores. */
  readonly stores: readonly string[];
  readonly clock: Clock;
  readonly pidFile: PidFile;
  readonly data: DataDirWatch;
  readonly output: Output;
}

/** Starts the nodes, waits for a shutdown request, and stops them. A startup error is rethrown after they stop. */
async function superviseUntilShutdown(
  { supervisor, playground, ports, stores, clock, pidFile, data, output }: DevCluster,
  banner: () => string,
): Promise<void> {
  const startupAbort = new AbortController();
  const forceExit = (): never => {
    supervisor.killAll();
    pidFile[Symbol.dispose]();
    process.exit(EXIT.interrupted);
  };
  using signals = listenForShutdown({ clock, onSecondSignal: forceExit });
  const startUp = async (): Promise<string> => {
    await supervisor.start('store');
    const creation = { endpoints: stores, timeoutMs: SERVING_LIMIT_MS, skipsProbe: true };
    await withSession(creation, (session) => createCluster(session, SERVING_LIMIT_MS));
    await supervisor.start('alloc');
    const allocs = supervisor
      .serving('alloc')
      .map(({ spec }) => ({ name: spec.name, address: `127.0.0.1:${ports[spec.name]}` }));
    const { signal } = startupAbort;
    const keys = { endpoints: allocs.map(({ address }) => address), clock, signal, output };
    const { table } = await waitUntilServing(allocs, clock, signal);
    let isSettled = table.keySlots !== undefined || (await tryEnableKeys(keys));
    if (isSettled && table.keySlots === undefined) await waitUntilServing(allocs, clock, signal);
    output.out(banner());
    while (!isSettled) {
      await sleep(clock, KEYS_CHECK_EVERY_MS, signal);
      isSettled = signal.aborted || (await tryEnableKeys(keys));
    }
    return signals.requested;
  };
  try {
    // A shutdown request also interrupts the startup.
    const reason = await Promise.race([startUp(), signals.requested, data.gone]);
    output.out(`stopping (${reason}): draining the AllocSvrs, then stopping the stores; press Ctrl-C again to force\n`);
  } finally {
    startupAbort.abort();
    await Promise.all([playground.close(), supervisor.stop()]);
  }
}

/** Reads cluster.json, or returns the record of a new cluster. Throws INVALID_ARGUMENT if the options conflict. */
function recordOf(options: DevOptions): ClusterRecord {
  const file = join(options.data, 'cluster.json');
  if (!existsSync(file))
    return newRecord({ clusterId: systemRandom.id128(), stores: options.stores ?? DEFAULT_STORES });
  const text = readTextFile(file);
  const record = parseRecord(text, file);
  checkStores(record, options.stores);
  return record;
}

/** Gives each listener its first free candidate port. Throws UNAVAILABLE if a listener has none. */
async function choosePorts(listeners: readonly PortCandidates[]): Promise<Record<string, number>> {
  const chosen: Record<string, number> = {};
  const taken = new Set<number>();
  for (const { listener, candidates } of listeners) {
    // Chosen ports are not bound yet, so the kernel may offer one of them again. Ask it several times.
    const tries = [...candidates, ...Array.from({ length: ANY_PORT_RETRIES_MAX }, () => 0)];
    for (const candidate of tries) {
      const port = candidate === 0 ? await anyFreePort() : candidate;
      if (taken.has(port) || !(await isPortFree(port))) continue;
      chosen[listener] = port;
      taken.add(port);
      break;
    }
    if (chosen[listener] === undefined)
      throw new SeqError('UNAVAILABLE', `no free port for ${listener} in ${tries.length} attempts`);
  }
  return chosen;
}

/**
 * Writes cluster.json and every node's config file. The cluster id is persisted BEFORE any node uses it. It also
 * precedes the subdirectories, because a non-empty directory without cluster.json is rejected at the next start.
 */
function writeConfigs(record: ClusterRecord, nodes: readonly NodeSpec[], dataDir: string): ChildSpec[] {
  replaceFileSync(join(dataDir, 'cluster.json'), `${JSON.stringify(record, null, 2)}\n`, { isDurable: true });
  // The default folder is inside the developer's project.
  const ignoreFile = join(dataDir, '.gitignore');
  if (!existsSync(ignoreFile)) writeFileSync(ignoreFile, '*\n');
  for (const folder of ['config', 'logs']) mkdirSync(join(dataDir, folder), { recursive: true });
  return nodes.map((node) => {
    const configFile = join(dataDir, 'config', `${node.name}.yaml`);
    writeFileSync(
      configFile,
      configOf(node, { record, nodes, ports: record.ports, dataDir: join(dataDir, node.name) }),
    );
    return { ...node, configFile, logFile: join(dataDir, 'logs', `${node.name}.log`) };
  });
}

/** Waits for the children of a killed supervisor to exit. A paused child cannot exit by itself and is killed. */
async function reapOrphans(orphans: readonly ProcessIdentity[], clock: Clock): Promise<void> {
  await waitForExit(orphans, clock);
  // Without a start time, the pid may belong to an unrelated process by now.
  const stuck = orphans.filter((orphan) => orphan.startedAt !== '' && isAlive(orphan));
  for (const { pid } of stuck) process.kill(pid, 'SIGKILL');
  // A killed process holds its ports and its lock until it has exited.
  await waitForExit(stuck, clock);
}

async function waitForExit(processes: readonly ProcessIdentity[], clock: Clock): Promise<void> {
  const endMs = clock.nowMs() + ORPHANS_LIMIT_MS;
  while (processes.some(isAlive) && clock.nowMs() < endMs) await sleep(clock, ORPHANS_CHECK_EVERY_MS);
}

interface DevAddress {
  readonly name: string;
  readonly address: string;
}

/** Waits until these AllocSvrs together serve every section. Throws UNAVAILABLE on timeout, ABORTED on abort. */
function waitUntilServing(allocs: readonly DevAddress[], clock: Clock, signal: AbortSignal): Promise<Inspection> {
  const endpoints = allocs.map(({ address }) => address);
  const endMs = clock.nowMs() + SERVING_LIMIT_MS;
  return withSession({ endpoints, timeoutMs: SERVING_LIMIT_MS, skipsProbe: true }, async ({ pool }) => {
    for (;;) {
      const inspection = await inspectCluster(endpoints, {
        pool,
        clock,
        signal,
        timeoutMs: Math.max(1, endMs - clock.nowMs()),
      });
      const missing = whyNotServing(inspection, allocs);
      if (missing === undefined) return inspection;
      if (clock.nowMs() >= endMs)
        throw new SeqError('UNAVAILABLE', `the cluster is not serving after ${SERVING_LIMIT_MS / 1000}s: ${missing}`);
      await sleep(clock, SERVING_CHECK_EVERY_MS, signal);
    }
  });
}

/** Returns why these AllocSvrs do not serve every section yet, or `undefined` if they do. */
export function whyNotServing({ table, answers }: Inspection, allocs: readonly DevAddress[]): string | undefined {
  const names = new Set<string>(allocs.map(({ name }) => name));
  for (const range of table.runs) {
    const owner = range.alloc === undefined ? undefined : table.allocs[range.alloc];
    if (owner === undefined) return 'some sections have no owner yet';
    // The owner is left over from the previous start, and its lease must expire first.
    if (!names.has(owner.id)) return `some sections still belong to ${owner.id}, which is not running`;
  }
  const owners = new Set(
    table.runs.map((range) => (range.alloc === undefined ? '' : table.allocs[range.alloc]?.address)),
  );
  for (const { name, address } of allocs) {
    if (!owners.has(address)) continue;
    const role = answers.find((answer) => answer.address === address)?.status?.role;
    if (role?.$case !== 'alloc' || !role.value.isServing) return `${name} is not serving yet`;
  }
  return undefined;
}

/**
 * Gives key slots to a cluster whose data has none. Returns false if it should be tried again. It never passes a bump,
 * so the stores refuse it after a restore, where an operator must decide.
 */
function tryEnableKeys(
  options: Pick<DevCluster, 'clock' | 'output'> & {
    readonly endpoints: readonly string[];
    readonly signal: AbortSignal;
  },
): Promise<boolean> {
  const { endpoints, clock, signal, output } = options;
  const limits = { timeoutMs: KEYS_CHECK_LIMIT_MS, signal };
  return withSession({ endpoints, ...limits, skipsProbe: true }, async ({ pool }) => {
    const { table, answers } = await inspectCluster(endpoints, { pool, clock, ...limits });
    if (table.keySlots !== undefined) return true;
    const leader = leaderAmong(answers);
    if (leader === undefined) return false;
    await pool
      .to(leader.address)
      .call(Placement.enableKeys, { slotCount: 0, bump: 0n, reason: 'seqsvr dev: keys enable' }, limits);
    output.out('keys are enabled\n');
    return true;
  }).catch((error: unknown) => {
    if (!SeqError.is(error)) throw error;
    if (error.retryable || signal.aborted) return false;
    output.talk(`keys were not enabled: ${error.message}`);
    return true;
  });
}

/** Describes the exit or restart of a child process. */
export function childEventText(event: ChildEvent): string {
  const child = `${event.child.spec.name} (pid ${event.child.pid})`;
  if (event.type === 'ready') return `${child} serves again`;
  const why = event.child.isRefused ? 'it must not run again, as its log says' : '--no-restart';
  const next =
    event.restartInMs === undefined
      ? `it stays down (${why})`
      : `starting it again in ${formatDuration(event.restartInMs)}`;
  return `${child} ${event.how}; ${next}`;
}

const JUMP_NOTE = '  # after kill -9 its numbers jump to the next window, by about 10,000: a gap, never a repeat';

/** Returns the banner for a ready cluster: the nodes, their addresses, and commands to try. */
function readyText(state: {
  readonly supervisor: Pick<Supervisor, 'serving'>;
  readonly ports: Readonly<Record<string, number>>;
  readonly grpcPort: number;
  readonly httpPort: number;
  readonly consoleUrl: string;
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
  const flags = state.grpcPort === DEFAULT_PORT ? '' : ` --endpoints 127.0.0.1:${state.grpcPort}`;
  const seqctl = `${seqctlCommand()}${flags}`;
  const victim = state.supervisor.serving('alloc')[0];
  const after = state.restart
    ? 'others serve its uids immediately, and it is started again'
    : 'others serve its uids immediately';
  const lines = [
    '',
    table.trimEnd(),
    '',
    `ready: clients use 127.0.0.1:${state.grpcPort}, HTTP is at 127.0.0.1:${state.httpPort}   (supervisor: ` +
      `pid ${process.pid}, data and logs: ${state.dataDir})`,
    `console: ${state.consoleUrl}`,
    `Redis clients: redis://127.0.0.1:${state.ports[REDIS]}`,
    '',
    'try, in another terminal:',
    `  ${seqctl} seq next 42`,
    `  ${seqctl} seq next --key order-2026`,
    `  ${seqctl} cluster status`,
    `  ${localShell.curl} -X POST http://127.0.0.1:${state.httpPort}/v1/uids/42:next`,
    `  redis-cli -p ${state.ports[REDIS]} INCR orders`,
    ...(victim === undefined ? [] : [`  ${localShell.kill(victim.pid)}   # ${victim.spec.name}: ${after}`, JUMP_NOTE]),
    ...(state.grpcPort === DEFAULT_PORT
      ? []
      : [
          'to leave out --endpoints:',
          `  ${localShell.setVariable('SEQSVR_ENDPOINTS', `127.0.0.1:${state.grpcPort}`)}`,
        ]),
    'Ctrl-C stops everything cleanly.',
  ];
  return `${lines.join('\n')}\n`;
}

/**
 * Returns a command that starts seqctl from any directory. It uses the full path, because `npx seqctl` outside the
 * project would fetch a package of that name from the public registry. The container image has no bin directory, but
 * has seqctl in its PATH.
 */
function seqctlCommand(): string {
  const path = join(packageFolder(), 'bin', 'seqctl');
  return existsSync(path) ? localShell.program(path) : 'seqctl';
}
