import { expect } from 'chai';
import type { AllocId, Epoch } from '../../../../src/model/ids.ts';
import { RoutingIndex, type RoutingTable } from '../../../../src/model/routing.ts';
import { RouteHistory, STEPS_MAX } from '../../../../src/store/api/route-history.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const SECTIONS = 30;
const IDS = ['a', 'b', 'c'] as AllocId[];

/** One owner and epoch for each section: `undefined` and 0 where nobody ever had it. */
type Owners = readonly { readonly alloc: number | undefined; readonly epoch: number }[];
const NOBODY: Owners = Array.from({ length: SECTIONS }, () => ({ alloc: undefined, epoch: 0 }));

function tableOf(value: number, owners: Owners, { generation = 5, ids = IDS } = {}): RoutingTable {
  return {
    version: { generation, value },
    geometry: { firstUid: 0n, lastUid: BigInt(owners.length * 10 - 1), uidsPerSection: 10 },
    allocs: ids.map((id) => ({ id, address: `${id}:1`, zone: '' })),
    stores: [],
    runs: owners.map(({ alloc, epoch }) => ({ sectionCount: 1, alloc, epoch: epoch as Epoch })),
  };
}

const given = (owners: Owners, first: number, count: number, alloc: number | undefined): Owners =>
  owners.map((owner, section) =>
    section >= first && section < first + count ? { alloc, epoch: owner.epoch + 1 } : owner,
  );
const version = (value: number, generation = 5) => ({ generation, value });

describe('RouteHistory', () => {
  it('diff matches a section-by-section comparison of the tables for any two versions', () => {
    const random = new SeededRandom(3);
    const history = new RouteHistory();
    const tables: RoutingTable[] = [];
    let owners = NOBODY;
    for (let value = 1; value <= 20; value += 1) {
      tables.push(tableOf(value, owners));
      history.note(tables.at(-1)!, value);
      owners = given(owners, random.below(SECTIONS), random.below(9), random.pick([0, 1, 2, undefined]));
    }
    for (let from = 0; from < tables.length; from += 1) {
      for (let to = from; to < tables.length; to += 1) {
        const [older, newer] = [new RoutingIndex(tables[from]!), new RoutingIndex(tables[to]!)];
        const told = history
          .diff(version(from + 1), version(to + 1))
          .flatMap(({ firstSection, sectionCount, ...change }) =>
            Array.from({ length: sectionCount }, (_, offset) => [
              firstSection + offset,
              change.from,
              change.fromEpoch,
              change.to,
              change.toEpoch,
            ]),
          );
        const seen = owners.flatMap((_, section) => {
          const [before, after] = [older.ownerOf(section as never), newer.ownerOf(section as never)];
          return before.epoch === after.epoch
            ? []
            : [[section, before.alloc?.id, before.epoch, after.alloc?.id, after.epoch]];
        });
        expect(told, `${from + 1} to ${to + 1}`).to.deep.equal(seen);
      }
    }
  });

  it('merges equal changes of adjacent sections, and lists added and removed AllocSvrs', () => {
    const history = new RouteHistory();
    history.note(tableOf(1, NOBODY, { ids: IDS.slice(0, 2) }), 1);
    history.note(tableOf(2, given(NOBODY, 4, 6, 0), { ids: ['a', 'c'] as AllocId[] }), 7);
    const [step] = history.steps;
    expect(step).to.deep.include({ atMs: 7, came: ['c'], gone: ['b'] });
    expect(step?.changes).to.deep.equal([
      { firstSection: 4, sectionCount: 6, from: undefined, fromEpoch: 0, to: 'a', toEpoch: 1 },
    ]);
  });

  it('diff returns one range for a million sections that changed owners a thousand times', () => {
    const history = new RouteHistory();
    const sectionCount = 1_000_000;
    const geometry = { firstUid: 0n, lastUid: BigInt(sectionCount - 1), uidsPerSection: 1 };
    for (let value = 0; value <= STEPS_MAX; value += 1)
      history.note(
        { ...tableOf(value + 1, NOBODY), geometry, runs: [{ sectionCount, alloc: value % 2, epoch: value as Epoch }] },
        value,
      );
    const change = { firstSection: 0, sectionCount, from: 'a', fromEpoch: 0, to: 'a', toEpoch: STEPS_MAX };
    expect(history.diff(version(1), version(STEPS_MAX + 1))).to.deep.equal([change]);
  });

  it('keeps STEPS_MAX steps, and diff throws for evicted, unknown or reversed versions', () => {
    const history = new RouteHistory();
    for (let value = 1; value <= STEPS_MAX + 3; value += 1) history.note(tableOf(value, NOBODY), value);
    expect(history.steps).to.have.length(STEPS_MAX);
    expect(history.diff(version(3), version(STEPS_MAX + 3))).to.deep.equal([]);
    expect(() => history.diff(version(2), version(9))).to.throw(
      `version 5.2 is too old: the leading store remembers 5.3 to 5.${STEPS_MAX + 3}`,
    );
    expect(() => history.diff(version(9), version(STEPS_MAX + 4))).to.throw('is not known');
    expect(() => history.diff(version(9), version(8))).to.throw('must be the older one, got 5.9 and 5.8');
  });

  it('drops the oldest versions once it holds more than 50,000 changes', () => {
    const history = new RouteHistory();
    for (let value = 1; value <= 110; value += 1) {
      // Adjacent sections have different owners, so each version has 500 changes that cannot be merged.
      const owners = Array.from({ length: 500 }, (_, section) => ({ alloc: section % 2, epoch: value }));
      history.note(tableOf(value, owners), value);
    }
    expect(history.steps.reduce((sum, { changes }) => sum + changes.length, 0)).to.equal(50_000);
    expect([history.steps[0]?.version, history.steps.at(-1)?.version]).to.deep.equal([version(11), version(110)]);
  });

  it('resets on a new generation, and ignores a table that is not newer', () => {
    const history = new RouteHistory();
    history.note(tableOf(5, NOBODY), 1);
    history.note(tableOf(6, given(NOBODY, 0, 1, 0)), 2);
    history.note(tableOf(5, NOBODY), 3);
    expect(history.steps).to.have.length(1);
    history.note(tableOf(1, NOBODY, { generation: 6 }), 4);
    expect(history.steps).to.deep.equal([]);
    expect(() => history.diff(version(5), version(1, 6))).to.throw(
      'version 5.5 is too old: the leading store remembers 6.1 to 6.1',
    );
  });
});
