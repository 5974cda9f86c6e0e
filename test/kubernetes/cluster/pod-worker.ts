import { join } from 'node:path';
import { pause } from '../../harness/until.ts';
import { ContainerRun } from './container.ts';
import type { Link, PodNetwork } from './network.ts';
import type { Container, Pod } from './objects.ts';
import { type Host, Sandbox } from './sandbox.ts';

/** The waits before the restarts of a container, as a kubelet has them. The last one repeats. */
const BACKOFF_MS = [0, 10_000, 20_000, 40_000, 80_000, 160_000, 300_000];
/** The pod is gone, or a new pod has its name. */
const GONE = [404, 409, 422];

export interface Machine extends Host {
  readonly network: PodNetwork;
  readonly logs: string;
}

/** Runs one pod from its spec, restarts its containers, and reports its status. */
export class PodWorker {
  readonly pod: Pod;
  /** The latest run of each container. */
  readonly runs = new Map<string, ContainerRun>();
  readonly #machine: Machine;
  readonly #path: string;
  readonly #restartCounts = new Map<string, number>();
  #link: Link | undefined;
  #phase = 'Pending';
  #isStopping = false;
  #reported = Promise.resolve();
  #readiness = { status: '', lastTransitionTime: '' };

  constructor(machine: Machine, pod: Pod) {
    this.#machine = machine;
    this.pod = pod;
    this.#path = `/api/v1/namespaces/${pod.metadata.namespace}/pods/${pod.metadata.name}`;
  }

  /** Whether the pod still waits for its volumes. */
  get isWaiting(): boolean {
    return this.#link === undefined && !this.#isStopping;
  }

  /** Whether the pod holds its volumes. */
  get isActive(): boolean {
    return this.#link !== undefined && !this.#hasEnded;
  }

  get #hasEnded(): boolean {
    return this.#phase === 'Succeeded' || this.#phase === 'Failed';
  }

  logFileOf(container: string): string {
    return join(this.#machine.logs, `${this.pod.metadata.name}.${container}.${this.#link?.name}.log`);
  }

  async run(): Promise<void> {
    const link = this.#machine.network.attach(this.pod);
    this.#link = link;
    const { initContainers = [], containers, restartPolicy } = this.pod.spec;
    for (const container of initContainers) {
      const hasSucceeded = await this.#keepRunning(container, link, restartPolicy === 'Never' ? 'Never' : 'OnFailure');
      if (!hasSucceeded) return this.#enter('Failed');
    }
    this.#phase = 'Running';
    const results = await Promise.all(containers.map((container) => this.#keepRunning(container, link, restartPolicy)));
    this.#enter(results.includes(false) ? 'Failed' : 'Succeeded');
  }

  /** Stops the containers, and then removes the pod from the API server. A later call changes nothing. */
  async terminate(graceMs: number): Promise<void> {
    const isFirst = !this.#isStopping;
    this.#isStopping = true;
    await Promise.all([...this.runs.values()].map((run) => run.stop(graceMs)));
    if (!isFirst) return;
    if (this.#link !== undefined) this.#machine.network.detach(this.#link);
    if (!this.#hasEnded)
      this.#enter(
        this.pod.spec.containers.every(({ name }) => this.runs.get(name)?.exitCode === 0) ? 'Succeeded' : 'Failed',
      );
    await this.#reported;
    await this.#machine.api.send(
      'DELETE',
      this.#path,
      { gracePeriodSeconds: 0, preconditions: { uid: this.pod.metadata.uid } },
      GONE,
    );
  }

  /** Returns whether the container's last run succeeded. */
  async #keepRunning(spec: Container, link: Link, policy: Pod['spec']['restartPolicy']): Promise<boolean> {
    for (let restartCount = 0; !this.#isStopping; restartCount++) {
      const run = new ContainerRun({
        spec,
        sandbox: new Sandbox(this.#machine, this.pod, spec, link),
        address: link.address,
        logFile: this.logFileOf(spec.name),
        graceMs: this.pod.spec.terminationGracePeriodSeconds * 1000,
        onChange: () => this.#report(),
      });
      this.runs.set(spec.name, run);
      this.#restartCounts.set(spec.name, restartCount);
      this.#report();
      const hasSucceeded = (await run.exited) === 0;
      if (policy === 'Never' || (policy === 'OnFailure' && hasSucceeded)) return hasSucceeded;
      await pause(BACKOFF_MS[Math.min(restartCount, BACKOFF_MS.length - 1)]!);
    }
    return false;
  }

  #enter(phase: string): void {
    if (this.#hasEnded) return;
    this.#phase = phase;
    this.#report();
  }

  #report(): void {
    const { metadata, spec } = this.pod;
    this.#reported = this.#reported.then(() => {
      const ready = spec.containers.every(({ name }) => this.runs.get(name)?.isReady) ? 'True' : 'False';
      if (ready !== this.#readiness.status)
        this.#readiness = { status: ready, lastTransitionTime: new Date().toISOString() };
      const status = {
        phase: this.#phase,
        ...(this.#link === undefined ? {} : { podIP: this.#link.address, podIPs: [{ ip: this.#link.address }] }),
        conditions: ['Ready', 'ContainersReady'].map((type) => ({ type, ...this.#readiness })),
        initContainerStatuses: spec.initContainers?.map((container) => this.#statusOf(container)),
        containerStatuses: spec.containers.map((container) => this.#statusOf(container)),
      };
      return this.#machine.api.send('PATCH', `${this.#path}/status`, { metadata: { uid: metadata.uid }, status }, GONE);
    });
  }

  #statusOf({ name, image }: Container): object {
    const run = this.runs.get(name);
    const common = {
      name,
      image,
      imageID: image,
      ready: run?.isReady ?? false,
      restartCount: this.#restartCounts.get(name) ?? 0,
    };
    if (run === undefined) return { ...common, state: { waiting: { reason: 'PodInitializing' } } };
    const { startedAt, exitCode } = run;
    return {
      ...common,
      started: run.hasStarted,
      state: exitCode === undefined ? { running: { startedAt } } : { terminated: { startedAt, exitCode } },
    };
  }
}
