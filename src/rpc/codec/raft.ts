import { unreachable } from '../../base/assert.js';
import type { Append, Body, Envelope, Message, MessageOf, Vote } from '../../raft/message.js';
import type { Entry, EntryType, Index, Proposal, Term } from '../../raft/types.js';
import * as wire from '../gen/seqsvr/v1/raft.js';
import { numberFromWire, LOG_POSITION_MAX, logPositionFromWire } from './model.js';
import { verifyChecksum, deliverRequest, CHECKSUM_FIELD_BYTES, writeChecksum } from './peer.js';
import { nested, protocolError, varint, WireCursor, WireWriter } from './protobuf.js';

/** Any Raft message except a snapshot, which has its own stream (peer.ts). */
export type FramedMessage = Exclude<Message, { type: 'snapshot' }>;
type FramedBody = Exclude<Body, { type: 'snapshot' }>;
type WireBody = NonNullable<wire.RaftMessage['body']>;

/**
 * The messages of a Raft group in its steady state. A hand-written fast path produces the same bytes as the generated
 * code (tests compare them) at a sixth of the cost. Other messages and layouts use the generated code.
 */
type SteadyMessage = MessageOf<'append' | 'appendReply' | 'heartbeat' | 'heartbeatReply'>;

/** A frame of the Deliver stream. `steady` messages are already validated; `messages` still need raftFromWire(). */
export type DeliverFrame = NonNullable<wire.DeliverRequest['frame']> | { readonly $case: 'steady'; readonly value: readonly FramedMessage[] };

/** Maximum overhead of a message, and of an entry in its own EntryRun, excluding entry data. */
const MESSAGE_BYTES_MAX = 96;
const ENTRY_BYTES_MAX = 32;

/** The tags of DeliverRequest, RaftMessages, RaftMessage, Append and EntryRun. */
const FRAME_MESSAGES = nested(2);
const MESSAGES_MESSAGE = nested(1);
const BODY = { append: nested(8), appendReply: nested(9), heartbeat: nested(10), heartbeatReply: nested(11) } as const;
const APPEND_RANGE = nested(4);
const RANGE_DATA = nested(3);

/** Encodes messages as one frame with a checksum. */
export function encodeDeliverFrame(messages: readonly FramedMessage[]): Buffer {
  if (!messages.every(isSteady)) return deliverRequest.encode({ frame: { $case: 'messages', value: { messages: messages.map(raftToWire) } } });
  // Write backwards, so that each length is known when it is needed.
  const writer = new WireWriter(messages.reduce((sum, message) => sum + sizeBoundOf(message), MESSAGE_BYTES_MAX));
  writer.skip(CHECKSUM_FIELD_BYTES);
  const end = writer.at;
  for (let index = messages.length - 1; index >= 0; index--) writeMessage(writer, messages[index] as SteadyMessage);
  writer.length(FRAME_MESSAGES, end);
  const bytes = writer.written();
  writeChecksum(bytes);
  return bytes;
}

/** Throws PROTOCOL if the frame is corrupt. Returns `undefined` for a frame type that this release does not know. */
export function decodeDeliverFrame(bytes: Buffer): DeliverFrame | undefined {
  verifyChecksum(bytes);
  const messages = decodeFast(bytes);
  return messages === undefined ? deliverRequest.decode(bytes).frame : { $case: 'steady', value: messages };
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
      return { $case: 'preVote', value: { lastIndex: BigInt(body.lastIndex), lastTerm: BigInt(body.lastTerm), isTransfer: false } };
    case 'vote':
      return { $case: 'vote', value: { lastIndex: BigInt(body.lastIndex), lastTerm: BigInt(body.lastTerm), isTransfer: body.isTransfer } };
    case 'preVoteReply':
    case 'voteReply':
      return { $case: body.type, value: { granted: body.granted } };
    case 'append': {
      const { previousIndex, previousTerm, commitIndex, entries } = body;
      const numbers = { previousIndex: BigInt(previousIndex), previousTerm: BigInt(previousTerm), commitIndex: BigInt(commitIndex) };
      return { $case: 'append', value: { ...numbers, runs: rangesOf(entries) } };
    }
    case 'appendReply': {
      const { index, rejected, hintIndex, hintTerm } = body;
      return { $case: 'appendReply', value: { index: BigInt(index), rejected, hintIndex: BigInt(hintIndex), hintTerm: BigInt(hintTerm) } };
    }
    case 'heartbeat':
      return { $case: 'heartbeat', value: { commitIndex: BigInt(body.commitIndex), readRound: BigInt(body.readRound) } };
    case 'heartbeatReply':
      return { $case: 'heartbeatReply', value: { readRound: BigInt(body.readRound) } };
    case 'propose':
      return { $case: 'propose', value: { proposals: body.entries.map(({ type, data }) => ({ type: typeToWire(type), data: asBuffer(data) })) } };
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
      return { type: 'heartbeat', commitIndex: numberFromWire(commitIndex, 'commit index'), readRound: numberFromWire(readRound, 'read round') };
    }
    case 'heartbeatReply':
      return { type: 'heartbeatReply', readRound: numberFromWire(body.value.readRound, 'read round') };
    case 'propose':
      return { type: 'propose', entries: proposalsFromWire(body.value.proposals) };
    case 'readIndex':
      return { type: 'readIndex', context: numberFromWire(body.value.context, 'context') };
    case 'readIndexReply': {
      const { context, index } = body.value;
      return { type: 'readIndexReply', context: numberFromWire(context, 'context'), index: numberFromWire(index, 'read index') };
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

function checkLogPosition(what: string, index: Index, entryTerm: Term, term: Term): void {
  if (!isLogPosition(index, entryTerm, term))
    throw protocolError(`${what} index ${index} with ${what} term ${entryTerm} in a message of term ${term}`);
}

/** Only index 0 has term 0, and no entry has a term above that of its message. */
function isLogPosition(index: Index, entryTerm: Term, term: Term): boolean {
  return (index === 0) === (entryTerm === 0) && entryTerm <= term;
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

function isSteady(message: Message): message is SteadyMessage {
  return Object.hasOwn(BODY, message.type);
}

function sizeBoundOf(message: SteadyMessage): number {
  if (message.type !== 'append') return MESSAGE_BYTES_MAX;
  let bytes = MESSAGE_BYTES_MAX;
  for (const { data } of message.entries) bytes += ENTRY_BYTES_MAX + data.length;
  return bytes;
}

function writeMessage(writer: WireWriter, message: SteadyMessage): void {
  const end = writer.at;
  writeBody(writer, message);
  writer.length(BODY[message.type], end);
  writer.number(varint(3), message.term);
  writer.number(varint(2), message.to);
  writer.number(varint(1), message.from);
  writer.length(MESSAGES_MESSAGE, end);
}

function writeBody(writer: WireWriter, message: SteadyMessage): void {
  switch (message.type) {
    case 'append':
      writeRanges(writer, message.entries);
      writer.number(varint(3), message.commitIndex);
      writer.number(varint(2), message.previousTerm);
      writer.number(varint(1), message.previousIndex);
      return;
    case 'appendReply':
      writer.number(varint(4), message.hintTerm);
      writer.number(varint(3), message.hintIndex);
      writer.number(varint(2), message.rejected ? 1 : 0);
      writer.number(varint(1), message.index);
      return;
    case 'heartbeat':
      writer.number(varint(2), message.readRound);
      writer.number(varint(1), message.commitIndex);
      return;
    case 'heartbeatReply':
      writer.number(varint(1), message.readRound);
  }
}

/** Writes consecutive entries with the same term and type as one EntryRun. */
function writeRanges(writer: WireWriter, entries: readonly Entry[]): void {
  let end = writer.at;
  for (let index = entries.length - 1; index >= 0; index--) {
    const { term, type, data } = entries[index] as Entry;
    writer.bytes(RANGE_DATA, data);
    const before = entries[index - 1];
    if (before?.term === term && before.type === type) continue;
    writer.number(varint(2), type === 'normal' ? 0 : 1);
    writer.number(varint(1), term);
    writer.length(APPEND_RANGE, end);
    end = writer.at;
  }
}

/** Returns `undefined` unless the frame holds only valid steady-state messages in the layout that this file writes. */
function decodeFast(bytes: Buffer): readonly FramedMessage[] | undefined {
  const cursor = new WireCursor(bytes, bytes.length - CHECKSUM_FIELD_BYTES);
  if (cursor.enter(FRAME_MESSAGES) !== cursor.end) return undefined;
  const messages: FramedMessage[] = [];
  do {
    const message = readMessage(cursor);
    if (message === undefined) return undefined;
    messages.push(message);
  } while (cursor.at < cursor.end);
  return messages;
}

function readMessage(cursor: WireCursor): FramedMessage | undefined {
  const end = cursor.enter(MESSAGES_MESSAGE);
  const from = cursor.number(varint(1));
  const to = cursor.number(varint(2));
  const term = cursor.number(varint(3));
  if (!isNodeId(from) || !isNodeId(to) || term === 0 || !(term <= LOG_POSITION_MAX)) return undefined;
  const message = readBody(cursor, { from, to, term, end });
  return cursor.at === end && cursor.isValid ? message : undefined;
}

/** The body is the last field, so it must end where its message ends. */
function readBody(cursor: WireCursor, { from, to, term, end }: Envelope & { readonly end: number }): FramedMessage | undefined {
  const tag = cursor.peek();
  if (cursor.enter(tag) !== end) return undefined;
  switch (tag) {
    case BODY.append: {
      const append = readAppend(cursor, term, end);
      return append && { from, to, term, ...append };
    }
    case BODY.appendReply: {
      const index = cursor.number(varint(1));
      const rejected = cursor.number(varint(2));
      const hintIndex = cursor.number(varint(3));
      return rejected > 1
        ? undefined
        : { from, to, term, type: 'appendReply', index, rejected: rejected === 1, hintIndex, hintTerm: cursor.number(varint(4)) };
    }
    case BODY.heartbeat: {
      const commitIndex = cursor.number(varint(1));
      return { from, to, term, type: 'heartbeat', commitIndex, readRound: cursor.number(varint(2)) };
    }
    case BODY.heartbeatReply:
      return { from, to, term, type: 'heartbeatReply', readRound: cursor.number(varint(1)) };
    default:
      return undefined;
  }
}

function readAppend(cursor: WireCursor, term: Term, end: number): Append | undefined {
  const previousIndex = cursor.number(varint(1));
  const previousTerm = cursor.number(varint(2));
  const commitIndex = cursor.number(varint(3));
  if (!(previousIndex <= LOG_POSITION_MAX) || !isLogPosition(previousIndex, previousTerm, term)) return undefined;
  const entries: Entry[] = [];
  let lastTerm = previousTerm;
  while (cursor.at < end) {
    const rangeTerm = readRange(cursor, entries, previousIndex);
    // The negated form also rejects NaN.
    if (!(rangeTerm >= Math.max(1, lastTerm) && rangeTerm <= term)) return undefined;
    lastTerm = rangeTerm;
  }
  return { type: 'append', previousIndex, previousTerm, commitIndex, entries };
}

/** Appends the entries of one EntryRun. Returns their term, or NaN if it is invalid. */
function readRange(cursor: WireCursor, entries: Entry[], previousIndex: Index): number {
  const end = cursor.enter(APPEND_RANGE);
  const term = cursor.number(varint(1));
  const type = cursor.number(varint(2));
  if (!cursor.isValid || type > 1 || cursor.at >= end) return Number.NaN;
  while (cursor.at < end) {
    const data = cursor.bytes(RANGE_DATA);
    if (data === undefined) return Number.NaN;
    entries.push({ index: previousIndex + entries.length + 1, term, type: type === 0 ? 'normal' : 'confChange', data });
  }
  return cursor.at === end ? term : Number.NaN;
}

function isNodeId(id: number): boolean {
  return id > 0 && id <= 0xffff_ffff;
}
