import type { Socket } from 'node:net';
import { every, nextTurn, sleep } from '../../base/clock.ts';
import { FairQueue } from '../../base/scheduler.ts';
import { Shares } from '../../base/shares.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { Listener, type ListenerStats, type PortOptions } from '../../rpc/server/listener.ts';
import type { ServerSecurity } from '../../rpc/server/server.ts';
import type { Backend } from '../backend.ts';
import type { BudgetHost } from '../budget.ts';
import type { Gateway } from '../port.ts';
import { GatewayDrain } from '../drain.ts';
import { type CommandStats, type ConnectionHost, RedisConnection } from './connection.ts';
import { REDIS_LIMITS, type RedisLimits } from './limits.ts';
import { ParkedCalls } from './parked-calls.ts';

export interface RedisGatewayOptions
  extends PortOptions,
    BudgetHost,
    Pick<ConnectionHost, 'expireSetting' | 'onPassword' | 'whyNotStarted'> {
  /** TLS and access control, as on the other ports. `undefined` means plaintext and unrestricted access. */
  readonly security?: ServerSecurity | undefined;
  /** Called when a command fails with an unexpected error. */
  readonly onBug: (error: unknown) => void;
  /** Whether the commands that set an expiry succeed and do nothing. Default: they are refused. */
  readonly ignoresExpire?: boolean | undefined;
  /** For tests. Default: REDIS_LIMITS. */
  readonly limits?: Partial<RedisLimits>;
}

/** Serves every counter in Redis' protocol, RESP2 and RESP3. docs/redis.md describes the commands. */
export class RedisGateway implements Gateway {
  readonly #host: ConnectionHost & { backend: Backend | undefined };
  readonly #listener: Listener;
  readonly #connections = new Set<RedisConnection>();
  #lastId = 0;
  #stopChecks: (() => void) | undefined;

  private constructor(options: RedisGatewayOptions) {
    const { clock, security, onBug, onShareFull, onPassword, expireSetting, ignoresExpire = false } = options;
    const limits = { ...REDIS_LIMITS, ...options.limits };
    this.#host = {
      backend: undefined,
      authenticator: security?.authenticator,
      clock,
      limits,
      onBug,
      onShareFull,
      onPassword,
      expireSetting,
      ignoresExpire,
      whyNotStarted: options.whyNotStarted,
      queue: new FairQueue({ nowMs: () => clock.nowMs(), defer: nextTurn }, { msPerTurn: limits.msPerTurn }),
      parked: new ParkedCalls(clock, limits),
      drain: new GatewayDrain(clock, limits),
      stats: { commandCount: 0, channelCount: 0, failedCounts: new Map(), brokenCount: 0, lateCount: 0 },
      usage: {
        operations: new Shares(limits.inFlightMax),
        stalledOperations: new Shares(limits.inFlightMax),
        bytes: new Shares(limits.bytesMax),
      },
    };
    // A caller without a certificate may connect, so that it can send AUTH.
    this.#listener = new Listener(
      { ...options, limits, isShared: true, security: security && { ...security, isCertificateRequired: false } },
      { alpn: [], accept: (socket, onRequest) => this.#accept(socket, onRequest) },
    );
  }

  /** Starts listening, and rejects calls with LOADING until serve() is called. Throws like Listener.listen(). */
  static async start(options: RedisGatewayOptions): Promise<RedisGateway> {
    const gateway = new RedisGateway(options);
    await gateway.#listener.listen();
    gateway.#stopChecks = every(options.clock, gateway.#host.limits.lateCheckEveryMs, () => {
      for (const connection of gateway.#connections) connection.check();
      gateway.#host.parked.dropExpired();
    });
    return gateway;
  }

  get address(): string {
    return this.#listener.address;
  }

  get stats(): Readonly<ListenerStats & CommandStats> {
    return { ...this.#listener.stats, ...this.#host.stats };
  }

  get underWay(): UnderWay {
    const { usage, queue, stats } = this.#host;
    return {
      operations: usage.operations.total + usage.stalledOperations.total,
      heldBytes: usage.bytes.total,
      queuedConnections: queue.waitingCount,
      channels: stats.channelCount,
    };
  }

  serve(backend: Backend): void {
    this.#host.backend = backend;
  }

  drain(): void {
    this.#host.drain.begin();
  }

  async untilQuiet(): Promise<void> {
    await Promise.all([this.#host.drain.untilQuiet(), this.#releaseSubscribers()]);
  }

  /** Answers the commands that have arrived, within `drainMs`. Blocking reads return at once. */
  async stop(): Promise<void> {
    this.drain();
    await this.#listener.close();
    // The listener may resolve before the last sockets have reported their end.
    for (const connection of this.#connections) connection.destroy();
    this.#stopChecks?.();
  }

  /** Subscribers that left together would wait for each other at the next node, and be without news for seconds. */
  async #releaseSubscribers(): Promise<void> {
    const { backend, clock, limits, stats, drain } = this.#host;
    this.#host.isReleasing = true;
    if (backend !== undefined && stats.channelCount > 0) backend.watches.mayLinger = false;
    const startMs = clock.nowMs();
    const leftMs = Math.max(0, limits.releasedWithinMs - drain.elapsedMs);
    const msPerChannel = Math.min(limits.releaseMsPerChannel, leftMs / Math.max(1, stats.channelCount));
    let releasedCount = 0;
    for (const connection of Array.from(this.#connections)) {
      // No pause follows the last subscriber.
      if (!connection.isSubscribed) continue;
      const waitMs = startMs + Math.min(releasedCount * msPerChannel, leftMs) - clock.nowMs();
      if (waitMs >= 1) await sleep(clock, waitMs);
      releasedCount += connection.releaseSubscriber();
    }
  }

  #accept(socket: Socket, onRequest: () => void): RedisConnection {
    this.#lastId += 1;
    const connection = new RedisConnection(socket, this.#host, { id: this.#lastId, onRequest });
    this.#connections.add(connection);
    socket.on('close', () => {
      this.#connections.delete(connection);
      connection.destroy();
    });
    return connection;
  }
}
