import { type sendUnaryData, type ServerUnaryCall, type ServerWritableStream, status } from '@grpc/grpc-js';
import { type Clock, every } from '../../base/clock.js';
import {
  type HealthCheckRequest,
  type HealthCheckResponse,
  HealthCheckResponse_ServingStatus as Serving,
  HealthService,
} from '../gen/grpc/health/v1/health.js';
import { detailsOf } from '../status.js';
import type { Handlers } from './server.js';
import type { Service } from './service.js';

type Watcher = ServerWritableStream<HealthCheckRequest, HealthCheckResponse>;

/** How many Watch streams one server keeps; more are answered once and ended. */
const WATCHERS_MAX = 1_000;
/** How often a source is asked while somebody watches, in ms. It is advice for load balancers; calls ask the lease itself. */
const LOOK_EVERY_MS = 100;

/** Who knows whether this process serves; asked when somebody wants to know, for a timer would wake a process that nobody calls. */
export interface HealthSource {
  readonly clock: Clock;
  readonly isServing: () => boolean;
}

/** grpc.health.v1: what this process can serve now, for load balancers and probes. */
export class Health {
  readonly #statuses = new Map<string, Serving>();
  readonly #watchers = new Map<Watcher, string>();
  readonly #source: HealthSource | undefined;
  #stopLooking: () => void = () => undefined;
  #isClosed = false;

  /** `services`: full names, such as 'seqsvr.v1.SeqService'. The empty name, the server as a whole, is added. Without a source it is what set() says. */
  constructor(services: readonly string[], source?: HealthSource) {
    this.#source = source;
    for (const service of ['', ...services]) this.#statuses.set(service, Serving.NOT_SERVING);
  }

  /** Tells every watcher when it changes. Once closed it serves no more, whatever is said. */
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
        check: ({ request }: ServerUnaryCall<HealthCheckRequest, HealthCheckResponse>, answer: sendUnaryData<HealthCheckResponse>) => {
          this.#look();
          const serving = this.#statuses.get(request.service);
          // The protocol's own word for a service that is not here; Watch says SERVICE_UNKNOWN instead.
          if (serving === undefined) answer({ code: status.NOT_FOUND, details: detailsOf(`no service '${request.service}' here`) });
          else answer(null, { status: serving });
        },
        watch: handlers.serverStream<HealthCheckRequest, HealthCheckResponse>(({ service }, stream) => this.#watch(service, stream)),
      },
    };
  }

  #look(): void {
    if (this.#source !== undefined) this.set(this.#source.isServing());
  }

  #watch(service: string, stream: Watcher): void {
    this.#look();
    stream.write({ status: this.#statuses.get(service) ?? Serving.SERVICE_UNKNOWN });
    if (this.#isClosed || this.#watchers.size >= WATCHERS_MAX) return void stream.end();
    if (this.#watchers.size === 0 && this.#source !== undefined) this.#stopLooking = every(this.#source.clock, LOOK_EVERY_MS, () => this.#look());
    this.#watchers.set(stream, service);
    const forget = (): void => {
      this.#watchers.delete(stream);
      if (this.#watchers.size === 0) this.#stopLooking();
    };
    stream.on('cancelled', forget).on('close', forget).on('error', forget);
  }

  /** Serves no more, whatever its source says: a node that is leaving serves on, but gets no new callers. Ends every watch, so that a closing server need not wait for its watchers. */
  close(): void {
    this.#isClosed = true;
    this.#stopLooking();
    this.set(false);
    for (const watcher of this.#watchers.keys()) watcher.end();
    this.#watchers.clear();
  }
}
