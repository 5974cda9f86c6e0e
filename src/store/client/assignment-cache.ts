import type { Clock } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import { parseAllocId } from '../../model/ids.ts';
import { totalSectionCountOf } from '../../model/keys.ts';
import { isNewer, isSame, type Version } from '../../model/version.ts';
import type { WindowRange } from '../../model/window.ts';
import { versionFromWire, versionToWire } from '../../rpc/codec/model.ts';
import type * as wire from '../../rpc/gen/seqsvr/v1/store.ts';
import { SECTIONS_PER_WINDOW_BLOCK } from '../../rpc/limits.ts';
import { type Assignment, assignmentFromWire } from './types.ts';

/** Each pass reads only what changed during the previous one, so a few passes reach one that no change interrupts. */
const PASSES_MAX = 16;

/** The windows of each block. */
type Blocks = (readonly WindowRange[])[];

/** Sends one Load. Rejects with a SeqError. */
type LoadPage = (query: wire.WindowQuery) => Promise<wire.Assignment | undefined>;

/**
 * Builds one incarnation's complete assignments from replies that carry only the changed windows. A window that did not
 * change stays the same object, which lets the AllocSvr skip it.
 */
export class AssignmentCache {
  readonly #clock: Pick<Clock, 'defer'>;
  readonly #load: LoadPage;
  /** The newest complete assignment that was built from pages. */
  #known: { readonly assignment: Assignment; readonly blocks: Blocks } | undefined;
  #catchingUp: Promise<Assignment> | undefined;

  constructor(clock: Pick<Clock, 'defer'>, load: LoadPage) {
    this.#clock = clock;
    this.#load = load;
  }

  /** The query to send with a request. */
  get query(): wire.WindowQuery {
    return queryOf(this.#version, 0);
  }

  /**
   * Returns an assignment that is at least as new as the reply. Returns a promise only if further pages must be loaded.
   * Throws PROTOCOL for an invalid reply, and rejects with the SeqError of a failed Load.
   */
  complete(reply: wire.Assignment | undefined): Assignment | Promise<Assignment> {
    if (reply?.page === undefined) return rejectUnpaged(reply);
    const { page } = reply;
    const version = versionOf(reply);
    const known = this.#known;
    if (known !== undefined && !isNewer(version, known.assignment.table.version)) return known.assignment;
    // The changes since an older version include those since ours. The changes since a newer version do not.
    const isEnough =
      page.since === undefined ||
      (known !== undefined && !isNewer(versionFromWire(page.since), known.assignment.table.version));
    if (!isEnough || page.nextBlock !== 0) return this.#catchUpTo(version);
    const blocks = [...(known?.blocks ?? [])];
    const part = assignmentFromWire(reply);
    replaceBlocks(blocks, part, page);
    return this.#keep(part, blocks);
  }

  get #version(): Version | undefined {
    return this.#known?.assignment.table.version;
  }

  /** All replies share one catch-up. If it began before `version` existed, the next one reaches that version. */
  async #catchUpTo(version: Version): Promise<Assignment> {
    for (let attempt = 0; attempt < 2; attempt++) {
      this.#catchingUp ??= this.#catchUp().finally(() => {
        this.#catchingUp = undefined;
      });
      const assignment = await this.#catchingUp;
      if (!isNewer(version, assignment.table.version)) return assignment;
    }
    throw new SeqError('UNAVAILABLE', 'the leader returned an older routing table than an earlier reply');
  }

  /** Pages of different versions are not a consistent table, so the last pass must see one version throughout. */
  async #catchUp(): Promise<Assignment> {
    const blocks = [...(this.#known?.blocks ?? [])];
    let since = this.#version;
    for (let pass = 0; pass < PASSES_MAX; pass++) {
      let first: Version | undefined;
      let part: Assignment;
      let firstBlock = 0;
      do {
        const reply = await this.#load(queryOf(since, firstBlock));
        part = assignmentFromWire(reply);
        if (reply?.page === undefined) return rejectUnpaged(reply);
        const { nextBlock } = reply.page;
        if (nextBlock !== 0 && nextBlock <= firstBlock)
          throw new SeqError('PROTOCOL', `the page from block ${firstBlock} continues at ${nextBlock}`);
        replaceBlocks(blocks, part, reply.page);
        first ??= part.table.version;
        firstBlock = nextBlock;
      } while (firstBlock !== 0);
      // Adopting many windows takes a turn of its own.
      await new Promise<void>((resolve) => this.#clock.defer(resolve));
      if (isSame(first, part.table.version)) return this.#keep(part, blocks);
      since = first;
    }
    throw new SeqError('UNAVAILABLE', `the windows changed during each of ${PASSES_MAX} attempts to read them`);
  }

  #keep(part: Assignment, blocks: Blocks): Assignment {
    if (this.#known !== undefined && !isNewer(part.table.version, this.#known.assignment.table.version))
      return this.#known.assignment;
    // A set has at most about 4,000 blocks, so they fit an argument list. flat() takes twenty times as long.
    const assignment = { ...part, windows: ([] as WindowRange[]).concat(...blocks) };
    this.#known = { assignment, blocks };
    return assignment;
  }
}

function rejectUnpaged(reply: wire.Assignment | undefined): never {
  // Parsing names the more specific causes.
  assignmentFromWire(reply);
  throw new SeqError('PROTOCOL', 'an assignment without a page');
}

function versionOf({ routing }: wire.Assignment): Version {
  if (routing?.version === undefined) throw new SeqError('PROTOCOL', 'an assignment without a routing version');
  return versionFromWire(routing.version);
}

function queryOf(since: Version | undefined, firstBlock: number): wire.WindowQuery {
  return { since: since && versionToWire(since), firstBlock, knownLevel: NEWEST_LEVEL };
}

/** Throws PROTOCOL unless the blocks lie within the set and each window lies within one of them. */
function replaceBlocks(blocks: Blocks, { table, windows }: Assignment, page: wire.WindowPage): void {
  const blockOf = (section: number): number => Math.floor(section / SECTIONS_PER_WINDOW_BLOCK);
  const blockCount = blockOf(totalSectionCountOf(table) - 1) + 1;
  while (blocks.length < blockCount) blocks.push([]);
  const changed = new Map(page.blocks.map((block): [number, WindowRange[]] => [block, []]));
  for (const window of windows) {
    const { firstSection, sectionCount } = window;
    const own = changed.get(blockOf(firstSection));
    if (own === undefined || blockOf(firstSection + sectionCount - 1) !== blockOf(firstSection))
      throw new SeqError(
        'PROTOCOL',
        `the window of sections ${firstSection}+${sectionCount} is not within a block of its page`,
      );
    own.push(window);
  }
  for (const { block, nextAllocId } of page.leaving) {
    const move = { leaving: true, next: parseAllocId(nextAllocId) };
    // A leading spread that gains a field would make V8 create a hidden class for each window.
    changed.set(block, blocks[block]?.map((window) => Object.assign({}, window, move)) ?? []);
  }
  for (const [block, own] of changed) {
    if (block >= blockCount)
      throw new SeqError('PROTOCOL', `a page lists block ${block}, but the set has ${blockCount}`);
    blocks[block] = own;
  }
}
