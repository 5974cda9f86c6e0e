import type { SeqClient } from '../../src/client/client.ts';
import type { SimCluster } from './cluster.ts';
import { type MachineClock, SimProcess } from './process.ts';

/** One run of an application. */
export interface App {
  readonly cluster: SimCluster;
  readonly process: SimProcess;
  readonly client: SeqClient;
}

/** A machine with a writer or a reader on it. It has its own clocks, and each restart gets a new client. */
export class AppHost {
  readonly name: string;
  readonly machine: MachineClock;
  /** The current or last run. */
  app: App | undefined;
  readonly #cluster: SimCluster;
  readonly #main: (app: App) => Promise<unknown>;

  constructor(name: string, cluster: SimCluster, main: (app: App) => Promise<unknown>) {
    this.name = name;
    this.machine = cluster.newMachine();
    this.#cluster = cluster;
    this.#main = main;
  }

  get process(): SimProcess | undefined {
    return this.app?.process;
  }

  get isUp(): boolean {
    return this.process?.isAlive === true;
  }

  start(): void {
    const { name, machine } = this;
    const cluster = this.#cluster;
    const process = new SimProcess({ name, host: name, world: cluster.world, machine });
    this.app = { cluster, process, client: cluster.newClient(process) };
    this.#main(this.app).catch((error: unknown) => cluster.onBug(name, error));
  }

  kill(): void {
    this.process?.kill();
  }
}
