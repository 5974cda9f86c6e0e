import { createHash } from 'node:crypto';
import { atOnce, type Steps } from '../../base/slices.ts';
import { UnknownLevelError } from '../../model/cluster-level.ts';
import type { ConfChange } from '../../raft/conf-change.ts';
import type { StateMachine, StateWrite } from '../../raft/driver/ports.ts';
import type { Entry, EntryId } from '../../raft/types.ts';
import { StateSnapshot } from '../../rpc/gen/seqsvr/v1/log.ts';
import { CorruptionError } from '../storage/errors.ts';
import { decodeCommand } from './command-codec.ts';
import type { Command } from './command.ts';
import { Checkpoints } from './consistency-check.ts';
import { applyMembershipChange, type MembershipChange, membershipChangeFrom } from './membership-change.ts';
import { allRecordsOf, recordOf, stateFrom } from './records.ts';
import { apply, type ApplyResult } from './state-machine.ts';
import type { StoreState } from './state.ts';

/** The key of the running hash, which is stored with the state's records. */
const HASH_KEY = 'hash';
const RECORDS_PER_STEP = 16;

/** Notifies observers of an applied entry. Observers must not influence the state machine. */
export type AppliedEntry =
  | { readonly type: 'command'; readonly command: Command; readonly result: ApplyResult }
  | { readonly type: 'membership'; readonly change: MembershipChange; readonly result: ApplyResult }
  /** A snapshot replaced the whole state. */
  | { readonly type: 'restored' };

/**
 * One node's copy of the state machine. It applies entries in memory and collects the writes for the disk.
 *
 * The running hash covers every applied entry and every record that it changed. Replicas with the same hash at the same
 * index therefore have the same state.
 */
export class Replica implements StateMachine<ApplyResult> {
  readonly checkpoints = new Checkpoints();
  #state: StoreState;
  #hash: string;
  #writes = new Map<string, Uint8Array | undefined>();
  readonly #onApplied: (applied: AppliedEntry) => void;

  /** `records` are the state records from disk, without their key prefix. */
  constructor(records: ReadonlyMap<string, Uint8Array>, onApplied: (applied: AppliedEntry) => void) {
    const { state, hash } = parse(records);
    this.#state = state;
    this.#hash = hash;
    this.#onApplied = onApplied;
  }

  /** Installing a snapshot replaces this object, so callers must not keep a reference to it. */
  get state(): StoreState {
    return this.#state;
  }

  /** Hex digest over everything applied so far; '' before the first command. */
  get hash(): string {
    return this.#hash;
  }

  /** Throws for an entry that this version cannot read. The node must then halt (allocation rule 28). */
  apply(entry: Entry): ApplyResult {
    const command = decodeCommand(entry.data);
    const result = apply(this.#state, command, entry.term);
    this.#recordChanges(entry);
    this.#onApplied({ type: 'command', command, result });
    return result;
  }

  /** Changes the member table at the same log index as Raft's configuration. */
  applyConfChange(
    entry: Entry,
    confChange: ConfChange,
  ): { readonly result: ApplyResult; readonly isAccepted: boolean } {
    const change = membershipChangeFrom(confChange);
    const result = applyMembershipChange(this.#state, change);
    this.#recordChanges(entry);
    this.#onApplied({ type: 'membership', change, result });
    return { result, isAccepted: result.type !== 'refused' };
  }

  /** Changes the state as if an entry at position `at` had been applied. Only for offline tools. */
  amend<Value>(at: EntryId, change: (state: StoreState) => Value): Value {
    const value = change(this.#state);
    this.#recordChanges(at);
    return value;
  }

  takeWrites(): readonly StateWrite[] {
    const writes = [...this.#writes].map(([key, value]) => ({ key, value }));
    this.#writes = new Map();
    return writes;
  }

  snapshot(): Uint8Array {
    return atOnce(this.snapshotInSteps());
  }

  /** Encodes the state as it is at the FIRST step. Entries may be applied between steps. */
  *snapshotInSteps(): Steps<Uint8Array> {
    const hash = { key: HASH_KEY, value: Buffer.from(this.#hash, 'hex') };
    const all = (yield* allRecordsOf(this.#state)).concat(hash);
    const pieces: Uint8Array[] = [];
    // The encodings of parts of a protobuf list, joined, are the encoding of the list.
    for (let first = 0; first < all.length; first += RECORDS_PER_STEP) {
      const records = all
        .slice(first, first + RECORDS_PER_STEP)
        .map(({ key, value }) => ({ key, value: bufferOf(value) }));
      pieces.push(StateSnapshot.encode({ records }).finish());
      yield;
    }
    const data = new Uint8Array(pieces.reduce((sum, { length }) => sum + length, 0));
    let atBytes = 0;
    for (const piece of pieces) {
      data.set(piece, atBytes);
      atBytes += piece.length;
      yield;
    }
    return data;
  }

  parseSnapshot(data: Uint8Array): ReadonlyMap<string, Uint8Array> | undefined {
    let snapshot: StateSnapshot;
    try {
      snapshot = StateSnapshot.decode(data);
    } catch (error) {
      // The protobuf decoder throws these errors for malformed input. Any other error is a bug.
      if (error instanceof Error && (error.name === 'Error' || error instanceof RangeError)) return undefined;
      throw error;
    }
    const records = new Map(snapshot.records.map(({ key, value }) => [key, value]));
    return records.size === snapshot.records.length && isValidState(records) ? records : undefined;
  }

  /** The generation of a snapshot, or `undefined` if it is unreadable. */
  generationOf(data: Uint8Array): number | undefined {
    const records = this.parseSnapshot(data);
    return records && parse(records).state.version.generation;
  }

  restore(records: ReadonlyMap<string, Uint8Array>): void {
    const { state, hash } = parse(records);
    this.#state = state;
    this.#hash = hash;
    this.#writes = new Map();
    this.checkpoints.clear();
    this.#onApplied({ type: 'restored' });
  }

  #recordChanges(entry: EntryId): void {
    const writes = this.#state.takeTouched().map((key) => recordOf(this.#state, key));
    const before = this.#hash;
    this.#hash = nextHash(before, entry, writes);
    this.checkpoints.add(entry.index, { before, after: this.#hash });
    for (const { key, value } of writes) this.#writes.set(key, value);
    this.#writes.set(HASH_KEY, Buffer.from(this.#hash, 'hex'));
  }
}

interface Parsed {
  readonly state: StoreState;
  readonly hash: string;
}

function parse(records: ReadonlyMap<string, Uint8Array>): Parsed {
  const own = new Map(records);
  const hash = own.get(HASH_KEY);
  own.delete(HASH_KEY);
  if (hash === undefined && own.size > 0) throw new CorruptionError('the state has lost its hash');
  return { state: stateFrom(own), hash: hash === undefined ? '' : Buffer.from(hash).toString('hex') };
}

function isValidState(records: ReadonlyMap<string, Uint8Array>): boolean {
  try {
    parse(records);
    return true;
  } catch (error) {
    if (error instanceof CorruptionError || error instanceof UnknownLevelError) return false;
    throw error;
  }
}

function nextHash(before: string, { index, term }: EntryId, writes: readonly StateWrite[]): string {
  const hash = createHash('sha256').update(`${before} ${index} ${term}`);
  for (const { key, value } of writes) {
    hash.update(`\n${key} ${value?.length ?? -1}\n`);
    if (value !== undefined) hash.update(value);
  }
  return hash.digest('hex').slice(0, 32);
}

function bufferOf(value: Uint8Array | undefined): Buffer {
  if (value === undefined) throw new CorruptionError('a record of the state is missing');
  return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
}
