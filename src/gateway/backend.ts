import { unreachable } from '../base/assert.js';
import type { Instant } from '../base/clock.js';
import { SeqError } from '../base/errors.js';
import type { AdvanceOptions, CallOptions, Counter, SeqClient } from '../client/client.js';
import type { Target } from '../client/routing/table.js';
import type { Cost, ManyType, Operation, OperationOf, OperationType, Results } from '../model/operation.js';
import type { RoutingTable } from '../model/routing.js';

/** How the gateways of a process reach counters, whatever their protocol. */
export interface Backend {
  /** Reaches every counter of every set, and retries through takeovers. */
  readonly client: SeqClient;
  /** Absent unless this process is an AllocSvr. */
  readonly local?: Local | undefined;
  /** Returns the newest routing table of the process, or `undefined` if it has none yet. */
  readonly table: () => RoutingTable | undefined;
  /** Charges a call to a quota. Throws RESOURCE_EXHAUSTED if the quota is used up. */
  readonly charge: (quotaKey: string, cost: Cost) => void;
}

/** The AllocSvr in the gateway's own process. */
export interface Local {
  /**
   * Serves an operation at once. Returns `undefined` and changes nothing if the operation must be forwarded. Operations
   * that arrived together may share `now`, which must be read AFTER their arrival.
   */
  tryServe<Type extends OperationType>(operation: OperationOf<Type, Target>, now?: Instant): Results[Type] | undefined;
  /**
   * Does tryServe() for a `next` of the valid key in [from, to), usually without allocating. Returns the last number.
   */
  takeKey(
    key: { readonly bytes: Buffer; readonly from: number; readonly to: number },
    count: number,
    now: Instant,
  ): number | bigint | undefined;
}

/** A port that serves every counter in one protocol. It listens from its start, and rejects calls until serve(). */
export interface Gateway {
  /** The bound `host:port`. */
  readonly address: string;
  serve(backend: Backend): void;
  /** Reports that the gateway is not ready, and keeps serving. */
  drain(): void;
  /** Waits for load balancers to notice the drain. */
  untilQuiet(): Promise<void>;
  /** Resolves when the calls in flight have ended and the port is free. */
  stop(): Promise<void>;
}

/** What a gateway's caller learns from an operation. */
export type Answer<Type extends OperationType> = {
  next: { readonly first: bigint; readonly last: bigint };
  current: { readonly seq: bigint; readonly exact: boolean };
  advance: { readonly seq: bigint };
  reserve: Pick<Results['reserve'], 'seq' | 'lastsMs'>;
  settle: Pick<Results['settle'], 'outcome'>;
  stable: Awaited<ReturnType<Counter['stability']>>;
}[Type];

/**
 * Serves a checked operation in this process if it owns the counter, and forwards it otherwise. Never throws. Only an
 * advance may have `requestedBy`.
 */
export function serve<Type extends OperationType>(
  backend: Backend,
  operation: OperationOf<Type, Target>,
  options: AdvanceOptions,
): Answer<Type> | Promise<Answer<Type>> {
  return serveLocally(backend, operation, options.strict === true) ?? forward(backend.client, operation, options);
}

/** The first step of serve(). Returns `undefined` if the operation must be forwarded. */
export function serveLocally<Type extends OperationType>(
  { local }: Backend,
  operation: OperationOf<Type, Target>,
  isStrict: boolean,
): Answer<Type> | undefined {
  return isStrict ? undefined : (local?.tryServe(operation) as Answer<Type> | undefined);
}

/**
 * Serves checked operations of one type, and returns an answer or an error for each. Those of `stable` wait together,
 * for `waitMs`, until one has news. Rejects only if that wait is aborted or refused.
 */
export function serveMany<Type extends ManyType>(
  backend: Backend,
  operations: readonly OperationOf<Type, Target>[],
  { waitMs, ...options }: CallOptions & { readonly waitMs: number },
): Promise<(Answer<Type> | SeqError)[]> {
  const { client } = backend;
  const queries = (operations as readonly Operation<Target>[])
    .filter((operation) => operation.type === 'stable')
    .map(({ counter, after, token }) => ({ counter: counterOf(client, counter), after, token }));
  if (queries.length > 0)
    return client.stabilityMany(queries, { ...options, waitMs }) as Promise<(Answer<Type> | SeqError)[]>;
  const asItem = (error: unknown) => (error instanceof SeqError ? error : Promise.reject(error));
  return Promise.all(operations.map((operation) => Promise.resolve(serve(backend, operation, options)).catch(asItem)));
}

/** Calls the counter's owner. Concurrent calls take effect in any order. Rejects like the methods of a Counter. */
export function forward<Type extends OperationType>(
  client: SeqClient,
  operation: OperationOf<Type, Target>,
  options: AdvanceOptions,
): Promise<Answer<Type>>;
export async function forward(
  client: SeqClient,
  operation: Operation<Target>,
  options: AdvanceOptions,
): Promise<Answer<OperationType>> {
  const counter = counterOf(client, operation.counter);
  switch (operation.type) {
    case 'next':
      return counter.nextRange(
        operation.count,
        operation.floor === 0n ? options : { ...options, floor: operation.floor },
      );
    case 'current':
      return counter.current({ ...options, floor: operation.floor });
    case 'advance':
      return { seq: await counter.advance(operation.to, options) };
    case 'reserve':
      return counter.reserve({ ...options, id: operation.id, floor: operation.floor });
    case 'settle': {
      // A caller that has left must not keep the readers of its record waiting.
      const { signal: _, ...others } = options;
      return {
        outcome: await counter.settle(operation.id, { ...others, seq: operation.seq, cancel: operation.cancel }),
      };
    }
    case 'stable':
      return counter.stability({
        ...options,
        after: operation.after,
        waitMs: operation.waitMs,
        token: operation.token,
      });
    default:
      return unreachable(operation);
  }
}

export function counterOf(client: SeqClient, target: Target): Counter {
  return typeof target === 'string' ? client.key(target) : client.uid(target);
}
