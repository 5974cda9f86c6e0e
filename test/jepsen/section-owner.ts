import { systemClock } from '../../src/base/clock.ts';
import { refusalOf } from '../../src/base/errors.ts';
import { systemRandom } from '../../src/base/random.ts';
import type { AllocId, Incarnation } from '../../src/model/ids.ts';
import { type Caller, StoreClient } from '../../src/store/client/client.ts';
import { freePort } from '../harness/ports.ts';

const REGISTER = { timeoutMs: 30_000 };
const RENEWAL = { timeoutMs: 1_000, moveOnAfterMs: 200 };

/** Stands in for an AllocSvr towards the arbiter, which grants it sections while it renews its lease. */
export class SectionOwner {
  readonly caller: Caller;
  readonly #client: StoreClient;

  constructor(allocId: string, endpoints: readonly string[]) {
    this.caller = { allocId: allocId as AllocId, incarnation: systemRandom.id128() as Incarnation };
    this.#client = new StoreClient({ endpoints, clock: systemClock, random: systemRandom });
  }

  async register(): Promise<void> {
    const address = `127.0.0.1:${await freePort()}`;
    await this.#client.register({ ...this.caller, address, zone: '', clusterId: '' }, REGISTER);
  }

  /** Makes one attempt. It may fail during a fault, and the arbiter may then give the sections away. */
  async renew(): Promise<void> {
    await this.#client.renewOnce({ ...this.caller, routingVersion: undefined }, RENEWAL).catch(refusalOf);
  }

  close(): void {
    this.#client.close();
  }
}
