import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { get as httpGet } from 'node:http';
import { get as httpsGet } from 'node:https';
import { constants } from 'node:os';
import { pause } from '../../harness/until.ts';
import type { Container, Handler, Probe } from './objects.ts';
import type { Sandbox } from './sandbox.ts';

/** The kubelet's minimumGracePeriodInSeconds. */
const STOP_MIN_MS = 2_000;

export interface RunOptions {
  readonly spec: Container;
  readonly sandbox: Sandbox;
  readonly address: string;
  readonly logFile: string;
  /** The time that the container gets to stop after a failed probe that names none. */
  readonly graceMs: number;
  readonly onChange: () => void;
}

/** One life of a container: its process, its probes and its stop. */
export class ContainerRun {
  readonly startedAt = new Date().toISOString();
  readonly exited: Promise<number>;
  /** Undefined while it runs. */
  exitCode: number | undefined;
  /** Whether it has passed its startup probe. */
  hasStarted = false;
  isReady = false;
  readonly #options: RunOptions;
  readonly #main: ChildProcess;
  readonly #others = new Set<ChildProcess>();
  #isStopping = false;

  constructor(options: RunOptions) {
    this.#options = options;
    this.#main = this.#spawnLogged(options.sandbox.command);
    this.exited = exitCodeOf(this.#main).then((code) => {
      [this.exitCode, this.hasStarted, this.isReady] = [code, false, false];
      for (const other of this.#others) other.kill('SIGKILL');
      options.onChange();
      return code;
    });
    void this.#probe();
  }

  /** Starts a further process with pipes, as `kubectl exec` does. It is killed when the container ends. */
  exec(command: readonly string[]): ChildProcess {
    return this.#adopt(this.#options.sandbox.spawn(command, 'pipe'));
  }

  /**
   * Follows the kubelet's killContainer: the preStop hook gets at most `graceMs`, and SIGTERM gets the rest. A later
   * call only waits, because SyncTerminatingPod ignores a shortened grace period and stops the liveness probe.
   */
  async stop(graceMs: number): Promise<void> {
    if (this.#isStopping || this.exitCode !== undefined) return void (await this.exited);
    this.#isStopping = true;
    const endMs = performance.now() + graceMs;
    const hook = this.#options.spec.lifecycle?.preStop;
    if (hook !== undefined && graceMs > 0) await Promise.race([this.#handle(hook, graceMs), this.exited]);
    this.#main.kill('SIGTERM');
    const timer = setTimeout(() => this.kill(), Math.max(STOP_MIN_MS, endMs - performance.now()));
    await this.exited;
    clearTimeout(timer);
  }

  /** Ends the container at once, as `crictl stop --timeout 0` does. */
  kill(): void {
    this.#main.kill('SIGKILL');
  }

  async #probe(): Promise<void> {
    const { spec, onChange } = this.#options;
    const setReady = (isReady: boolean): void => {
      if (isReady === this.isReady) return;
      this.isReady = isReady;
      onChange();
    };
    if (spec.startupProbe !== undefined) {
      const { value: hasStarted } = await this.#verdictsOf(spec.startupProbe).next();
      if (hasStarted !== true) return this.#stopAfter(spec.startupProbe);
    }
    this.hasStarted = true;
    onChange();
    if (spec.livenessProbe !== undefined) void this.#stopWhenDead(spec.livenessProbe);
    if (spec.readinessProbe === undefined) return setReady(true);
    for await (const isReady of this.#verdictsOf(spec.readinessProbe)) setReady(isReady);
  }

  async #stopWhenDead(probe: Probe): Promise<void> {
    for await (const isAlive of this.#verdictsOf(probe)) if (!isAlive) await this.#stopAfter(probe);
  }

  #stopAfter({ terminationGracePeriodSeconds: seconds }: Probe): Promise<void> {
    return this.stop(seconds === undefined ? this.#options.graceMs : seconds * 1000);
  }

  /** Yields true for each success, and false for each failure from the threshold on, until the container ends. */
  async *#verdictsOf(probe: Probe): AsyncGenerator<boolean, undefined> {
    await pause((probe.initialDelaySeconds ?? 0) * 1000);
    for (let failures = 0; this.exitCode === undefined; await pause(probe.periodSeconds * 1000)) {
      failures = (await this.#handle(probe, probe.timeoutSeconds * 1000)) ? 0 : failures + 1;
      if (this.exitCode === undefined && (failures === 0 || failures >= probe.failureThreshold)) yield failures === 0;
    }
  }

  async #handle(handler: Handler, timeoutMs: number): Promise<boolean> {
    if (handler.sleep !== undefined) return pause(handler.sleep.seconds * 1000).then(() => true);
    if (handler.exec !== undefined) {
      const child = this.#adopt(this.#spawnLogged(handler.exec.command));
      const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs);
      return (await exitCodeOf(child).finally(() => clearTimeout(timer))) === 0;
    }
    if (handler.httpGet === undefined) throw new Error(`the kubelet stand-in cannot run ${JSON.stringify(handler)}`);
    const { path, port, scheme } = handler.httpGet;
    const number = this.#options.spec.ports?.find(({ name }) => name === port)?.containerPort ?? port;
    // A kubelet presents no certificate, and does not verify the pod's.
    const options = { host: this.#options.address, port: number, path, agent: false, rejectUnauthorized: false };
    return new Promise((resolve) => {
      const request = (scheme === 'HTTPS' ? httpsGet : httpGet)({ ...options, signal: AbortSignal.timeout(timeoutMs) });
      request
        .on('response', (response) => resolve(response.resume().statusCode! < 400))
        .on('error', () => resolve(false));
    });
  }

  #spawnLogged(command: readonly string[]): ChildProcess {
    const log = openSync(this.#options.logFile, 'a');
    const child = this.#options.sandbox.spawn(command, ['ignore', log, log]);
    closeSync(log);
    return child;
  }

  #adopt(child: ChildProcess): ChildProcess {
    this.#others.add(child);
    return child.once('exit', () => this.#others.delete(child));
  }
}

/** Waits for a process and its output. A signal counts as 128 plus its number, as in a shell. */
export async function exitCodeOf(child: ChildProcess): Promise<number> {
  await once(child, 'close');
  return child.exitCode ?? 128 + constants.signals[child.signalCode!];
}
