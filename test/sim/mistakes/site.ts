import { sleep } from '../../../src/base/clock.ts';
import { SeqClient } from '../../../src/client/client.ts';
import type { Transport } from '../../../src/rpc/transport.ts';
import type { AllocWitness } from '../alloc-host.ts';
import { SimNet } from '../net.ts';
import type { SimOptions } from '../options.ts';
import type { ViolationKind } from '../oracles.ts';
import { MachineClock, SimProcess } from '../process.ts';
import type { Witness } from '../store-host.ts';
import { type Listeners, simWire } from '../wire.ts';
import { World } from '../world.ts';

const CALL_TIMEOUT_MS = 5_000;
const POLL_EVERY_MS = 50;
/** Dates of machines differ by up to this much, so another cluster's generation may be above or below ours. */
const DATE_ERROR_MAX_MS = 300_000;

interface SiteListener {
  readonly report: (kind: ViolationKind, why: string) => void;
  readonly reached: (situation: string) => void;
  /** Receives the events of the servers and the steps of the operator. */
  readonly log: (name: string, event: object) => void;
}

/** The environment that all clusters of a run share: the time, the network and the operator's machine. */
export class Site implements Witness, AllocWitness {
  readonly options: SimOptions;
  readonly world: World;
  readonly net: SimNet;
  readonly listeners: Listeners = new Map();
  readonly desk: SimProcess;
  readonly report: SiteListener['report'];
  readonly reached: SiteListener['reached'];
  readonly log: SiteListener['log'];

  constructor(options: SimOptions, { report, reached, log }: SiteListener) {
    this.options = options;
    this.report = report;
    this.reached = reached;
    this.log = log;
    this.world = new World(options.seed);
    this.net = new SimNet(this.world);
    this.net.rates = options.net;
    this.desk = this.newProcess('desk');
  }

  newMachine(): MachineClock {
    const random = this.world.fork();
    const { skewPpm } = this.options;
    const rate = 1 + (random.below(2 * skewPpm + 1) - skewPpm) / 1e6;
    return new MachineClock(this.world, { rate, wallOffMs: random.below(2 * DATE_ERROR_MAX_MS) - DATE_ERROR_MAX_MS });
  }

  newProcess(name: string): SimProcess {
    return new SimProcess({
      name,
      host: name,
      world: this.world,
      machine: new MachineClock(this.world, { rate: 1, wallOffMs: 0 }),
    });
  }

  wireOf(process: SimProcess): Transport {
    return simWire(process, this.net, this.listeners, { isUpgraded: false });
  }

  newClient(
    process: SimProcess,
    config: { readonly endpoints: readonly string[]; readonly cluster?: string },
  ): SeqClient {
    const { clock, random } = process;
    return SeqClient.lazy({
      ...config,
      clock,
      random,
      wire: this.wireOf(process),
      timeoutMs: CALL_TIMEOUT_MS,
      onWarning: () => undefined,
    });
  }

  sleep(delayMs: number): Promise<void> {
    return sleep(this.desk.clock, delayMs);
  }

  /** Resolves with whether the condition came true within the limit. */
  async until(limitMs: number, condition: () => boolean): Promise<boolean> {
    const endMs = this.world.nowMs + limitMs;
    while (!condition() && this.world.nowMs < endMs) await this.sleep(POLL_EVERY_MS);
    return condition();
  }

  onStoreEvent({ name }: { readonly name: string }, event: object): void {
    this.log(name, event);
  }

  onAllocEvent({ name }: { readonly name: string }, event: object): void {
    this.log(name, event);
  }

  onEnded(name: string, error: unknown): void {
    this.log(name, { type: 'ended', error: String(error) });
  }

  onBug(name: string, error: unknown): void {
    this.report('bug', `${name}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`);
  }
}
