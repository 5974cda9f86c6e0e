import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { OwnedSections } from '../../src/alloc/counters/owned-sections.js';
import { SectionAllocator } from '../../src/alloc/counters/section-allocator.js';
import { HandoffCoordinator } from '../../src/alloc/handoff/handoff.js';
import type { PullCounters } from '../../src/alloc/handoff/receiver.js';
import { type CounterChunk, HandoffSender } from '../../src/alloc/handoff/sender.js';
import { assert } from '../../src/base/assert.js';
import { systemClock as clock } from '../../src/base/clock.js';
import { DEFAULT_GEOMETRY } from '../../src/model/geometry.js';
import { type AllocId, type Epoch, type Seq, type Slot, toSectionId } from '../../src/model/ids.js';
import {
  DEFAULT_KEY_SLOT_COUNT,
  KEY_SECRET_BYTES,
  type KeySlots,
  keySectionCountOf,
  keySlotOf,
  makeKeySlots,
  showKeySlots,
} from '../../src/model/keys.js';
import type { WindowRange } from '../../src/model/window.js';
import { SeededRandom } from '../unit/seeded-random.js';
import { measureLive } from './keys-live.js';

const USAGE = `Usage: npm run bench:keys -- [--slots N] [--keys N,N,... | --live]

Hashes keys into the counters of one AllocSvr, in this process and without a network, and hands them to a successor.
Prints how many keys share a counter, the memory in use (heap and buffers), and what the handoff takes.
--live measures real AllocSvrs instead: memory, a drain with 1,000,000 keys, and the rate beside that of uids.`;
const COLUMNS = ['keys', 'shared, computed', 'shared, counted', 'memory MB', 'bytes a key', 'handoff ms', 'longest turn ms', 'successor MB'];
const FIRST_WINDOW = { firstSection: toSectionId(0), epoch: 1 as Epoch, base: 0n as Seq, maxSeq: (2n ** 31n) as Seq, leaving: false };
const OWNER = { from: 'owner' as AllocId, fromAddress: 'owner:1' };
const LONE_UID_COUNT = 5_000;

interface Shape {
  readonly uidCount: number;
  readonly isKeySection: boolean;
}

async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      slots: { type: 'string', default: String(DEFAULT_KEY_SLOT_COUNT) },
      keys: { type: 'string', default: '1000,10000,100000,1000000,10000000' },
      live: { type: 'boolean', default: false },
      row: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) return console.log(USAGE);
  if (!/^[1-9]\d*(,[1-9]\d*)*$/.test(values.keys)) throw new Error(`--keys must be positive whole numbers, got '${values.keys}'`);
  setFlagsFromString('--expose-gc');
  const slots = makeKeySlots(Number(values.slots), randomBytes(KEY_SECRET_BYTES));
  if (values.live) return measureLive(slots.slotCount);
  if (values.row) return console.log((await measureKeys(slots, Number(values.keys))).map(cell).join('  '));
  console.log(`${showKeySlots(slots)}, at most ${megabytes(4 * slots.slotCount)} MB of 4-byte counters\n\n${COLUMNS.map(cell).join('  ')}`);
  // Each row has a process of its own, because the garbage of one row would lower the memory of the next.
  for (const keyCount of values.keys.split(',')) {
    execFileSync(process.execPath, [fileURLToPath(import.meta.url), '--row', '--slots', values.slots, '--keys', keyCount], { stdio: 'inherit' });
  }
  const [first, withMore] = [await measureLoneUids(1), await measureLoneUids(21)];
  console.log(`\nthe first uid of a section: ${first.toFixed(0)} bytes; each further lone uid: ${((withMore - first) / 20).toFixed(0)} bytes`);
}

async function measureKeys(slots: KeySlots, keyCount: number): Promise<string[]> {
  const shape = { uidCount: slots.slotsPerSection, isKeySection: true };
  const keySlots = new Uint32Array(keyCount).map((_, at) => keySlotOf(slots, Buffer.from(`inbox/${at}`)));
  const allocatorOf = (sections: OwnedSections, keySlot: number) => sections.get(toSectionId(Math.floor(keySlot / shape.uidCount)))!;
  const successor = sectionsOf(shape);
  const emptyBytes = await bytesInUse();
  const owner = sectionsOf(shape);
  owner.adopt([{ ...FIRST_WINDOW, sectionCount: keySectionCountOf(slots) }]);
  for (const keySlot of keySlots) allocatorOf(owner, keySlot).take((keySlot % shape.uidCount) as Slot, 1);
  const ownerBytes = (await bytesInUse()) - emptyBytes;
  const { tookMs, longestTurnMs } = await timeTurns(() => handOff({ owner, successor, shape }));
  owner.adopt([]);
  // Each key took one number, so a counter above 1 is shared.
  const countShared = () => keySlots.reduce((sum, at) => sum + Number(allocatorOf(successor, at).current((at % shape.uidCount) as Slot).seq > 1n), 0);
  const sharedCount = countShared();
  const successorBytes = (await bytesInUse()) - emptyBytes;
  assert(successor.count > 0 && keySlots.length === keyCount, 'both stay alive until they are measured');
  const shares = [1 - (1 - 1 / slots.slotCount) ** (keyCount - 1), sharedCount / keyCount].map((share) => `${(100 * share).toFixed(3)} %`);
  const figures = [ownerBytes / keyCount, tookMs, longestTurnMs].map((figure) => figure.toFixed(0));
  return [String(keyCount), ...shares, megabytes(ownerBytes), ...figures, megabytes(successorBytes)];
}

/** Returns the bytes of a uid section in which `count` uids are used, each alone on its page. */
async function measureLoneUids(count: number): Promise<number> {
  const emptyBytes = await bytesInUse();
  const sections = sectionsOf({ uidCount: DEFAULT_GEOMETRY.uidsPerSection, isKeySection: false });
  sections.adopt([{ ...FIRST_WINDOW, sectionCount: LONE_UID_COUNT }]);
  for (let section = 0; section < LONE_UID_COUNT; section++) {
    for (let at = 0; at < count; at++) sections.get(toSectionId(section))!.take((at * 4_096) as Slot, 1);
  }
  return ((await bytesInUse()) - emptyBytes) / sections.count;
}

function sectionsOf(shape: Shape): OwnedSections {
  const raiser = { due: () => undefined, active: () => undefined };
  return new OwnedSections({
    open: ({ epoch, base, maxSeq }, section, installed) =>
      new SectionAllocator({ ...shape, section, epoch, base, maxSeq, raiseBy: 10_000n, installed, clock, raiser }),
  });
}

/** Copies all sections and then grants them in one table, which is the most work that one turn can get. */
async function handOff({ owner, successor, shape }: { owner: OwnedSections; successor: OwnedSections; shape: Shape }): Promise<void> {
  const id = 'successor' as AllocId;
  const seal = (sealed: readonly SectionAllocator[]): void => {
    for (const allocator of sealed) {
      allocator.seal({ handsOff: true });
      sender.keep(allocator.sealedCounters());
    }
  };
  const sender = new HandoffSender({ clock, allocatorOf: (section) => owner.at(section), isLeavingTo: () => true, seal, onDropped: () => undefined });
  const pull: PullCounters = (_, sections, handlers) => {
    const write = async ({ pages, sealed }: CounterChunk): Promise<void> => {
      handlers.onPages(pages);
      handlers.onSealed(sealed);
    };
    return sender.pull({ allocId: id, sections }, { write, isCancelled: () => false });
  };
  const observe = ({ type }: { readonly type: string }): void => assert(type === 'handoffInstalled', 'no handoff falls back');
  const layout = { uidCountOf: () => shape.uidCount, isKeySection: () => shape.isKeySection };
  const coordinator = new HandoffCoordinator({
    ...layout,
    id,
    clock,
    random: new SeededRandom(1),
    observe,
    sections: successor,
    pull,
    seal,
    saved: undefined,
  });
  const allocators = owner.openAllocators();
  coordinator.adopted(
    { incoming: allocators.map(({ section, epoch }) => ({ ...OWNER, firstSection: section, sectionCount: 1, epoch })) },
    () => 1 as Epoch,
  );
  while (allocators.some(({ isOpen }) => isOpen)) await nextTurn();
  successor.adopt(allocators.map(grantAfter));
  coordinator.adopted({ incoming: [] }, () => 2 as Epoch);
  while (coordinator.installingCount > 0) await nextTurn();
  coordinator.stop();
}

function grantAfter({ section, epoch, trueMax, digest }: SectionAllocator): WindowRange {
  return { ...FIRST_WINDOW, firstSection: section, sectionCount: 1, epoch: 2 as Epoch, base: trueMax, handoff: { ...OWNER, epoch, digest: digest! } };
}

async function timeTurns(run: () => Promise<void>): Promise<{ tookMs: number; longestTurnMs: number }> {
  const startMs = performance.now();
  let [lastMs, longestTurnMs] = [startMs, 0];
  const onTurn = (): void => {
    longestTurnMs = Math.max(longestTurnMs, performance.now() - lastMs);
    lastMs = performance.now();
    immediate = setImmediate(onTurn);
  };
  let immediate = setImmediate(onTurn);
  await run();
  await nextTurn();
  clearImmediate(immediate);
  return { tookMs: performance.now() - startMs, longestTurnMs };
}

async function bytesInUse(): Promise<number> {
  // Buffers are freed only after a few collections.
  for (let times = 0; times < 4; times++) {
    await nextTurn();
    runInNewContext('gc()');
  }
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

function megabytes(bytes: number): string {
  return (bytes / 1e6).toFixed(1);
}

function cell(text: string, column: number): string {
  return text.padStart(Math.max(9, COLUMNS[column]!.length));
}

await main();
