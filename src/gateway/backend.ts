import { unreachable } from '../base/assert.js';
import type { Instant } from '../base/clock.js';
import { optional } from '../base/errors.js';
import type { CallOptions, Counter, SeqClient } from '../client/client.js';
import type { Target } from '../client/routing/table.js';
import type { Cost, Operation, OperationOf, OperationType, Results } from '../model/operation.js';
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
  /** Does tryServe() for a `next` of the valid key in [from, to), usually without allocating. Returns the last number. */
  takeKey(key: { readonly bytes: Buffer; readonly from: number; readonly to: number }, count: number, now: Instant): number | bigint | undefined;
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

/** Serves a checked operation in this process if it owns the counter, and forwards it otherwise. Never throws. */
export function serve<Type extends OperationType>(
  { local, client }: Backend,
  operation: OperationOf<Type, Target>,
  options: CallOptions,
): Answer<Type> | Promise<Answer<Type>> {
  const result = options.strict === true ? undefined : local?.tryServe(operation);
  return (result as Answer<Type> | undefined) ?? forward(client, operation, options);
}

/** Calls the counter's owner. Concurrent calls take effect in any order. Rejects like the methods of a Counter. */
export function forward<Type extends OperationType>(
  client: SeqClient,
  operation: OperationOf<Type, Target>,
  options: CallOptions,
): Promise<Answer<Type>>;
export async function forward(client: SeqClient, operation: Operation<Target>, options: CallOptions): Promise<Answer<OperationType>> {
  const counter = typeof operation.counter === 'string' ? client.key(operation.counter) : client.uid(operation.counter);
  switch (operation.type) {
    case 'next':
      return counter.nextRange(operation.count, { ...options, floor: operation.floor });
    case 'current':
      return counter.current({ ...options, floor: operation.floor });
    case 'advance':
      return { seq: await counter.advance(operation.to, options) };
    case 'reserve':
      return counter.reserve({ ...options, id: operation.id, floor: operation.floor });
    case 'settle':
      return { outcome: await counter.settle(operation.id, { ...options, ...optional('seq', operation.seq) }) };
    case 'stable':
      return counter.stability({ ...options, after: operation.after, waitMs: operation.waitMs });
    default:
      return unreachable(operation);
  }
}
