import { open, readFile, rename } from 'node:fs/promises';
import { join } from 'node:path';
import type { Clock } from '../base/clock.js';
import { hasCode, messageOf, SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { AllocId, Incarnation } from '../model/ids.js';
import type { StoreEvent } from './events.js';
import type { Command } from './state/command.js';
import type { Result } from './state/result.js';
import { syncDirectory } from './storage/data-dir.js';
import { refusalError } from './state/result.js';

/** The level rises by itself once nobody of an older level was seen for so many ms of the cluster's running time. */
export const RISES_AFTER_MS = 24 * 3_600_000;
/** What is counted of it is written down this often, in ms: so much may be counted again after a restart of all stores. */
const SAVE_QUIET_EVERY_MS = 600_000;
/** An AllocSvr counts as running for so many ms after its last renewal, and a new leader knows all of them after as long. */
const ALLOC_SEEN_MS = 10_000;
/** Between two looks no more than this counts as running time, in ms: a paused process has seen nobody. */
const LOOK_MAX_MS = 5_000;

/** A store of the cluster, this one left out. */
export interface LevelPeer {
  readonly name: string;
  /** Undefined: it was not heard since this process began. */
  readonly knownLevel: number | undefined;
  readonly isConnected: boolean;
}

/** What the keeper needs of its node. */
export interface LevelPort {
  /** The committed level, as applied here. */
  level(): number;
  isLeading(): boolean;
  peers(): readonly LevelPeer[];
  /** AllocSvrs that are part of the set, each with its newest run. */
  allocs(): readonly { readonly id: AllocId; readonly incarnation: Incarnation }[];
  /** Throws NOT_LEADER, with where to go, unless this node leads. */
  requireLeading(): void;
  propose(command: Command): Promise<{ readonly result: Result }>;
}

/**
 * Raises the cluster's level when everybody is ready for it. Until then nothing may be written that 0.1.0 does not read, so what is remembered here, a
 * hold and the time that passed without older nodes, is in a file of each store and travels between the stores that know levels.
 */
export class LevelKeeper {
  readonly #port: LevelPort;
  /** The newest level that this program knows. */
  readonly #knownLevel: number;
  readonly #clock: Clock;
  readonly #file: LevelNotesFile;
  readonly #observe: Observer<StoreEvent>;
  readonly #onFatal: (error: unknown) => void;
  /** The newest level that each AllocSvr knows, by its run, and when it said so. */
  readonly #heard = new Map<Incarnation, { readonly knownLevel: number; readonly atMs: number }>();
  #notes: LevelNotes = NO_LEVEL_NOTES;
  #savedQuietMs = 0;
  #lookedAtMs: number;
  #leadsSinceMs: number | undefined;
  #isRaising = false;
  #saving: Promise<void> = Promise.resolve();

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
    this.#lookedAtMs = options.clock.nowMs();
  }

  get notes(): LevelNotes {
    return this.#notes;
  }

  /** Milliseconds until the level rises by itself; undefined when it does not: it is as high as this program knows, it is held, or this node does not lead. */
  get risesInMs(): number | undefined {
    if (this.#port.level() >= this.#knownLevel || this.#notes.hold !== undefined || !this.#port.isLeading()) return undefined;
    return Math.max(0, RISES_AFTER_MS - this.#notes.quietMs);
  }

  /**
   * A register or a renewal. Throws PERMISSION_DENIED for an AllocSvr that does not know the cluster's level: it would not understand what it is told.
   * `knownLevel`: 0 for a program that says nothing of levels.
   */
  admitAlloc({ allocId, incarnation }: { readonly allocId: AllocId; readonly incarnation: Incarnation }, knownLevel: number): void {
    const level = this.#port.level();
    if (knownLevel < level) throw new SeqError('PERMISSION_DENIED', tooOld(allocId, knownLevel, level));
    this.#heard.set(incarnation, { knownLevel, atMs: this.#clock.nowMs() });
  }

  /** For every store, once a second. */
  look(): void {
    const nowMs = this.#clock.nowMs();
    const passedMs = Math.min(LOOK_MAX_MS, nowMs - this.#lookedAtMs);
    this.#lookedAtMs = nowMs;
    const [isLeading, level] = [this.#port.isLeading(), this.#port.level()];
    this.#leadsSinceMs = isLeading ? (this.#leadsSinceMs ?? nowMs) : undefined;
    if (!isLeading || level >= this.#knownLevel) return;
    this.#forgetAllocs();
    this.#countQuiet(this.#isOlderSeen(nowMs) ? 0 : this.#notes.quietMs + passedMs);
    if (this.risesInMs === 0) void this.#rise({ reason: 'nobody of an older level was seen for 24 h' });
  }

  /** What another store remembers. Its count of quiet time is taken from the leader alone. */
  take(notes: LevelNotes, { isLeader }: { readonly isLeader: boolean }): void {
    const { number, hold } = notes.number > this.#notes.number ? notes : this.#notes;
    const isNews = number !== this.#notes.number;
    const quietMs = isLeader ? notes.quietMs : this.#notes.quietMs;
    this.#notes = { number, hold, quietMs };
    if (isNews || this.#isQuietWorthSaving) void this.#save();
  }

  /** Keeps the level where it is, or lets it rise again. Resolves when that is on this node's disk; the others hear of it within a second. */
  async hold({ reason, isOver }: { readonly reason: string; readonly isOver: boolean }): Promise<void> {
    const hold = isOver ? undefined : { reason, sinceMs: Math.round(this.#clock.wallMs()) };
    this.#notes = { ...this.#notes, number: this.#notes.number + 1, hold };
    this.#observe({ type: isOver ? 'levelReleased' : 'levelHeld', reason });
    await this.#save();
  }

  /**
   * Raises the cluster to the newest level that this program knows. Throws INVALID_ARGUMENT while the level is held or somebody is behind, with who, and
   * UNAVAILABLE while a new leader does not know yet.
   */
  async raise({ reason }: { readonly reason: string }): Promise<void> {
    const { hold } = this.#notes;
    this.#port.requireLeading();
    if (this.#port.level() >= this.#knownLevel) return;
    if (hold !== undefined) throw refusal(`the level is held (${hold.reason}): 'seqctl cluster level release' ends that`);
    this.#requireInformed();
    const behind = this.behind(this.#knownLevel);
    if (behind.length > 0) throw refusal(`the level stays at ${this.#port.level()}: ${behind.join(', ')}. Upgrade or remove them first`);
    const { result } = await this.#port.propose(this.#raising(reason));
    // Another one may have raised it in the same moment.
    if (result.type === 'refused' && this.#port.level() < this.#knownLevel) throw refusalError(result);
  }

  /** Who does not know a level, or was not heard: a phrase for each. Of AllocSvrs those that are running. */
  behind(level: number): readonly string[] {
    const stores = this.#port.peers().flatMap(({ name, knownLevel }) => {
      if (knownLevel === undefined) return [`${name} was not heard since this store started`];
      return knownLevel < level ? [`${name} ${programOf(knownLevel)}`] : [];
    });
    const nowMs = this.#clock.nowMs();
    const allocs = this.#port.allocs().flatMap(({ id, incarnation }) => {
      const heard = this.#heard.get(incarnation);
      const isBehind = heard !== undefined && heard.knownLevel < level && nowMs - heard.atMs < ALLOC_SEEN_MS;
      return isBehind ? [`${id} ${programOf(heard.knownLevel)}`] : [];
    });
    return [...stores, ...allocs];
  }

  /** Throws INVALID_ARGUMENT, with who is behind, unless the cluster has risen to `level`. `what` needs it. */
  requireLevel(level: number, what: string): void {
    if (this.#port.level() >= level) return;
    const behind = this.behind(level);
    const way = behind.length > 0 ? `${behind.join(', ')}: upgrade them first` : "every node knows it: 'seqctl cluster level raise' raises it";
    throw refusal(`${what} needs level ${level} of the cluster, and it is at ${this.#port.level()}. ${way}`);
  }

  /** Resolves when the disk is quiet. */
  async stop(): Promise<void> {
    await this.#saving;
  }

  #raising(reason: string): Command {
    return { type: 'raiseLevel', level: this.#knownLevel, reason, atMs: this.#clock.wallMs() };
  }

  /** What fails is due again at the next look. */
  async #rise({ reason }: { readonly reason: string }): Promise<void> {
    if (this.#isRaising) return;
    this.#isRaising = true;
    try {
      await this.#port.propose(this.#raising(reason));
    } catch (error) {
      if (!(error instanceof SeqError)) this.#onFatal(error);
    } finally {
      this.#isRaising = false;
    }
  }

  #isOlderSeen(nowMs: number): boolean {
    const isStoreSeen = this.#port.peers().some(({ isConnected, knownLevel = 0 }) => isConnected && knownLevel < this.#knownLevel);
    return isStoreSeen || [...this.#heard.values()].some(({ knownLevel, atMs }) => knownLevel < this.#knownLevel && nowMs - atMs < ALLOC_SEEN_MS);
  }

  #requireInformed(): void {
    const leftMs = (this.#leadsSinceMs ?? this.#clock.nowMs()) + ALLOC_SEEN_MS - this.#clock.nowMs();
    if (leftMs <= 0) return;
    throw new SeqError('UNAVAILABLE', 'this store leads since a moment and has not heard from every AllocSvr yet', {
      definite: true,
      retryAfterMs: Math.ceil(leftMs),
    });
  }

  /** Superseded runs say nothing any more. */
  #forgetAllocs(): void {
    const current = new Set(this.#port.allocs().map(({ incarnation }) => incarnation));
    for (const incarnation of this.#heard.keys()) if (!current.has(incarnation)) this.#heard.delete(incarnation);
  }

  #countQuiet(quietMs: number): void {
    this.#notes = { ...this.#notes, quietMs };
    if (this.#isQuietWorthSaving) void this.#save();
  }

  get #isQuietWorthSaving(): boolean {
    const { quietMs } = this.#notes;
    return quietMs < this.#savedQuietMs || quietMs - this.#savedQuietMs >= SAVE_QUIET_EVERY_MS;
  }

  /** One write after the other. A disk that fails ends the process, as everywhere. */
  #save(): Promise<void> {
    const notes = this.#notes;
    this.#savedQuietMs = notes.quietMs;
    this.#saving = this.#saving.then(() => this.#file.write(notes)).catch(this.#onFatal);
    return this.#saving;
  }
}

function programOf(knownLevel: number): string {
  return knownLevel === 0 ? 'runs 0.1.0' : `runs a program that knows levels up to ${knownLevel}`;
}

/** What a node is told that does not know the cluster's level. */
export function tooOld(name: string, knownLevel: number, level: number): string {
  return `the cluster has risen to level ${level}, and ${name} ${programOf(knownLevel)}: start it with the program of the others ('seqctl cluster version')`;
}

function refusal(message: string): SeqError {
  return new SeqError('INVALID_ARGUMENT', message, { definite: true });
}

const NAME = 'cluster-level.json';

/** Characters of the reason for a hold. */
export const HOLD_REASON_MAX = 300;

/** What a store remembers of the cluster's level outside of the log. */
export interface LevelNotes {
  /** Counts holds and releases: of two notes the one with the higher number says whether the level is held. */
  readonly number: number;
  /** Undefined: the level may rise. */
  readonly hold: LevelHold | undefined;
  /** How long the cluster has run without a node of an older level, in ms. */
  readonly quietMs: number;
}

export interface LevelHold {
  /** Who, and why. */
  readonly reason: string;
  /** Unix time in ms. */
  readonly sinceMs: number;
}

/** Where they are kept. */
export interface LevelNotesFile {
  read(): Promise<LevelNotes>;
  /** Resolves when they are on disk, whole. */
  write(notes: LevelNotes): Promise<void>;
}

export const NO_LEVEL_NOTES: LevelNotes = { number: 0, hold: undefined, quietMs: 0 };

/** In the data directory, beside what 0.1.0 knows there. Notes that cannot be read hold the level: somebody wanted something. */
export function levelNotesFile(dataDir: string): LevelNotesFile {
  const path = join(dataDir, NAME);
  return {
    async read() {
      try {
        const notes = parse(JSON.parse(await readFile(path, 'utf8')));
        if (notes !== undefined) return notes;
        return unreadable(`${NAME} does not say what it should`);
      } catch (error) {
        if (hasCode(error, 'ENOENT')) return NO_LEVEL_NOTES;
        if (error instanceof SyntaxError) return unreadable(`${NAME} cannot be read: ${messageOf(error)}`);
        throw error;
      }
    },
    async write({ number, hold, quietMs }) {
      const file = await open(`${path}.new`, 'w');
      try {
        await file.writeFile(`${JSON.stringify({ format: 1, number, hold, quietMs }, undefined, 2)}\n`);
        await file.sync();
      } finally {
        await file.close();
      }
      await rename(`${path}.new`, path);
      await syncDirectory(dataDir);
    },
  };
}

/** For a node without a folder, such as one of a simulation. */
export function levelNotesInMemory(): LevelNotesFile {
  let kept = NO_LEVEL_NOTES;
  return {
    read: () => Promise.resolve(kept),
    write(notes) {
      kept = notes;
      return Promise.resolve();
    },
  };
}

function unreadable(reason: string): LevelNotes {
  return { number: 0, hold: { reason, sinceMs: 0 }, quietMs: 0 };
}

function parse(value: unknown): LevelNotes | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const { number, hold, quietMs } = value as Partial<Record<string, unknown>>;
  const isHold = hold === undefined || (typeof hold === 'object' && hold !== null && 'reason' in hold && 'sinceMs' in hold);
  return isCount(number) && isCount(quietMs) && isHold ? { number, quietMs, hold: hold as LevelHold | undefined } : undefined;
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && Number(value) >= 0;
}
