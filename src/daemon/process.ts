import type { Clock } from '../base/clock.ts';
import { messageOf, SeqError } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import { type Incarnation, parseIncarnation } from '../model/ids.ts';
import type { LogThreshold } from '../telemetry/log-level.ts';
import { type RecentLog, stderrSink } from '../telemetry/log.ts';
import { diskAdvice, EXIT, exitCodeOf, headline, RefusedError, withUser } from './exit.ts';
import type { NodeLog } from './log-lines.ts';
import { hasTerminal } from './signals.ts';
import { STOP_LIMIT_MS } from './stop-limits.ts';

/** The variable that a supervisor sets in its children. */
export const SUPERVISED_ENV = 'SEQSVR_SUPERVISED';
/** The variable with the incarnation that the supervisor chose for an AllocSvr. */
export const INCARNATION_ENV = 'SEQSVR_INCARNATION';
/**
 * How long a supervised store delays a SIGTERM while waiting for its supervisor's stop message. A signal to the whole
 * process group (from a service manager or `timeout`) reaches all nodes at once, and the AllocSvrs need the stores to
 * release their sections.
 */
export const GROUP_GRACE_MS = 3_000;

/** The services that the process provides to a composition root. */
export interface ProcessContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: NodeLog;
  /** The adjustable log level of `log`. */
  readonly logThreshold: LogThreshold;
  /** The last lines of `log`. */
  readonly recentLog?: RecentLog;
  /** See localRoutesOf(). */
  readonly localRoutes?: ReadonlyMap<string, string>;
  /** The incarnation chosen by the supervisor. If absent, an AllocSvr picks its own. */
  readonly incarnation?: Incarnation | undefined;
  /** How long a graceful stop may take. Defaults to STOP_LIMIT_MS. */
  readonly stopLimitMs?: number;
  /** The process runs `serve`, which has no config file and no other nodes. */
  readonly isSingleNode?: boolean;
  /** Returns a message for callers while a quarantined or empty store keeps this process's AllocSvr from starting. */
  readonly whyNotStarted?: () => string | undefined;
  /** Exits immediately, for example after a storage error, a broken invariant or a superseded incarnation. */
  readonly fail: (error: unknown) => never;
}

/** A running node. */
export interface Running {
  /** `host:port` that clients or AllocSvrs dial. */
  readonly address: string;
  /** Present if the node can be stopped before it serves. Resolves with the address for clients once it does. */
  readonly ready?: Promise<string>;
  /** Drains and closes. Called at most once. */
  stop(): Promise<void>;
}

/** The IPC message with which a supervisor stops a child. */
export interface StopMessage {
  readonly type: 'stop';
}

/** The IPC message with which a child reports that it is serving. */
export interface ReadyMessage {
  readonly type: 'ready';
  readonly address: string;
}

interface ProcessOptions extends Pick<ProcessContext, 'isSingleNode'> {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: NodeLog;
  readonly logThreshold: LogThreshold;
  /** The real process, or a fake in tests. */
  readonly host: ProcessHost;
  readonly serve: (context: ProcessContext) => Promise<Running>;
  /** Other nodes need this node for their own graceful stop, as AllocSvrs need a store to release their sections. */
  readonly isNeededByOthers?: boolean;
  /** Resolves with a reason if the process must stop as after SIGTERM. It never counts as a second signal. */
  readonly stopRequest?: Promise<string> | undefined;
  /** A second signal within this time is ignored, as a copy that npm or `timeout` forwarded. Default 0. */
  readonly sameSignalMs?: number;
  /** How long a graceful stop may take. Defaults to STOP_LIMIT_MS. */
  readonly stopLimitMs?: number;
}

/** The parts of `process` that the life cycle uses. */
export interface ProcessHost {
  readonly isSupervised: boolean;
  /** The process was started from a terminal and stops when that terminal closes. */
  readonly hasTerminal: boolean;
  readonly incarnation?: Incarnation | undefined;
  /** False once the supervisor is gone. */
  isConnected(): boolean;
  on(event: 'SIGTERM' | 'SIGINT' | 'SIGHUP' | 'disconnect', handle: () => void): void;
  on(event: 'uncaughtException' | 'unhandledRejection', handle: (error: unknown) => void): void;
  /** Receives the supervisor's messages. */
  on(event: 'message', handle: (message: unknown) => void): void;
  send(message: ReadyMessage): void;
  /** Writes one human-readable line to stderr, synchronously. */
  printError(line: string): void;
  exit(code: number): never;
}

/**
 * Runs one node until the process exits, so the promise never resolves.
 * - SIGTERM or SIGINT stops the node within `stopLimitMs` and exits with 0. A second signal exits immediately.
 * - SIGHUP does the same if the process has a terminal. Otherwise it is ignored, as under nohup.
 * - An uncaught error exits immediately with 1.
 *
 * A supervised process stops on its supervisor's IPC message or the first SIGTERM, ignores SIGINT and SIGHUP, and exits
 * immediately if the supervisor dies.
 *
 * Rejects if the node fails before it serves. The command then reports the error and exits.
 */
export async function runProcess({
  clock,
  random,
  log,
  logThreshold,
  host,
  serve,
  isNeededByOthers = false,
  isSingleNode = false,
  stopRequest,
  sameSignalMs = 0,
  stopLimitMs = STOP_LIMIT_MS,
}: ProcessOptions): Promise<never> {
  let running: Running | undefined;
  let stoppingSinceMs: number | undefined;

  const fail = (error: unknown): never => {
    log.write('fatal', 'processFailed', { error });
    // The JSON line above is for programs. This line is for an operator reading the terminal or the end of the log.
    const advice = diskAdvice(error, isSingleNode);
    host.printError(advice === undefined ? headline(error) : `${headline(error)}; ${advice}`);
    // A refusal keeps its exit code even after startup; otherwise a service manager would restart the node forever.
    return host.exit(
      error instanceof RefusedError || (error instanceof SeqError && running === undefined)
        ? exitCodeOf(error)
        : EXIT.failed,
    );
  };
  const stop = (signal: string): void => {
    if (stoppingSinceMs !== undefined)
      return clock.nowMs() - stoppingSinceMs >= sameSignalMs ? host.exit(EXIT.interrupted) : undefined;
    stoppingSinceMs = clock.nowMs();
    log.write('info', 'processStopping', { signal });
    if (running === undefined) return host.exit(EXIT.ok);
    clock.after(stopLimitMs, () => fail(new Error(`stopping took longer than ${stopLimitMs}ms`)));
    running.stop().then(() => {
      log.write('info', 'processStopped', {});
      host.exit(EXIT.ok);
    }, fail);
  };

  host.on('uncaughtException', fail);
  host.on('unhandledRejection', fail);
  // A supervised process ignores repeated stop requests, which come from a signal to the whole process group.
  const stopOnce = (reason: string): void => (stoppingSinceMs === undefined ? stop(reason) : undefined);
  listenForStop({ host, clock, log, isNeededByOthers }, { stop, stopOnce });
  void stopRequest?.then(stopOnce);

  const { incarnation } = host;
  const started = await serve({ clock, random, log, logThreshold, fail, stopLimitMs, incarnation, isSingleNode });
  running = started;
  const address = started.ready === undefined ? started.address : await started.ready;
  log.write('info', 'processReady', { address, pid: process.pid });
  host.send({ type: 'ready', address });
  return new Promise(() => undefined);
}

export const systemProcess: ProcessHost = {
  isSupervised: process.env[SUPERVISED_ENV] === '1',
  hasTerminal: hasTerminal(),
  incarnation:
    process.env[SUPERVISED_ENV] === '1' && process.env[INCARNATION_ENV]
      ? parseIncarnation(process.env[INCARNATION_ENV])
      : undefined,
  isConnected: () => process.connected,
  on: (event: string, handle: (error: unknown) => void) => void process.on(event, handle),
  send: (message) => void process.send?.(message, undefined, undefined, onSent),
  printError: (line) => stderrSink().write(`${withUser(line)}\n`),
  exit: (code) => process.exit(code),
};

/** Translates signals and the supervisor's messages into stop requests, as described at runProcess(). */
function listenForStop(
  { host, clock, log, isNeededByOthers }: Required<Pick<ProcessOptions, 'host' | 'clock' | 'log' | 'isNeededByOthers'>>,
  { stop, stopOnce }: Readonly<Record<'stop' | 'stopOnce', (reason: string) => void>>,
): void {
  host.on('SIGTERM', () => {
    if (!host.isSupervised) return stop('SIGTERM');
    if (isNeededByOthers) clock.after(GROUP_GRACE_MS, () => stopOnce('SIGTERM'));
    else stopOnce('SIGTERM');
  });
  host.on('SIGINT', () => (host.isSupervised ? undefined : stop('SIGINT')));
  host.on('SIGHUP', () => {
    if (host.isSupervised) return;
    if (host.hasTerminal) stop('SIGHUP');
    else log.write('info', 'hangupIgnored', {});
  });
  if (host.isSupervised) {
    host.on('disconnect', () => host.exit(EXIT.failed));
    host.on('message', (message) => (isStopMessage(message) ? stopOnce('supervisor') : undefined));
    // The supervisor may have died before the 'disconnect' handler was installed.
    if (!host.isConnected()) host.exit(EXIT.failed);
  }
}

function isStopMessage(message: unknown): message is StopMessage {
  return typeof message === 'object' && message !== null && 'type' in message && message.type === 'stop';
}

/** A failed send means that the supervisor is gone. The 'disconnect' handler then exits the process. */
function onSent(error: Error | null): void {
  if (error !== null)
    process.stderr.write(`could not notify the supervisor that this node is ready: ${messageOf(error)}\n`);
}
