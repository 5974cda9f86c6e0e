import { isUtf8 } from 'node:buffer';
import { refusalOf } from '../../alloc/node.js';
import type { Locator } from '../../alloc/types.js';
import { optional, SeqError } from '../../base/errors.js';
import type { CallOptions, SeqClient } from '../../client/client.js';
import { partsOf } from '../../client/parts.js';
import type { Target } from '../../client/routing/table.js';
import { type FrameOp, settleOp } from '../../client/transport/operations.js';
import { parseUid } from '../../model/ids.js';
import { checkKeyBytes } from '../../model/keys.js';
import type { Operation, Result, Settled } from '../../model/operation.js';
import { forward } from '../backend.js';

/** An operation as the codecs of an AllocSvr decode it, or the error that rejects it. */
export type Decoded = Operation<Target> | SeqError;
export type Outcome = Result | SeqError;

/** A gateway refers to a counter by its name. Its client finds the set and the owner. */
export const NAMES: Locator<Target> = {
  locate(name) {
    if (typeof name === 'bigint') return parseUid(name);
    checkKeyBytes(name);
    return name.toString();
  },
};

const RESULT_TYPES = {
  next: 'allocation',
  current: 'current',
  advance: 'current',
  reserve: 'reserved',
  settle: 'settled',
  stable: 'stability',
} as const;

/**
 * Passes an operation to its owner, without a long poll, and returns what an AllocSvr would. Rejects only for a bug.
 */
export async function relay(client: SeqClient, operation: Decoded, options: CallOptions): Promise<Outcome> {
  if (operation instanceof SeqError) return operation;
  try {
    const answer = await answerOf(client, operation, options);
    return { type: RESULT_TYPES[operation.type], ...answer, epoch: epochOf(client, operation.counter) } as Result;
  } catch (error) {
    // Whatever else the error says about the node behind the gateway, the caller would take it to mean the gateway.
    const { code, message, definite, retryAfterMs } = refusalOf(error);
    return new SeqError(code, message, { definite, ...optional('retryAfterMs', retryAfterMs) });
  }
}

/**
 * Returns the epoch of a counter that has just been answered. The answer has brought the table of its epoch, and the
 * client has rejected any answer of a former owner.
 */
export function epochOf(client: SeqClient, target: Target): number {
  return partsOf(client).sets.find(target)?.cache.ownerOf(target)?.epoch ?? 1;
}

function answerOf(client: SeqClient, operation: Operation<Target>, options: CallOptions): Promise<object> {
  if (operation.type === 'stable') return forward(client, { ...operation, waitMs: 0 }, options);
  if (operation.type === 'reserve') return forward(client, { ...operation, id: textOf(operation.id) }, options);
  if (operation.type !== 'settle') return forward(client, operation, options);
  // A writer that sends no number compares the owner's with its own, so the answer must keep it.
  const settle = settleOp({ ...operation, id: textOf(operation.id) });
  const read: FrameOp<Pick<Settled, 'outcome' | 'seq'>>['read'] = (seq, ...others) => ({
    outcome: settle.read(seq, ...others),
    seq,
  });
  return partsOf(client).calls.one(operation.counter, { ...settle, read }, options);
}

/** Throws INVALID_ARGUMENT for ill-formed UTF-8, because lenient decoding would make two ids one. */
function textOf(id: string): string {
  const bytes = Buffer.from(id, 'latin1');
  if (!isUtf8(bytes))
    throw new SeqError('INVALID_ARGUMENT', 'a gateway takes only reservation ids that are well-formed UTF-8');
  return bytes.toString();
}
