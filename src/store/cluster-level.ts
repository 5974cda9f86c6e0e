import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Clock } from '../base/clock.ts';
import { writeFileDurably } from '../base/durable-file.ts';
import { hasCode, messageOf, SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { AGE_LEVEL, OLDEST_LEVEL, outdatedNodeError } from '../model/cluster-level.ts';
import type { AllocId, Incarnation } from '../model/ids.ts';
import type { StoreEvent } from './events.ts';
import type { Command } from './state/command.ts';
import type { AgeOrigin } from './state/data-age.ts';
import type { ApplyResult } from './state/result.ts';
import { refusalError } from './state/result.ts';

/** The cluster level rises automatically after this much running time without an older node. */
export const RISES_AFTER_MS = 24 * 3_600_000;
/** How often the quiet time is saved. A restart of all stores loses at most this much of it. */
const SAVE_QUIET_EVERY_MS = 600_000;
/** An AllocSvr counts as running for this long after a renewal. A new leader needs as long to see them all. */
const ALLOC_SEEN_MS = 10_000;
/** The most running time counted between two checks, because a paused process observes nothing. */
const CHECK_GAP_MAX_MS = 5_000;

/** Maximum characters in the reason for a hold. */
export const HOLD_REASON_MAX = 300;
const NOTES_FILE_NAME = 'cluster-level.json';

/** The state of the cluster level that a store keeps outside the Raft log. */
export interface LevelNotes {
  /** Counts holds and releases. When two notes differ, the hold of the one with the higher number wins. */
  readonly number: number;
  /** `undefined` if the cluster level may rise. */
  readonly hold: LevelHold | undefined;
  /** How long the cluster has run without a node of an older level, in ms. */
  readonly quietMs: number;
}

export interface LevelHold {
  /** Who requested the hold, and why. */
  readonly reason: string;
  /** Unix time in ms. */
  readonly sinceMs: number;
}

/** Storage for the notes. */
export interface LevelNotesFile {
  read(): Promise<LevelNotes>;
  /** Resolves once the notes are durable. The write is atomic. */
  write(notes: LevelNotes): Promise<void>;
}

export const NO_LEVEL_NOTES: LevelNotes = { number: 0, hold: undefined, quietMs: 0 };

/** Another store of the cluster. */
export interface LevelPeer {
  readonly name: string;
  /** `undefined` if the peer has sent no hello since this process started. */
  readonly knownLevel: number | undefined;
  readonly isConnected: boolean;
}

/** What the LevelKeeper needs from its node. */
export interface LevelPort {
  /** The committed cluster level, as applied here. */
  level(): number;
  isLeading(): boolean;
  /** The age that the data gets with cluster level 4. */
  ageOrigin(servedAtMs: number): AgeOrigin;
  peers(): readonly LevelPeer[];
  /** The AllocSvrs of the set, each with its newest incarnation. */
  allocs(): readonly { readonly id: AllocId; readonly incarnation: Incarnation }[];
  /** Throws NOT_LEADER with a redirect unless this node is the leader. */
  requireLeading(): void;
  propose(command: Command): Promise<{ readonly result: ApplyResult }>;
}

/**
 * Raises the cluster level once every node supports it. Until then the log must stay readable for the previous release,
 * so a hold and the time without older nodes are kept in a file on each store.
 */
export class LevelKeeper {
  readonly #port: LevelPort;
  /** The highest cluster level that this program supports. */
  readonly #knownLevel: number;
  readonly #clock: Clock;
  readonly #file: LevelNotesFile;
  readonly #observe: Observer<StoreEvent>;
  readonly #onFatal: (error: unknown) => void;
  /** The highest cluster level that each incarnation supports, and when it last reported that. */
  readonly #allocLevels = new Map<Incarnation, { readonly knownLevel: number; readonly atMs: number }>();
  #notes: LevelNotes = NO_LEVEL_NOTES;
  #savedQuietMs = 0;
  #checkedAtMs: number;
  #leadsSinceMs: number | undefined;
  #isRaising = false;
  #saving: Promise<string | undefined> = Promise.resolve(undefined);

  constructor(options: {
    readonly port: LevelPort;
    readonly knownLevel: number;
    readonly notes: LevelNotes;
    readonly file: LevelNotesFile;
    readonly clock: Clock;
    readonly observe: Observer<StoreEvent>;
    readonly onFatal: (error: unknown) => void;
  }) {
    this.#port = options.port;
    this.#knownLevel = options.knownLevel;
    this.#notes = options.notes;
    this.#savedQuietMs = options.notes.quietMs;
    this.#file = options.file;
    this.#clock = options.clock;
    this.#observe = options.observe;
    this.#onFatal = options.onFatal;
    this.#checkedAtMs = options.clock.nowMs();
  }

  get notes(): LevelNotes {
    return this.#notes;
  }

  /**
   * Time until the cluster level rises automatically. `undefined` if it is already the highest supported, is held, or
   * this node is not the leader.
   */
  get risesInMs(): number | undefined {
    if (this.#port.level() >= this.#knownLevel || this.#notes.hold !== undefined || !this.#port.isLeading())
      return undefined;
    return Math.max(0, RISES_AFTER_MS - this.#notes.quietMs);
  }

  /**
   * Checks a registration or renewal. Throws PERMISSION_DENIED if the AllocSvr does not support the cluster level,
   * because it could not understand the replies.
   */
  admitAlloc(
    { allocId, incarnation }: { readonly allocId: AllocId; readonly incarnation: Incarnation },
    knownLevel: number,
  ): void {
    const error = outdatedNodeError(allocId, { knownLevel, level: this.#port.level() });
    if (error !== undefined) throw error;
    this.#allocLevels.set(incarnation, { knownLevel, atMs: this.#clock.nowMs() });
  }

  /**
   * The entry that a new leader must commit before it serves. Data below OLDEST_LEVEL is raised to it despite a hold.
   * A single node, which last served at `soleServedAtMs`, has no other nodes to wait for and goes on to the newest.
   */
  migration(soleServedAtMs?: number): Command | undefined {
    const level = this.#port.level();
    if (level < OLDEST_LEVEL) {
      const reason = `this release serves only from level ${OLDEST_LEVEL} on`;
      return { type: 'raiseLevel', level: OLDEST_LEVEL, reason, atMs: this.#clock.wallMs() };
    }
    if (soleServedAtMs === undefined || level >= this.#knownLevel || this.#notes.hold !== undefined) return undefined;
    return this.#raiseCommand('a single node has no older nodes to wait for', soleServedAtMs);
  }

  /** Counts quiet time and raises the cluster level when due. Every store calls this once a second. */
  reconcile(): void {
    const nowMs = this.#clock.nowMs();
    const passedMs = Math.min(CHECK_GAP_MAX_MS, nowMs - this.#checkedAtMs);
    this.#checkedAtMs = nowMs;
    const [isLeading, level] = [this.#port.isLeading(), this.#port.level()];
    this.#leadsSinceMs = isLeading ? (this.#leadsSinceMs ?? nowMs) : undefined;
    if (!isLeading || level >= this.#knownLevel) return;
    this.#forgetAllocs();
    this.#countQuiet(this.#isOlderSeen(nowMs) ? 0 : this.#notes.quietMs + passedMs);
    if (this.risesInMs === 0) void this.#raiseAutomatically({ reason: 'nobody of an older level was seen for 24 h' });
  }

  /** Merges another store's notes. The quiet time is accepted only from the leader. */
  merge(notes: LevelNotes, { isLeader }: { readonly isLeader: boolean }): void {
    const { number, hold } = notes.number > this.#notes.number ? notes : this.#notes;
    const hasChanged = number !== this.#notes.number;
    const quietMs = isLeader ? notes.quietMs : this.#notes.quietMs;
    this.#notes = { number, hold, quietMs };
    if (hasChanged || this.#isQuietWorthSaving) void this.#save();
  }

  /**
   * Holds or releases the cluster level. Resolves once that is on this node's disk; peers receive it within a second.
   */
  async hold({ reason, isOver }: { readonly reason: string; readonly isOver: boolean }): Promise<void> {
    const hold = isOver ? undefined : { reason, sinceMs: Math.round(this.#clock.wallMs()) };
    this.#notes = { ...this.#notes, number: this.#notes.number + 1, hold };
    this.#observe({ type: isOver ? 'levelReleased' : 'levelHeld', reason });
    const why = await this.#save();
    if (why !== undefined)
      throw new SeqError('RESOURCE_EXHAUSTED', `a restart may undo this change: ${why}`, { definite: false });
  }

  /**
   * Raises the cluster level to the highest that this program supports. Throws INVALID_ARGUMENT if it is held or nodes
   * are behind, and UNAVAILABLE while a new leader has not yet seen every AllocSvr.
   */
  async raise({ reason }: { readonly reason: string }): Promise<void> {
    const { hold } = this.#notes;
    this.#port.requireLeading();
    if (this.#port.level() >= this.#knownLevel) return;
    if (hold !== undefined)
      throw refusal(`the level is held (${hold.reason}): 'seqctl cluster level release' ends that`);
    this.#requireAllocsSeen();
    const behind = this.#behind(this.#knownLevel);
    if (behind.length > 0)
      throw refusal(`the level stays at ${this.#port.level()}: ${behind.join(', ')}. Upgrade or remove them first`);
    const { result } = await this.#port.propose(this.#raiseCommand(reason));
    // A concurrent request may have raised it already.
    if (result.type === 'refused' && this.#port.level() < this.#knownLevel) throw refusalError(result);
  }

  /** Describes each store and running AllocSvr that does not support `level`, and each store that has sent no hello. */
  #behind(level: number): readonly string[] {
    const stores = this.#port.peers().flatMap(({ name, knownLevel }) => {
      if (knownLevel === undefined) return [`${name} was not heard since this store started`];
      return knownLevel < level ? [`${name} knows levels up to ${knownLevel}`] : [];
    });
    const nowMs = this.#clock.nowMs();
    const allocs = this.#port.allocs().flatMap(({ id, incarnation }) => {
      const reported = this.#allocLevels.get(incarnation);
      const isBehind = reported !== undefined && reported.knownLevel < level && nowMs - reported.atMs < ALLOC_SEEN_MS;
      return isBehind ? [`${id} knows levels up to ${reported.knownLevel}`] : [];
    });
    return [...stores, ...allocs];
  }

  /** Resolves when pending writes have finished. */
  async stop(): Promise<void> {
    await this.#saving;
  }

  #raiseCommand(reason: string, servedAtMs = this.#clock.wallMs()): Command {
    const age = this.#port.level() < AGE_LEVEL ? { age: this.#port.ageOrigin(Math.round(servedAtMs)) } : {};
    return { type: 'raiseLevel', level: this.#knownLevel, ...age, reason, atMs: this.#clock.wallMs() };
  }

  /** The next check retries a failed proposal. */
  async #raiseAutomatically({ reason }: { readonly reason: string }): Promise<void> {
    if (this.#isRaising) return;
    this.#isRaising = true;
    try {
      await this.#port.propose(this.#raiseCommand(reason));
    } catch (error) {
      if (!(error instanceof SeqError)) this.#onFatal(error);
    } finally {
      this.#isRaising = false;
    }
  }

  #isOlderSeen(nowMs: number): boolean {
    const isStoreSeen = this.#port
      .peers()
      .some(({ isConnected, knownLevel = 0 }) => isConnected && knownLevel < this.#knownLevel);
    return (
      isStoreSeen ||
      [...this.#allocLevels.values()].some(
        ({ knownLevel, atMs }) => knownLevel < this.#knownLevel && nowMs - atMs < ALLOC_SEEN_MS,
      )
    );
  }

  /** Throws UNAVAILABLE while a new leader may be unaware of a running AllocSvr that does not support the new level. */
  #requireAllocsSeen(): void {
    const levels = this.#port.allocs().map(({ incarnation }) => this.#allocLevels.get(incarnation)?.knownLevel ?? 0);
    // An incarnation never changes its program, so there is nothing to wait for once all have reported the level.
    if (levels.every((level) => level >= this.#knownLevel)) return;
    const nowMs = this.#clock.nowMs();
    const leftMs = Math.max(0, (this.#leadsSinceMs ?? nowMs) + ALLOC_SEEN_MS - nowMs);
    if (leftMs === 0) return;
    throw new SeqError(
      'UNAVAILABLE',
      'this store has just become the leader and has not heard from every AllocSvr yet',
      {
        definite: true,
        retryAfterMs: Math.ceil(leftMs),
      },
    );
  }

  /** Forgets superseded incarnations. */
  #forgetAllocs(): void {
    const current = new Set(this.#port.allocs().map(({ incarnation }) => incarnation));
    for (const incarnation of this.#allocLevels.keys())
      if (!current.has(incarnation)) this.#allocLevels.delete(incarnation);
  }

  #countQuiet(quietMs: number): void {
    this.#notes = { ...this.#notes, quietMs };
    if (this.#isQuietWorthSaving) void this.#save();
  }

  get #isQuietWorthSaving(): boolean {
    const { quietMs } = this.#notes;
    return quietMs < this.#savedQuietMs || quietMs - this.#savedQuietMs >= SAVE_QUIET_EVERY_MS;
  }

  /** Serialises the writes. Resolves with the reason if this one fails, which leaves the notes in memory. */
  #save(): Promise<string | undefined> {
    const notes = this.#notes;
    this.#savedQuietMs = notes.quietMs;
    this.#saving = this.#saving
      .then(() => this.#file.write(notes))
      .then(
        () => undefined,
        (error: unknown) => {
          const why = `${NOTES_FILE_NAME} was not saved: ${messageOf(error)}`;
          this.#observe({ type: 'fileNotUpdated', why });
          return why;
        },
      );
    return this.#saving;
  }
}

function refusal(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message, { definite: true });
}

/**
 * Keeps the notes in a separate file of the data directory. Unreadable notes count as a hold, because they may have
 * contained one.
 */
export function levelNotesFile(dataDir: string): LevelNotesFile {
  const path = join(dataDir, NOTES_FILE_NAME);
  return {
    async read() {
      try {
        const notes = parse(JSON.parse(await readFile(path, 'utf8')));
        if (notes !== undefined) return notes;
        return unreadable(`${NOTES_FILE_NAME} has missing or invalid fields`);
      } catch (error) {
        if (hasCode(error, 'ENOENT')) return NO_LEVEL_NOTES;
        return unreadable(`${NOTES_FILE_NAME} cannot be read: ${messageOf(error)}`);
      }
    },
    async write({ number, hold, quietMs }) {
      await writeFileDurably(path, `${JSON.stringify({ format: 1, number, hold, quietMs }, undefined, 2)}\n`);
    },
  };
}

function unreadable(reason: string): LevelNotes {
  return { number: 0, hold: { reason, sinceMs: 0 }, quietMs: 0 };
}

function parse(value: unknown): LevelNotes | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const { number, hold, quietMs } = value as Partial<Record<string, unknown>>;
  const isHold =
    hold === undefined || (typeof hold === 'object' && hold !== null && 'reason' in hold && 'sinceMs' in hold);
  return isCount(number) && isCount(quietMs) && isHold
    ? { number, quietMs, hold: hold as LevelHold | undefined }
    : undefined;
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && Number(value) >= 0;
}
