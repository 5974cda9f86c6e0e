import { every } from '../base/clock.js';
import { formatAge } from '../base/duration.js';
import { inSlices, type Steps } from '../base/slices.js';
import type { StoreNode } from '../store/node.js';
import { GrowthMeter } from '../store/snapshot/growth.js';
import { jump } from '../store/snapshot/jump.js';
import { applyAll } from '../store/snapshot/recover.js';
import { LastRunFile } from '../store/storage/last-run.js';
import type { OpenedStorage } from '../store/storage/raft-storage.js';
import { RefusedError } from './exit.js';
import type { ProcessContext } from './process.js';

export const SAVE_TIME_EVERY_MS = 60_000;
/** Data up to this age counts as that of an ordinary crash. */
export const YOUNG_MAX_MS = 2 * SAVE_TIME_EVERY_MS;
/** Limits the harm of a wrong clock. */
export const AGE_MAX_MS = 365 * 86_400_000;
/** Ceilings rise in steps, so only an hour shows a low rate. */
const SAVES_PER_SAMPLE = 60;

interface OldDataOptions extends Pick<ProcessContext, 'clock' | 'log'> {
  /** The store's directory. */
  readonly dataDir: string;
  /** Numbers for each second of age. 0 adds nothing. */
  readonly jumpRate: number;
}

/**
 * Protects a single node that starts from an old snapshot of its running disk. Such data looks like a crash followed by
 * a long outage, and a crash may leave gaps, so in both cases every counter jumps by the age of the data.
 */
export class OldDataGuard {
  readonly #options: OldDataOptions;
  readonly #file: LastRunFile;
  readonly #growth = new GrowthMeter();
  #warnedRate: number;
  #isSaving = false;

  constructor(options: OldDataOptions) {
    this.#options = options;
    this.#file = new LastRunFile(options.dataDir);
    this.#warnedRate = options.jumpRate;
  }

  /** Call under the database's lock, BEFORE the store starts. Throws RefusedError for the data of several members. */
  async prepare(opened: OpenedStorage): Promise<OpenedStorage> {
    const { voters, votersOutgoing, learners } = opened.confState;
    requireSoleMember(new Set([...voters, ...votersOutgoing, ...learners]).size);
    const prepared = this.#options.jumpRate > 0 ? await this.#jumpIfOld(opened) : opened;
    // Only AFTER the jump, or an interrupted start would make the data look young.
    const { clock, log, jumpRate } = this.#options;
    await this.#file.write(clock.wallMs()).catch(async (error: unknown) => {
      // Without an earlier time, a copy of this disk would not jump.
      const isSafe = jumpRate === 0 || ((await this.#file.read()) ?? Infinity) <= clock.wallMs();
      if (!isSafe) throw error;
      log.write('warn', 'timeNotSaved', { error });
    });
    return prepared;
  }

  /** Keeps the saved time current, and warns of counters that outgrow the rate. It ends with the process. */
  watch(node: Pick<StoreNode, 'state'>): void {
    let saveCount = 0;
    every(this.#options.clock, SAVE_TIME_EVERY_MS, () => {
      if (!this.#isSaving) void this.#saveTime();
      if (this.#options.jumpRate > 0 && saveCount++ % SAVES_PER_SAMPLE === 0)
        inSlices(this.#checkGrowth(node), this.#options.clock);
    });
  }

  async #jumpIfOld(opened: OpenedStorage): Promise<OpenedStorage> {
    const { clock, log, jumpRate } = this.#options;
    const [savedMs, wallMs] = [await this.#file.read(), clock.wallMs()];
    const ageMs = wallMs - (savedMs ?? wallMs);
    if (ageMs >= 0 && ageMs <= YOUNG_MAX_MS) return opened;
    const replica = applyAll(opened);
    requireSoleMember(replica.state.members.length);
    // A clean stop releases every section.
    if (replica.state.uniformRanges().every(({ value }) => value.owner === undefined)) return opened;
    const why = doubtAbout(ageMs);
    if (why !== undefined) log.write('warn', 'dataAgeDoubted', { file: this.#file.path, why });
    if (Number.isNaN(ageMs) || ageMs < 0) return opened;
    const bump = BigInt(jumpRate) * BigInt(Math.ceil(Math.min(ageMs, AGE_MAX_MS) / 1000));
    const jumped = await jump(opened, { replica, bump, ageMs, wallMs });
    log.write('warn', 'countersJumped', { age: formatAge(ageMs), jumpRate, bump });
    return jumped;
  }

  async #saveTime(): Promise<void> {
    const { clock, log } = this.#options;
    this.#isSaving = true;
    try {
      await this.#file.write(clock.wallMs());
    } catch (error) {
      // An old time only makes a jump larger.
      log.write('warn', 'timeNotSaved', { error });
    }
    this.#isSaving = false;
  }

  *#checkGrowth({ state }: Pick<StoreNode, 'state'>): Steps<void> {
    const { clock, log, jumpRate } = this.#options;
    yield* this.#growth.sample(state, clock.nowMs());
    const perSecond = (yield* this.#growth.peak())?.maxSeqPerSecond ?? 0;
    if (perSecond <= this.#warnedRate) return;
    this.#warnedRate = perSecond;
    const advice = 'raise --jump-rate, or a start from an old copy of this disk could repeat numbers';
    log.write('warn', 'jumpRateExceeded', { perSecond, jumpRate, advice });
  }
}

/** A member with peers would give them its loopback address, and a jump would fork its log. */
function requireSoleMember(memberCount: number): void {
  if (memberCount <= 1) return;
  throw new RefusedError(
    `this data belongs to a cluster of ${memberCount} stores, and serve runs only a single node; ` +
      "use 'seqsvr start --combined --config STORE --config ALLOC'",
  );
}

function doubtAbout(ageMs: number): string | undefined {
  if (Number.isNaN(ageMs)) return 'the file is damaged, so counters do not jump';
  if (ageMs < 0) return `its time is ${formatAge(-ageMs)} in the future, so counters do not jump; check the clock`;
  if (ageMs > AGE_MAX_MS) return `its time is ${formatAge(ageMs)} ago, of which only a year counts; check the clock`;
  return undefined;
}
