import { type sendUnaryData, type ServerUnaryCall, type ServerWritableStream, status } from '@grpc/grpc-js';
import { type Clock, every } from '../../base/clock.ts';
import {
  type HealthCheckRequest,
  type HealthCheckResponse,
  HealthCheckResponse_ServingStatus as Serving,
  HealthService,
} from '../gen/grpc/health/v1/health.ts';
import { detailsOf } from '../status.ts';
import type { Handlers, Service } from './service.ts';

type HealthWatcher = ServerWritableStream<HealthCheckRequest, HealthCheckResponse>;

/** Maximum Watch streams per server. Further watchers get one response and are then closed. */
const WATCHERS_MAX = 1_000;
/** The polling interval while there are watchers. Health only advises load balancers; calls check the lease. */
const POLL_EVERY_MS = 100;

/** Reports whether this process is serving. It is polled on demand, so that no timer wakes an idle process. */
export interface HealthSource {
  readonly clock: Clock;
  readonly isServing: () => boolean;
}

/** Implements grpc.health.v1 for load balancers and probes. */
export class GrpcHealth {
  readonly #statuses = new Map<string, Serving>();
  readonly #watchers = new Map<HealthWatcher, string>();
  readonly #source: HealthSource | undefined;
  #stopPolling: () => void = () => undefined;
  #isClosed = false;

  /**
   * `services` are full names such as 'seqsvr.v1.SeqService'. The empty name, which means the whole server, is added.
   * Without a `source`, only set() changes the status.
   */
  constructor(services: readonly string[], source?: HealthSource) {
    this.#source = source;
    for (const service of ['', ...services]) this.#statuses.set(service, Serving.NOT_SERVING);
  }

  /** Sets the status and notifies watchers of a change. After close(), the status stays NOT_SERVING. */
  set(isServing: boolean): void {
    const now = isServing && !this.#isClosed ? Serving.SERVING : Serving.NOT_SERVING;
    for (const [service, before] of this.#statuses) {
      if (before === now) continue;
      this.#statuses.set(service, now);
      for (const [watcher, watched] of this.#watchers) if (watched === service) watcher.write({ status: now });
    }
  }

  service(handlers: Handlers): Service {
    return {
      definition: HealthService,
      implementation: {
        check: (
          { request }: ServerUnaryCall<HealthCheckRequest, HealthCheckResponse>,
          answer: sendUnaryData<HealthCheckResponse>,
        ) => {
          this.#poll();
          const serving = this.#statuses.get(request.service);
          // The health protocol requires NOT_FOUND here, and SERVICE_UNKNOWN in Watch.
          if (serving === undefined)
            answer({ code: status.NOT_FOUND, details: detailsOf(`no service '${request.service}' here`) });
          else answer(null, { status: serving });
        },
        watch: handlers.serverStream<HealthCheckRequest, HealthCheckResponse>(({ service }, stream) =>
          this.#watch(service, stream),
        ),
      },
    };
  }

  #poll(): void {
    if (this.#source !== undefined) this.set(this.#source.isServing());
  }

  #watch(service: string, stream: HealthWatcher): void {
    this.#poll();
    stream.write({ status: this.#statuses.get(service) ?? Serving.SERVICE_UNKNOWN });
    if (this.#isClosed || this.#watchers.size >= WATCHERS_MAX) return void stream.end();
    if (this.#watchers.size === 0 && this.#source !== undefined)
      this.#stopPolling = every(this.#source.clock, POLL_EVERY_MS, () => this.#poll());
    this.#watchers.set(stream, service);
    const forget = (): void => {
      this.#watchers.delete(stream);
      if (this.#watchers.size === 0) this.#stopPolling();
    };
    stream.on('cancelled', forget).on('close', forget).on('error', forget);
  }

  /**
   * Reports NOT_SERVING from now on, so that a draining node attracts no new callers. Ends all watches, so that they do
   * not delay shutdown.
   */
  close(): void {
    this.#isClosed = true;
    this.#stopPolling();
    this.set(false);
    for (const watcher of this.#watchers.keys()) watcher.end();
    this.#watchers.clear();
  }
}
