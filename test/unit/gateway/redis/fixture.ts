import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.js';
import type { Backend } from '../../../../src/gateway/backend.js';
import { RedisGateway, type RedisGatewayOptions } from '../../../../src/gateway/redis/server.js';
import { RespClient } from '../../../harness/interfaces/resp.js';

/** Starts gateways and clients for the tests of a suite, and stops them after each test. */
export function redisFixture() {
  const gateways: RedisGateway[] = [];
  const clients: RespClient[] = [];
  const bugs: unknown[] = [];

  afterEach(async () => {
    for (const client of clients.splice(0)) client.socket.resetAndDestroy();
    await Promise.all(gateways.splice(0).map((gateway) => gateway.stop()));
    expect(bugs.splice(0)).to.deep.equal([]);
  });

  const connect = ({ address }: RedisGateway): RespClient => clients[clients.push(new RespClient(address)) - 1]!;

  async function start(backend: Partial<Backend> | undefined, options: Partial<RedisGatewayOptions> = {}) {
    const gateway = await RedisGateway.start({
      address: '127.0.0.1:0',
      clock: systemClock,
      onBug: (error) => bugs.push(error),
      ...options,
    });
    gateways.push(gateway);
    if (backend !== undefined)
      gateway.serve({ table: () => undefined, charge: () => undefined, ...backend } as Backend);
    return { gateway, connect: () => connect(gateway) };
  }

  return { start };
}

/**
 * Lets the event loop turn until the condition holds. It gives up in the end, so that a failed test does not keep its
 * process.
 */

/** A request that a gateway has forwarded, and that waits for the test. */
export interface Forwarded {
  /** Such as `next a 3`. */
  readonly what: string;
  readonly timeoutMs: number | undefined;
  /** Applies the request to its counter now, and answers it. */
  finish(): void;
  fail(error: unknown): void;
}

/** A backend whose requests take effect in the order that the test chooses, as retries through a takeover do. */
export function manualBackend(): { readonly backend: Partial<Backend>; readonly requests: Forwarded[] } {
  const requests: Forwarded[] = [];
  const values = new Map<string, bigint>();
  const key = (name: string) => {
    const forward = (what: string, { timeoutMs }: { timeoutMs?: number }, change: (value: bigint) => bigint) =>
      new Promise<bigint>((resolve, fail) => {
        const finish = (): void => resolve(values.set(name, change(values.get(name) ?? 0n)).get(name)!);
        requests.push({ what, timeoutMs, finish, fail });
      });
    const take = (count: number, options: object) =>
      forward(`next ${name} ${count}`, options, (value) => value + BigInt(count));
    return {
      next: (options: object) => take(1, options),
      nextRange: async (count: number, options: object) => ({ last: await take(count, options) }),
      advance: (to: bigint, options: object) =>
        forward(`advance ${name} ${to}`, options, (value) => (to > value ? to : value)),
    };
  };
  return { backend: { client: { key } as unknown as Backend['client'] }, requests };
}
