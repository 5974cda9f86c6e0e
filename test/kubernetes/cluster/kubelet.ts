import { keyOf } from './api.ts';
import { NODE_ADDRESS } from './network.ts';
import { type Machine, PodWorker } from './pod-worker.ts';
import { KUBELET_PORT } from './streaming.ts';
import { ZONE_LABEL } from './volumes.ts';

/** Six nodes and their zones. */
export const NODES: ReadonlyMap<string, string> = new Map(
  [1, 2, 3, 4, 5, 6].map((number) => [`node-${number}`, `zone-${'abc'[(number - 1) % 3]}`]),
);

/** A further node, on which the scheduler places nothing. */
export const CLIENT_NODE = 'clients';

/** Stands in for the kubelets of all nodes: it runs each pod that the scheduler has placed as local processes. */
export class Kubelet {
  readonly #machine: Machine;
  /** By the pod's uid. */
  readonly #workers = new Map<string, PodWorker>();

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  async start(): Promise<void> {
    const capacity = { cpu: '16', memory: '64Gi', pods: '110' };
    for (const [name, zone] of [...NODES, [CLIENT_NODE, 'zone-a']]) {
      await this.#machine.api.send('POST', '/api/v1/nodes', {
        metadata: { name, labels: { 'kubernetes.io/hostname': name, 'kubernetes.io/os': 'linux', [ZONE_LABEL]: zone } },
        spec: { unschedulable: name === CLIENT_NODE },
        status: {
          capacity,
          conditions: [{ type: 'Ready', status: 'True' }],
          addresses: [{ type: 'InternalIP', address: NODE_ADDRESS }],
          daemonEndpoints: { kubeletEndpoint: { Port: KUBELET_PORT } },
        },
      });
    }
    this.#machine.api.on('change', () => this.#sync());
  }

  workerOf(namespace: string, name: string): PodWorker | undefined {
    return this.#workers.get(this.#machine.api.pods.get(keyOf(namespace, name))?.metadata.uid ?? '');
  }

  #sync(): void {
    const { api, volumes } = this.#machine;
    const pods = new Map(
      [...api.pods.values()].filter(({ spec }) => spec.nodeName !== undefined).map((pod) => [pod.metadata.uid, pod]),
    );
    for (const [uid, pod] of pods)
      if (!this.#workers.has(uid)) this.#workers.set(uid, new PodWorker(this.#machine, pod));
    for (const [uid, worker] of this.#workers) {
      const metadata = pods.get(uid)?.metadata;
      if (metadata === undefined) this.#workers.delete(uid);
      if (metadata === undefined || metadata.deletionTimestamp !== undefined) {
        void worker.terminate((metadata?.deletionGracePeriodSeconds ?? 0) * 1000);
      } else if (worker.isWaiting || worker.isActive) {
        const active = [...this.#workers.values()].filter(({ isActive }) => isActive).map(({ pod }) => pod);
        if (volumes.mount(worker.pod, active) && worker.isWaiting) void worker.run();
      }
    }
  }
}
