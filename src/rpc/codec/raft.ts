import { unreachable } from '../../base/assert.ts';
import type { Append, Body, Message, Vote } from '../../raft/message.ts';
import type { Entry, EntryType, Index, Proposal, Term } from '../../raft/types.ts';
import * as wire from '../gen/seqsvr/v1/raft.ts';
import { numberFromWire, logPositionFromWire } from './model.ts';
import { deliverRequest } from './peer.ts';
import { protocolError } from './protobuf.ts';

/** Any Raft message except a snapshot, which has its own stream (peer.ts). */
export type FramedMessage = Exclude<Message, { type: 'snapshot' }>;
type FramedBody = Exclude<Body, { type: 'snapshot' }>;
type WireBody = NonNullable<wire.RaftMessage['body']>;

/** Encodes messages as one frame with a checksum. */
export function encodeDeliverFrame(messages: readonly FramedMessage[]): Buffer {
  return deliverRequest.encode({ frame: { $case: 'messages', value: { messages: messages.map(raftToWire) } } });
}

export function raftToWire(message: FramedMessage): wire.RaftMessage {
  return { from: message.from, to: message.to, term: BigInt(message.term), body: bodyToWire(message) };
}

/** Validates an untrusted message from a peer. Throws PROTOCOL if it is invalid, and the caller drops it. */
export function raftFromWire(message: wire.RaftMessage): FramedMessage {
  const { from, to, body } = message;
  if (from === 0 || to === 0) throw protocolError('a Raft message without a sender or a receiver');
  // The body is missing if a newer release sent a message type that this node does not know.
  if (body === undefined) throw protocolError('a Raft message of a type that this version does not know');
  const term = logPositionFromWire(message.term, 'term');
  const hasNoTerm = body.$case === 'propose' || body.$case === 'readIndex';
  // A node that has never seen an election may reject a pre-vote in term 0. No other sender is in term 0.
  const mayBeZero = hasNoTerm || (body.$case === 'preVoteReply' && !body.value.granted);
  if (term === 0 ? !mayBeZero : hasNoTerm) throw protocolError(`a message ${body.$case} with term ${term}`);
  return { from, to, term, ...bodyFromWire(body, term) };
}

function bodyToWire(body: FramedBody): WireBody {
  switch (body.type) {
    case 'preVote':
      return {
        $case: 'preVote',
        value: { lastIndex: BigInt(body.lastIndex), lastTerm: BigInt(body.lastTerm), isTransfer: false },
      };
    case 'vote':
      return {
        $case: 'vote',
        value: { lastIndex: BigInt(body.lastIndex), lastTerm: BigInt(body.lastTerm), isTransfer: body.isTransfer },
      };
    case 'preVoteReply':
    case 'voteReply':
      return { $case: body.type, value: { granted: body.granted } };
    case 'append': {
      const { previousIndex, previousTerm, commitIndex, entries } = body;
      const numbers = {
        previousIndex: BigInt(previousIndex),
        previousTerm: BigInt(previousTerm),
        commitIndex: BigInt(commitIndex),
      };
      return { $case: 'append', value: { ...numbers, runs: rangesOf(entries) } };
    }
    case 'appendReply': {
      const { index, rejected, hintIndex, hintTerm } = body;
      return {
        $case: 'appendReply',
        value: { index: BigInt(index), rejected, hintIndex: BigInt(hintIndex), hintTerm: BigInt(hintTerm) },
      };
    }
    case 'heartbeat':
      return {
        $case: 'heartbeat',
        value: { commitIndex: BigInt(body.commitIndex), readRound: BigInt(body.readRound) },
      };
    case 'heartbeatReply':
      return { $case: 'heartbeatReply', value: { readRound: BigInt(body.readRound) } };
    case 'propose':
      return {
        $case: 'propose',
        value: { proposals: body.entries.map(({ type, data }) => ({ type: typeToWire(type), data: asBuffer(data) })) },
      };
    case 'readIndex':
      return { $case: 'readIndex', value: { context: BigInt(body.context) } };
    case 'readIndexReply':
      return { $case: 'readIndexReply', value: { context: BigInt(body.context), index: BigInt(body.index) } };
    case 'transferLeader':
      return { $case: 'transferLeader', value: { transferee: body.transferee } };
    case 'timeoutNow':
      return { $case: 'timeoutNow', value: {} };
    default:
      return unreachable(body);
  }
}

function bodyFromWire(body: WireBody, term: Term): FramedBody {
  switch (body.$case) {
    case 'preVote':
      // A leadership transfer skips the pre-vote.
      if (body.value.isTransfer) throw protocolError('a pre-vote for a transfer');
      return { type: 'preVote', ...lastFromWire(body.value, term) };
    case 'vote':
      return { type: 'vote', ...lastFromWire(body.value, term), isTransfer: body.value.isTransfer };
    case 'preVoteReply':
    case 'voteReply':
      return { type: body.$case, granted: body.value.granted };
    case 'append':
      return appendFromWire(body.value, term);
    case 'appendReply': {
      const { index, rejected, hintIndex, hintTerm } = body.value;
      return {
        type: 'appendReply',
        index: numberFromWire(index, 'index'),
        rejected,
        hintIndex: numberFromWire(hintIndex, 'hint index'),
        hintTerm: numberFromWire(hintTerm, 'hint term'),
      };
    }
    case 'heartbeat': {
      const { commitIndex, readRound } = body.value;
      return {
        type: 'heartbeat',
        commitIndex: numberFromWire(commitIndex, 'commit index'),
        readRound: numberFromWire(readRound, 'read round'),
      };
    }
    case 'heartbeatReply':
      return { type: 'heartbeatReply', readRound: numberFromWire(body.value.readRound, 'read round') };
    case 'propose':
      return { type: 'propose', entries: proposalsFromWire(body.value.proposals) };
    case 'readIndex':
      return { type: 'readIndex', context: numberFromWire(body.value.context, 'context') };
    case 'readIndexReply': {
      const { context, index } = body.value;
      return {
        type: 'readIndexReply',
        context: numberFromWire(context, 'context'),
        index: numberFromWire(index, 'read index'),
      };
    }
    case 'transferLeader':
      if (body.value.transferee === 0) throw protocolError('a transfer to node 0');
      return { type: 'transferLeader', transferee: body.value.transferee };
    case 'timeoutNow':
      return { type: 'timeoutNow' };
    default:
      return unreachable(body);
  }
}

function lastFromWire(value: wire.Vote, term: Term): Pick<Vote, 'lastIndex' | 'lastTerm'> {
  const lastIndex = numberFromWire(value.lastIndex, 'last index');
  const lastTerm = numberFromWire(value.lastTerm, 'last term');
  checkLogPosition('last', lastIndex, lastTerm, term);
  return { lastIndex, lastTerm };
}

function appendFromWire(value: wire.Append, term: Term): Append {
  const previousIndex = logPositionFromWire(value.previousIndex, 'previous index');
  const previousTerm = numberFromWire(value.previousTerm, 'previous term');
  const commitIndex = numberFromWire(value.commitIndex, 'commit index');
  checkLogPosition('previous', previousIndex, previousTerm, term);
  const entries: Entry[] = [];
  let index = previousIndex;
  let lastTerm = previousTerm;
  for (const range of value.runs) {
    const rangeTerm = numberFromWire(range.term, 'entry term');
    if (rangeTerm === 0 || rangeTerm < lastTerm || rangeTerm > term)
      throw protocolError(`an entry of term ${rangeTerm} after one of term ${lastTerm}, from a leader of term ${term}`);
    if (range.data.length === 0) throw protocolError('a range without entries');
    const type = typeFromWire(range.type);
    for (const data of range.data) entries.push({ index: ++index, term: rangeTerm, type, data });
    lastTerm = rangeTerm;
  }
  return { type: 'append', previousIndex, previousTerm, commitIndex, entries };
}

/** Only index 0 has term 0, and no entry has a term above that of its message. */
function checkLogPosition(what: string, index: Index, entryTerm: Term, term: Term): void {
  if ((index === 0) !== (entryTerm === 0) || entryTerm > term)
    throw protocolError(`${what} index ${index} with ${what} term ${entryTerm} in a message of term ${term}`);
}

function rangesOf(entries: readonly Entry[]): wire.EntryRun[] {
  const ranges: wire.EntryRun[] = [];
  let range: wire.EntryRun | undefined;
  let first: Entry | undefined;
  for (const entry of entries) {
    if (range === undefined || first?.term !== entry.term || first.type !== entry.type) {
      range = { term: BigInt(entry.term), type: typeToWire(entry.type), data: [] };
      ranges.push(range);
      first = entry;
    }
    range.data.push(asBuffer(entry.data));
  }
  return ranges;
}

function proposalsFromWire(proposals: readonly wire.Proposal[]): Proposal[] {
  if (proposals.length === 0) throw protocolError('a propose without a proposal');
  return proposals.map(({ type, data }) => ({ type: typeFromWire(type), data }));
}

function typeToWire(type: EntryType): wire.EntryType {
  return type === 'normal' ? wire.EntryType.ENTRY_TYPE_NORMAL : wire.EntryType.ENTRY_TYPE_CONF_CHANGE;
}

function typeFromWire(type: wire.EntryType): EntryType {
  if (type === wire.EntryType.ENTRY_TYPE_NORMAL) return 'normal';
  if (type === wire.EntryType.ENTRY_TYPE_CONF_CHANGE) return 'confChange';
  throw protocolError(`entry type ${type} is not known to this version`);
}

/** Avoids creating a view for data that is already a Buffer. The view would dominate the cost of a small entry. */
function asBuffer(data: Uint8Array): Buffer {
  return Buffer.isBuffer(data) ? data : Buffer.from(data.buffer, data.byteOffset, data.byteLength);
}
