import { unreachable } from '../../base/assert.js';
import { SeqError } from '../../base/errors.js';
import type { Append, Body, Envelope, Message, MessageOf, Vote } from '../../raft/message.js';
import type { Entry, EntryType, Index, Proposal, Term } from '../../raft/types.js';
import * as wire from '../gen/seqsvr/v1/raft.js';
import type { DeliverRequest } from '../gen/seqsvr/v1/raft.js';
import { numberFromWire, PLACE_MAX, placeFromWire } from './model.js';
import { checkSeal, deliverRequest, SEAL_BYTES, writeSeal } from './peer.js';
import { WireCursor, WireWriter } from './protobuf.js';

/** A snapshot has a stream of its own (snapshot-codec.ts). */
export type FramedMessage = Exclude<Message, { type: 'snapshot' }>;
type FramedBody = Exclude<Body, { type: 'snapshot' }>;
type WireBody = NonNullable<wire.RaftMessage['body']>;

/** Raft messages <-> proto. What a peer sends is untrusted: a message that breaks a rule throws PROTOCOL and is dropped. */
export function raftToWire(message: FramedMessage): wire.RaftMessage {
  return { from: message.from, to: message.to, term: BigInt(message.term), body: bodyToWire(message) };
}

export function raftFromWire(message: wire.RaftMessage): FramedMessage {
  const { from, to, body } = message;
  if (from === 0 || to === 0) throw protocol('a Raft message without a sender or a receiver');
  // A message type of a newer version: this node cannot know what it asks for.
  if (body === undefined) throw protocol('a Raft message of a type that this version does not know');
  const term = placeFromWire(message.term, 'term');
  const isOfNoTerm = body.$case === 'propose' || body.$case === 'readIndex';
  // A node that never heard of an election may refuse a pre-vote; nobody else speaks in term 0.
  const mayBeZero = isOfNoTerm || (body.$case === 'preVoteReply' && !body.value.granted);
  if (term === 0 ? !mayBeZero : isOfNoTerm) throw protocol(`a message ${body.$case} with term ${term}`);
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
      return { $case: 'append', value: { ...numbers, runs: runsOf(entries) } };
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
      // A transfer skips the pre-votes.
      if (body.value.isTransfer) throw protocol('a pre-vote for a transfer');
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
      if (body.value.transferee === 0) throw protocol('a transfer to node 0');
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
  checkPlace('last', lastIndex, lastTerm, term);
  return { lastIndex, lastTerm };
}

function appendFromWire(value: wire.Append, term: Term): Append {
  const previousIndex = placeFromWire(value.previousIndex, 'previous index');
  const previousTerm = numberFromWire(value.previousTerm, 'previous term');
  const commitIndex = numberFromWire(value.commitIndex, 'commit index');
  checkPlace('previous', previousIndex, previousTerm, term);
  const entries: Entry[] = [];
  let index = previousIndex;
  let lastTerm = previousTerm;
  for (const run of value.runs) {
    const runTerm = numberFromWire(run.term, 'entry term');
    if (runTerm === 0 || runTerm < lastTerm || runTerm > term)
      throw protocol(`an entry of term ${runTerm} after one of term ${lastTerm}, from a leader of term ${term}`);
    if (run.data.length === 0) throw protocol('a run without entries');
    const type = typeFromWire(run.type);
    for (const data of run.data) entries.push({ index: ++index, term: runTerm, type, data });
    lastTerm = runTerm;
  }
  return { type: 'append', previousIndex, previousTerm, commitIndex, entries };
}

function checkPlace(what: string, index: Index, placeTerm: Term, term: Term): void {
  if (!isPlace(index, placeTerm, term)) throw protocol(`${what} index ${index} with ${what} term ${placeTerm} in a message of term ${term}`);
}

/** Only the place before the first entry has term 0, and nothing is of a term that has not begun. */
export function isPlace(index: Index, placeTerm: Term, term: Term): boolean {
  return (index === 0) === (placeTerm === 0) && placeTerm <= term;
}

function runsOf(entries: readonly Entry[]): wire.EntryRun[] {
  const runs: wire.EntryRun[] = [];
  let run: wire.EntryRun | undefined;
  let of: Entry | undefined;
  for (const entry of entries) {
    if (run === undefined || of?.term !== entry.term || of.type !== entry.type) {
      run = { term: BigInt(entry.term), type: typeToWire(entry.type), data: [] };
      runs.push(run);
      of = entry;
    }
    run.data.push(asBuffer(entry.data));
  }
  return runs;
}

function proposalsFromWire(proposals: readonly wire.Proposal[]): Proposal[] {
  if (proposals.length === 0) throw protocol('a propose without a proposal');
  return proposals.map(({ type, data }) => ({ type: typeFromWire(type), data }));
}

function typeToWire(type: EntryType): wire.EntryType {
  return type === 'normal' ? wire.EntryType.ENTRY_TYPE_NORMAL : wire.EntryType.ENTRY_TYPE_CONF_CHANGE;
}

function typeFromWire(type: wire.EntryType): EntryType {
  if (type === wire.EntryType.ENTRY_TYPE_NORMAL) return 'normal';
  if (type === wire.EntryType.ENTRY_TYPE_CONF_CHANGE) return 'confChange';
  throw protocol(`entry type ${type} is not known to this version`);
}

/** The same bytes; a view costs more than all else about a small entry, and mostly it is a Buffer already. */
function asBuffer(data: Uint8Array): Buffer {
  return Buffer.isBuffer(data) ? data : Buffer.from(data.buffer, data.byteOffset, data.byteLength);
}

function protocol(message: string): SeqError {
  return new SeqError('PROTOCOL', message);
}

/**
 * What a group without trouble says, by hand: the same bytes as raft.proto and the generated code give (its tests compare them), for a
 * sixth of what that costs. Everything else, and every frame that is not written as this file writes, goes the generated way.
 */
type SteadyMessage = MessageOf<'append' | 'appendReply' | 'heartbeat' | 'heartbeatReply'>;

/** A frame of the Deliver stream. The messages of `steady` obey every rule of raft-codec.ts; those of `messages` are still to be checked. */
export type DeliverFrame = NonNullable<DeliverRequest['frame']> | { readonly $case: 'steady'; readonly value: readonly FramedMessage[] };

/** What a message takes besides the data of its entries, in bytes, at most; and an entry besides its data, in a run of its own. */
const MESSAGE_BYTES_MAX = 96;
const ENTRY_BYTES_MAX = 32;

const varint = (field: number): number => field << 3;
const nested = (field: number): number => (field << 3) | 2;

/** Field numbers of DeliverRequest, RaftMessages, RaftMessage, Append and EntryRun, as tags. */
const FRAME_MESSAGES = nested(2);
const MESSAGES_MESSAGE = nested(1);
const BODY = { append: nested(8), appendReply: nested(9), heartbeat: nested(10), heartbeatReply: nested(11) } as const;
const APPEND_RUN = nested(4);
const RUN_DATA = nested(3);

/** Messages as one sealed frame. */
export function sealMessages(messages: readonly FramedMessage[]): Buffer {
  if (!messages.every(isSteady)) return deliverRequest.seal({ frame: { $case: 'messages', value: { messages: messages.map(raftToWire) } } });
  // From the end to the start, so that each length is known when it is written.
  const writer = new WireWriter(messages.reduce((sum, message) => sum + roomOf(message), MESSAGE_BYTES_MAX));
  writer.skip(SEAL_BYTES);
  const end = writer.at;
  for (let place = messages.length - 1; place >= 0; place--) writeMessage(writer, messages[place] as SteadyMessage);
  writer.length(FRAME_MESSAGES, end);
  const bytes = writer.written();
  writeSeal(bytes);
  return bytes;
}

/** Throws PROTOCOL unless the bytes are a frame, whole and unchanged. Undefined: of a kind that this version does not know. */
export function openDeliver(bytes: Buffer): DeliverFrame | undefined {
  checkSeal(bytes);
  const messages = steadyOf(bytes);
  return messages === undefined ? deliverRequest.decode(bytes).frame : { $case: 'steady', value: messages };
}

function isSteady(message: Message): message is SteadyMessage {
  return Object.hasOwn(BODY, message.type);
}

function roomOf(message: SteadyMessage): number {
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
      writeRuns(writer, message.entries);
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

/** Neighbours of one term and type are one run. */
function writeRuns(writer: WireWriter, entries: readonly Entry[]): void {
  let end = writer.at;
  for (let place = entries.length - 1; place >= 0; place--) {
    const { term, type, data } = entries[place] as Entry;
    writer.bytes(RUN_DATA, data);
    const before = entries[place - 1];
    if (before?.term === term && before.type === type) continue;
    writer.number(varint(2), type === 'normal' ? 0 : 1);
    writer.number(varint(1), term);
    writer.length(APPEND_RUN, end);
    end = writer.at;
  }
}

/** Undefined: not a frame of steady messages alone, or not as this file writes it, or one of them breaks a rule. */
function steadyOf(bytes: Buffer): readonly FramedMessage[] | undefined {
  const cursor = new WireCursor(bytes, bytes.length - SEAL_BYTES);
  if (cursor.enter(FRAME_MESSAGES) !== cursor.end) return undefined;
  const messages: FramedMessage[] = [];
  do {
    const message = messageOf(cursor);
    if (message === undefined) return undefined;
    messages.push(message);
  } while (cursor.at < cursor.end);
  return messages;
}

function messageOf(cursor: WireCursor): FramedMessage | undefined {
  const end = cursor.enter(MESSAGES_MESSAGE);
  const from = cursor.number(varint(1));
  const to = cursor.number(varint(2));
  const term = cursor.number(varint(3));
  if (!isNodeId(from) || !isNodeId(to) || term === 0 || !(term <= PLACE_MAX)) return undefined;
  const message = bodyOf(cursor, { from, to, term, end });
  return cursor.at === end && cursor.isSound ? message : undefined;
}

/** The body is the last field: it ends where its message does. */
function bodyOf(cursor: WireCursor, { from, to, term, end }: Envelope & { readonly end: number }): FramedMessage | undefined {
  const tag = cursor.peek();
  if (cursor.enter(tag) !== end) return undefined;
  switch (tag) {
    case BODY.append: {
      const append = appendOf(cursor, term, end);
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

function appendOf(cursor: WireCursor, term: Term, end: number): Append | undefined {
  const previousIndex = cursor.number(varint(1));
  const previousTerm = cursor.number(varint(2));
  const commitIndex = cursor.number(varint(3));
  if (!(previousIndex <= PLACE_MAX) || !isPlace(previousIndex, previousTerm, term)) return undefined;
  const entries: Entry[] = [];
  let lastTerm = previousTerm;
  while (cursor.at < end) {
    const runTerm = readRun(cursor, entries, previousIndex);
    // Also when it is NaN.
    if (!(runTerm >= Math.max(1, lastTerm) && runTerm <= term)) return undefined;
    lastTerm = runTerm;
  }
  return { type: 'append', previousIndex, previousTerm, commitIndex, entries };
}

/** Adds the entries of one run; returns their term, or NaN when it is none that may be. */
function readRun(cursor: WireCursor, entries: Entry[], previousIndex: Index): number {
  const end = cursor.enter(APPEND_RUN);
  const term = cursor.number(varint(1));
  const type = cursor.number(varint(2));
  if (!cursor.isSound || type > 1 || cursor.at >= end) return Number.NaN;
  while (cursor.at < end) {
    const data = cursor.bytes(RUN_DATA);
    if (data === undefined) return Number.NaN;
    entries.push({ index: previousIndex + entries.length + 1, term, type: type === 0 ? 'normal' : 'confChange', data });
  }
  return cursor.at === end ? term : Number.NaN;
}

function isNodeId(id: number): boolean {
  return id > 0 && id <= 0xffff_ffff;
}
