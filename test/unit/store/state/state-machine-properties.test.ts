import { expect } from 'chai';
import * as fc from 'fast-check';
import type { Caller, Command } from '../../../../src/store/state/command.ts';
import type { ApplyResult } from '../../../../src/store/state/state-machine.ts';
import type { Section, StoreState } from '../../../../src/store/state/state.ts';
import { dump, INIT, raiseOf, run, show, TestReplica } from '../../../harness/fixtures/store.ts';
import { randomCommand } from '../../../harness/fixtures/random-command.ts';

/** One number makes one command; the log is in term 2, so that a former term can be wrong. */
const TERM = 2;
const script = fc.array(fc.nat(), { maxLength: 80, size: 'max' });

describe('state machine: properties', function () {
  this.timeout(30_000);

  // Checks invariant 4.
  it('keeps its invariants after each command, and changes nothing when it refuses', async () => {
    const told = new Map<string, number>();
    await fc.assert(
      fc.property(script, (seeds) => {
        const store = begun();
        const windows = new Windows();
        for (const seed of seeds) {
          const command = randomCommand(seed, store.state, TERM);
          const before = dump(store.state);
          const result = store.run(command, TERM);
          told.set(`${command.type} ${result.type}`, (told.get(`${command.type} ${result.type}`) ?? 0) + 1);
          if (result.type === 'refused') expect(dump(store.state)).to.deep.equal(before);
          checkStep(before, store.state, { command, result });
          windows.check(before.sections, store.state.sections, command.type);
          for (const caller of [run('a1'), run('a2'), run('a3')])
            expect(servedBy(store.state, caller)).to.deep.equal(ownedBy(store.state, caller));
        }
      }),
      // One seed for all, so that what must have been seen below was seen. Others: change it.
      { numRuns: 80, seed: 20_261_122 },
    );
    // Without these the property would say little.
    for (const seen of [
      'assign decided',
      'assign refused',
      'planMove decided',
      'raise raises',
      'release released',
      'register refused',
    ])
      expect(told.get(seen), seen).to.be.greaterThan(5);
  });

  it('windowsOf does not merge adjacent sections that differ only in base', () => {
    const [a, b] = [run('a1'), run('a2')];
    const store = TestReplica.with(a, b);
    store.assign(a, 0, 2);
    store.raise(a, raiseOf(0, 1, 1_000n));
    store.assign(b, 0, 2);
    const { maxSeq } = store.section(0);
    store.raise(b, raiseOf(1, 2, maxSeq));
    expect([store.section(0), store.section(1)].map(show)).to.deep.equal([
      `a2 e2 (1000, ${maxSeq}]`,
      `a2 e2 (${store.section(1).base}, ${maxSeq}]`,
    ]);
    expect(store.section(1).base).to.not.equal(store.section(0).base);
    expect(servedBy(store.state, b)).to.deep.equal(ownedBy(store.state, b));
  });

  it('produces equal hashes and records on two replicas, even if one restarts midway', async () => {
    await fc.assert(
      fc.property(script, fc.nat({ max: 80 }), (seeds, restartAt) => {
        const [one, other] = [begun(), begun()];
        seeds.forEach((seed, index) => {
          if (index === restartAt) other.restart();
          const command = randomCommand(seed, one.state, TERM);
          expect(one.run(command, TERM)).to.deep.equal(other.run(command, TERM));
          expect(one.replica.hash).to.equal(other.replica.hash);
        });
        other.restart();
        expect(dump(other.state)).to.deep.equal(dump(one.state));
        expect(other.disk).to.deep.equal(one.disk);
        expect(other.state.table()).to.deep.equal(one.state.table());
      }),
      { numRuns: 60 },
    );
  });
});

/** What the owner is told, section by section. */
function servedBy(state: StoreState, caller: Caller) {
  return state
    .windowsOf(caller)
    .flatMap(({ firstSection, sectionCount, epoch, base, maxSeq, leaving, next, handoff }) =>
      Array.from({ length: sectionCount }, (_, at) => {
        return { section: firstSection + at, epoch, base, maxSeq, leaving, next, sealedAs: handoff?.digest };
      }),
    );
}

/** What the sections themselves say. */
function ownedBy({ sections }: StoreState, { allocId, incarnation }: Caller) {
  return sections.flatMap(({ owner, epoch, base, maxSeq, next, handoff }, section) =>
    owner?.allocId === allocId && owner.incarnation === incarnation
      ? [{ section, epoch, base, maxSeq, leaving: next !== undefined, next: next?.allocId, sealedAs: handoff?.digest }]
      : [],
  );
}

function begun(): TestReplica {
  return TestReplica.with(run('a1'), run('a2'), run('a3'));
}

function checkStep(
  before: ReturnType<typeof dump>,
  { sections, version }: StoreState,
  { command, result }: { command: Command; result: ApplyResult },
): void {
  expect(version.generation).to.equal(INIT.generation);
  expect(version.value).to.be.at.least(before.cluster!.version.value);
  sections.forEach((after, index) => {
    const was = before.sections[index]!;
    if (was === after) return;
    expect(after.base <= after.maxSeq, 'base <= maxSeq').to.equal(true);
    expect(after.epoch, 'epochs never go back').to.be.at.least(was.epoch);
    if (command.type !== 'release')
      expect(after.maxSeq >= was.maxSeq, 'maxSeq goes back in release only').to.equal(true);
    expect(after.base >= was.base, 'base never goes back').to.equal(true);
    if (after.handoff !== undefined)
      expect(after.handoff.epoch, 'what an epoch left behind is for the next one alone').to.equal(
        after.epoch - (after.owner === undefined ? 0 : 1),
      );
    const hasNewOwner =
      after.owner?.allocId !== was.owner?.allocId || after.owner?.incarnation !== was.owner?.incarnation;
    if (hasNewOwner) expect(command.type, 'only assign and release change an owner').to.match(/^(assign|release)$/);
    if (after.epoch !== was.epoch || hasNewOwner) {
      expect(version.value, 'a change that clients see has a version').to.be.greaterThan(before.cluster!.version.value);
    }
    expect(result.type).to.not.equal('refused');
  });
}

/**
 * What each epoch of each section may hand out at most: (base, top]. An owner that lost its section may go on for as
 * long as it likes, so `top` only goes down where the owner itself said, sealed, how far it came.
 */
class Windows {
  readonly #tops = new Map<number, bigint>();

  check(before: readonly Section[], after: readonly Section[], type: Command['type']): void {
    after.forEach((now, section) => {
      const was = before[section]!;
      const isReleased =
        type === 'release' && was.owner !== undefined && (now.owner === undefined || now.epoch !== was.epoch);
      const top = isReleased ? now.base : (this.#tops.get(section) ?? 0n);
      if (now.epoch !== was.epoch)
        expect(now.base >= top, `section ${section}: epoch ${now.epoch} begins above ${top}, at ${now.base}`).to.equal(
          true,
        );
      this.#tops.set(section, now.maxSeq > top ? now.maxSeq : top);
    });
  }
}
