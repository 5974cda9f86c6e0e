import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { freeDevPort, freePorts } from '../ports.ts';
import { until } from '../until.ts';
import { PROGRAM } from './node-process.ts';
import { temporaryFolder } from '../temporary-folder.ts';

/** The time that a process may take from its start until it serves. */
const SERVING_LIMIT_MS = 120_000;
const STOP_LIMIT_MS = 30_000;

export interface DevClusterOptions {
  readonly flags?: readonly string[];
  /** The data directory, which stays after the stop. The default is a temporary one, which is removed. */
  readonly folder?: string;
  /** The default is a free port. */
  readonly port?: number;
  /** The main.js to run instead of this build's. */
  readonly program?: string;
  /** Starts the cluster with the command that a user would type in a project, such as `npx seqsvr dev`. */
  readonly launcher?: Launcher;
}

interface Launcher {
  readonly command: readonly [string, ...string[]];
  readonly cwd: string;
  readonly env: NodeJS.ProcessEnv;
}

interface Started {
  readonly process: ChildProcess;
  /** Returns everything that the process has printed so far. */
  text(): string;
  stop(): Promise<void>;
}

/** A running `seqsvr dev`. */
export interface DevCluster extends Started {
  /** Where its clients connect. */
  readonly address: string;
  readonly httpAddress: string;
  readonly redisPort: string;
  readonly consoleUrl: string;
  /** The folder with the cluster's data, configs and logs. */
  readonly folder: string;
  /** Runs a command of `program` against this cluster. Never rejects for an exit code. */
  seqctl(...args: string[]): Promise<{ readonly code: number; readonly out: string; readonly talk: string }>;
}

/** Starts `seqsvr dev` and resolves once it serves. */
export async function startDevCluster(options: DevClusterOptions = {}): Promise<DevCluster> {
  const { flags = [], program = PROGRAM } = options;
  const folder = options.folder ?? temporaryFolder();
  const removeFolder = (): void => {
    if (options.folder === undefined) rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  };
  // With `--port 0` the nodes would take the ports beside the default one, for which parallel tests would race.
  const port = options.port ?? (await freeDevPort());
  const address = `127.0.0.1:${port}`;
  const args = ['--data', folder, '--port', String(port), ...flags];
  const child = options.launcher === undefined ? run(program, ['dev', ...args]) : launch(options.launcher, args);
  const stop = async (): Promise<void> => {
    await child.stop();
    removeFolder();
  };
  await untilSaid({ ...child, stop }, 'Ctrl-C stops');
  const said = (pattern: RegExp): string => pattern.exec(child.text())?.[1] ?? '';
  return {
    ...child,
    stop,
    address,
    folder,
    httpAddress: said(/HTTP is at (\S+)/),
    redisPort: said(/redis-cli -p (\d+)/),
    consoleUrl: said(/^console: (http:\/\/127\.0\.0\.1:\d+\/\S*)$/m),
    seqctl: (...words) =>
      new Promise((resolve) => {
        const command = execFile(
          process.execPath,
          [program, ...words, '--endpoints', address],
          { env: ownEnvironment() },
          (_error, out, talk) => resolve({ code: command.exitCode ?? -1, out, talk }),
        );
      }),
  };
}

/**
 * Starts a single StoreSvr with an admin port, which the nodes of a dev cluster do not have. Its data goes into
 * `folder`, which the caller must remove.
 */
export async function startAdminNode(folder: string): Promise<{ readonly admin: string; stop(): Promise<void> }> {
  const [listen, peer, admin] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const config = join(folder, 'admin-node.yaml');
  const member = { id: 1, name: 'lone', peerAddress: peer, address: listen };
  const settings = {
    role: 'store',
    name: 'lone',
    cluster: 'c'.repeat(32),
    nodeId: 1,
    dataDir: join(folder, 'lone'),
    listen,
    peerListen: peer,
  };
  writeFileSync(config, JSON.stringify({ ...settings, adminListen: admin, members: [member] }));
  const child = run(PROGRAM, ['start', '--config', config]);
  await untilSaid(child, 'leaderReady');
  await promisify(execFile)(process.execPath, [PROGRAM, 'cluster', 'create', '--yes', '--endpoints', `${listen}`], {
    env: ownEnvironment(),
  });
  return { admin: admin ?? '', stop: () => child.stop() };
}

function run(program: string, args: readonly string[]): Started {
  const child = spawn(process.execPath, [program, ...args], {
    env: ownEnvironment(),
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  return watch(child, { interrupt: () => child.kill('SIGTERM'), kill: () => child.kill('SIGKILL') });
}

/** npx and npm do not forward signals, so the command gets its own process group, and signals go to the whole group. */
function launch({ command: [name, ...words], cwd, env }: Launcher, args: readonly string[]): Started {
  const child = spawn(name, [...words, ...args], { cwd, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  // Ctrl-C in the tests' terminal does not reach that group. This shell therefore sends it SIGINT when the shell's
  // stdin closes, which happens when this process exits.
  const guard = spawn('/bin/sh', ['-c', `read -r _; kill -INT -${child.pid}`], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  for (const event of ['exit', 'error']) child.once(event, () => guard.kill('SIGKILL'));
  const signalGroup = (signal: NodeJS.Signals): void => {
    if (child.pid !== undefined) process.kill(-child.pid, signal);
  };
  return watch(child, { interrupt: () => signalGroup('SIGINT'), kill: () => signalGroup('SIGKILL') });
}

function watch(
  child: ChildProcess,
  { interrupt, kill }: { readonly interrupt: () => void; readonly kill: () => void },
): Started {
  let text = '';
  for (const output of [child.stdout, child.stderr]) output?.on('data', (chunk) => (text += String(chunk)));
  const stop = async (): Promise<void> => {
    if (hasEnded(child)) return;
    const ended = once(child, 'exit');
    interrupt();
    const timer = setTimeout(kill, STOP_LIMIT_MS);
    await ended;
    clearTimeout(timer);
  };
  return { process: child, text: () => text, stop };
}

/** Stops the process and throws if it ends, or takes too long, before it has printed `words`. */
async function untilSaid(started: Started, words: string): Promise<void> {
  const hasSaid = (): boolean => started.text().includes(words);
  const cause = await until(words, SERVING_LIMIT_MS, () => hasSaid() || hasEnded(started.process) || undefined).then(
    () => undefined,
    (error: unknown) => error,
  );
  if (hasSaid()) return;
  await started.stop();
  throw new Error(`${started.process.spawnargs.join(' ')} does not serve:\n${started.text()}`, { cause });
}

function hasEnded(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

/** Returns the environment without the SEQSVR_ variables, which the commands would read as options. */
function ownEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SEQSVR_')));
}
