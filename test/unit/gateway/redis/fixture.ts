import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import type { Backend, BackendOptions } from '../../../../src/gateway/backend.ts';
import { RedisGateway, type RedisGatewayOptions } from '../../../../src/gateway/redis/server.ts';
import { fakeBackend, type FakeOwners } from '../../../harness/fixtures/backend.ts';
import { RespClient } from '../../../harness/interfaces/resp.ts';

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

  async function start(backend: Backend | undefined, options: Partial<RedisGatewayOptions> = {}) {
    const gateway = await RedisGateway.start({
      address: '127.0.0.1:0',
      clock: systemClock,
      onBug: (error) => bugs.push(error),
      ...options,
    });
    gateways.push(gateway);
    if (backend !== undefined) gateway.serve(backend);
    return { gateway, connect: () => connect(gateway) };
  }

  return { start };
}

/** A request that a gateway has forwarded, and that waits for the test. */
export interface Forwarded {
  /** Such as `next a 3`. */
  readonly what: string;
  readonly timeoutMs: number | undefined;
  /** Applies the request to its counter now, and answers it. */
  finish(): void;
  fail(error: unknown): void;
  /** Reports that the request waits for an unavailable owner. */
  readonly onWait: (() => unknown) | undefined;
}

/** A backend whose requests take effect in the order that the test chooses, as retries through a takeover do. */
export function manualBackend(options: Partial<BackendOptions> = {}): {
  readonly backend: Backend;
  readonly requests: Forwarded[];
} {
  const requests: Forwarded[] = [];
  const values = new Map<unknown, bigint>();
  const perform: FakeOwners['perform'] = (operation, { timeoutMs, onWait }) =>
    new Promise((resolve, fail) => {
      const { type, counter } = operation;
      const amount = 'to' in operation ? operation.to : BigInt('count' in operation ? operation.count : 0);
      const finish = (): void => {
        const before = values.get(counter) ?? 0n;
        const after = type === 'next' ? before + amount : amount > before ? amount : before;
        values.set(counter, after);
        resolve({ last: after, seq: after });
      };
      requests.push({ what: `${type} ${counter} ${amount}`, timeoutMs, finish, fail, onWait });
    });
  return { backend: fakeBackend({ perform }, options), requests };
}
