import { invalid, SeqError } from '../base/errors.ts';
import { type Epoch, parseCount, parseFloor, type Seq, SEQ_MAX } from './ids.ts';
import type { RecentRange } from './recent.ts';

/** The most numbers that one `next` hands out. */
export const RANGE_COUNT_MAX = 1_000_000;
/** The most UTF-8 bytes of a reservation's id. */
export const RESERVATION_ID_BYTES_MAX = 128;
/** The longest that one `stable` waits. */
export const STABLE_WAIT_MAX_MS = 60_000;
/** The most counters of one write, and of one batch of reserves, settles or stables. */
export const BATCH_ITEMS_MAX = 1_000;

/** Retry hint for a floor above the counter: about one renewal. */
const FLOOR_RETRY_AFTER_MS = 100;

/**
 * What a caller can ask of one counter. Every protocol decodes its requests into this union. `Counter` is how the
 * receiver refers to a counter: a gateway by its uid or key, and an AllocSvr by section and slot.
 *
 * `floor` is the highest number that the caller has seen, or 0. On an AllocSvr, `id` has one character for each byte.
 * `seq` is the number that the writer got for `id`; the owner frees no other. `cancel` says that no record was or will
 * be stored under it. A `stable` with a `token` also stops waiting when the owner's token differs.
 */
export type Operation<Counter> = { readonly counter: Counter } & (
  | { readonly type: 'next'; readonly count: number; readonly floor: bigint }
  | { readonly type: 'current'; readonly floor: bigint }
  | { readonly type: 'advance'; readonly to: bigint }
  | { readonly type: 'reserve'; readonly id: string; readonly floor: bigint }
  | {
      readonly type: 'settle';
      readonly id: string;
      readonly seq?: bigint | undefined;
      readonly cancel?: boolean | undefined;
    }
  | { readonly type: 'stable'; readonly after: bigint; readonly waitMs: number; readonly token?: bigint | undefined }
);

export type OperationType = Operation<unknown>['type'];
export type OperationOf<Type extends OperationType, Counter> = Operation<Counter> & { readonly type: Type };

/** The operations whose methods for many counters take a list of the requests for one. */
export const MANY_TYPES = ['reserve', 'settle', 'stable'] as const;
export type ManyType = (typeof MANY_TYPES)[number];

/** What a counter's owner answers to each operation. */
export interface Results {
  next: Allocation;
  current: Current;
  advance: Current;
  reserve: Reserved;
  settle: Settled;
  stable: StabilityResult;
}

export type Result = Results[OperationType];
/** The result of an operation, or the error that rejects it. */
export type Outcome<Type extends OperationType = OperationType> = Results[Type] | SeqError;

interface OperationRules<Type extends OperationType> {
  /** The unary methods of SeqService that offer it. MANY_TYPES have `many`. */
  readonly methods: { readonly uid: string; readonly key: string; readonly many?: string };
  /** The roles that may call it, over any protocol. */
  readonly roles: readonly (typeof CLIENTS)[number][];
  /** Whether it hands out numbers, which count against the caller's quota of numbers. */
  readonly takesNumbers: boolean;
  /** Throws INVALID_ARGUMENT for an argument outside its limits. */
  readonly check: (operation: OperationOf<Type, unknown>) => void;
}

/** An AllocSvr is also a client, because its gateway forwards requests to other AllocSvrs. */
const CLIENTS = ['client', 'alloc', 'admin', 'gateway'] as const;

/** The limits, cost and access of every operation. */
export const OPERATIONS: { readonly [Type in OperationType]: OperationRules<Type> } = {
  next: {
    methods: { uid: 'Next', key: 'NextKey' },
    roles: CLIENTS,
    takesNumbers: true,
    check: ({ count, floor }) => {
      parseCount(count, RANGE_COUNT_MAX);
      parseFloor(floor);
    },
  },
  current: {
    methods: { uid: 'Current', key: 'CurrentKey' },
    roles: CLIENTS,
    takesNumbers: false,
    check: ({ floor }) => parseFloor(floor),
  },
  advance: {
    methods: { uid: 'Advance', key: 'AdvanceKey' },
    roles: CLIENTS,
    takesNumbers: false,
    // The upper limits depend on where the counter stands, so its owner checks them.
    check: ({ to }) => {
      if (to < 1n) throw invalid(`the target of an advance must be in [1, 2^63-1], got ${to}`);
    },
  },
  reserve: {
    methods: { uid: 'Reserve', key: 'Reserve', many: 'ReserveMany' },
    roles: CLIENTS,
    takesNumbers: true,
    check: ({ id, floor }) => {
      checkId(id);
      parseFloor(floor);
    },
  },
  settle: {
    methods: { uid: 'Settle', key: 'Settle', many: 'SettleMany' },
    roles: CLIENTS,
    takesNumbers: false,
    check: ({ id, seq = 0n }) => {
      checkId(id);
      if (seq > SEQ_MAX) throw invalid(`seq must be in [1, 2^63-1], got ${seq}`);
    },
  },
  stable: {
    methods: { uid: 'Stable', key: 'Stable', many: 'StableMany' },
    roles: CLIENTS,
    takesNumbers: false,
    check: ({ after }) => parseAfter(after),
  },
};

/** Returns the operation. Throws INVALID_ARGUMENT if an argument is outside its limits. */
export function checked<Type extends OperationType, Counter>(
  operation: OperationOf<Type, Counter>,
): OperationOf<Type, Counter> {
  OPERATIONS[operation.type].check(operation);
  return operation;
}

/** What a call is charged against its caller's quota. */
export interface Cost {
  readonly opCount: number;
  readonly numberCount: number;
}

/** Returns the cost of an operation, or of a batch of `opCount` such operations. */
export function costOf(
  { type, count = 1 }: { readonly type: OperationType; readonly count?: number | undefined },
  opCount = 1,
): Cost {
  return { opCount, numberCount: OPERATIONS[type].takesNumbers ? count * opCount : 0 };
}

/** Throws INVALID_ARGUMENT for a cursor that no counter can reach. */
export function parseAfter(after: bigint): bigint {
  if (after > SEQ_MAX) throw invalid(`after must be in [0, 2^63-1], got ${after}`);
  return after;
}

/** The error for a floor above its counter. `standing` says where the counter stands. */
export function floorRefusal(floor: bigint, standing: string): SeqError {
  const message = `the caller has seen ${floor}, but ${standing}`;
  return new SeqError('UNAVAILABLE', message, {
    definite: true,
    retryAfterMs: FLOOR_RETRY_AFTER_MS,
    floorRefused: true,
  });
}

export function isFloorRefusal(error: unknown): error is SeqError {
  return SeqError.is(error, 'UNAVAILABLE') && error.floorRefused === true;
}

function checkId({ length }: string): void {
  if (length < 1 || length > RESERVATION_ID_BYTES_MAX)
    throw invalid(`a reservation id must have 1 to ${RESERVATION_ID_BYTES_MAX} bytes, got ${length}`);
}

/** The numbers [first, last], handed out in `epoch` of their section. */
export interface Allocation {
  readonly type: 'allocation';
  readonly first: Seq;
  readonly last: Seq;
  readonly epoch: Epoch;
}

export interface Current {
  readonly type: 'current';
  /** The last number handed out, or 0 if there is none. */
  readonly seq: Seq;
  /** False if `seq` is only an upper bound. */
  readonly exact: boolean;
  readonly epoch: Epoch;
}

export interface Reserved {
  readonly type: 'reserved';
  readonly seq: bigint;
  /** The writer's remaining time. 0 if the reservation has ended. */
  readonly lastsMs: number;
  readonly epoch: Epoch;
}

export type SettleVerdict = 'inTime' | 'late' | 'unknown';

export interface Settled {
  readonly type: 'settled';
  readonly outcome: SettleVerdict;
  /** The reserved number, or 0 if the owner knows none. */
  readonly seq: bigint;
  readonly epoch: Epoch;
}

export interface StabilityResult {
  readonly type: 'stability';
  /** No record at or below it can still appear in time. `undefined` if this owner does not know yet. */
  readonly stable: bigint | undefined;
  /** The value of the counter. */
  readonly latest: bigint;
  /** When `latest` is stable by time alone, on any clock within the drift bound. 0 if it is stable now. */
  readonly latestStableInMs: number;
  /** The recent numbers up to `latest`, in order. */
  readonly recent: readonly RecentRange[];
  /** An opaque uint64 above 0 that changes with every settle of the counter, and with its owner. */
  readonly token?: bigint | undefined;
  readonly epoch: Epoch;
}
