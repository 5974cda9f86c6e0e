import { expect } from 'chai';
import {
  findSetProblems,
  planSetAdd,
  type SetAddInput,
  type SetAnswer,
  type SetReport,
} from '../../../../src/cli/set/plan.ts';
import { NO_FOUNDING_ID, NO_SETS, type SetEntry, type SetMap } from '../../../../src/model/sets.ts';

const idOf = (digit: string): string => digit.repeat(32);
const HOME: SetEntry = {
  name: 'main',
  firstUid: 0n,
  lastUid: 99n,
  seeds: ['m1:1'],
  clusterId: idOf('a'),
  isConfirmed: true,
  foundingId: NO_FOUNDING_ID,
};
const WEST: SetEntry = {
  name: 'west',
  firstUid: 100n,
  lastUid: 199n,
  seeds: ['w1:1', 'w2:1'],
  clusterId: idOf('b'),
  isConfirmed: true,
  foundingId: NO_FOUNDING_ID,
};
const EAST: SetEntry = {
  name: 'east',
  firstUid: 200n,
  lastUid: 299n,
  seeds: ['e1:1'],
  clusterId: idOf('c'),
  isConfirmed: true,
  foundingId: NO_FOUNDING_ID,
};
const mapOf = (version: number, ...sets: SetEntry[]): SetMap => ({ version, home: 'main', sets });
const MAP = mapOf(4, HOME, WEST);
/** The entries of the two sets after a restore at new addresses. */
const NEW_HOME: SetEntry = { ...HOME, clusterId: idOf('1'), formerClusterIds: [HOME.clusterId], seeds: ['m9:1'] };
const NEW_WEST: SetEntry = { ...WEST, clusterId: idOf('2'), formerClusterIds: [WEST.clusterId], seeds: ['w9:1'] };

function reportOf(entry: SetEntry, map: SetMap, more: Partial<SetReport> = {}): SetReport {
  const { clusterId, formerClusterIds = [], firstUid, lastUid, seeds } = entry;
  return {
    clusterId,
    lineage: formerClusterIds,
    firstUid,
    lastUid,
    stores: seeds,
    map,
    isRehearsal: false,
    servesKeys: false,
    ...more,
  };
}

const answerOf = (entry: SetEntry, report: SetReport | undefined): SetAnswer => ({
  entry,
  report,
  error: report ? '' : 'no endpoint answers',
});
const unconfirmed = ({ isConfirmed: _isConfirmed, foundingId: _foundingId, ...entry }: SetEntry): SetEntry => entry;

/** Plans `set add` for an entry. By default the set has no map, and the command goes to a home set that has MAP. */
function plan(entry: SetEntry, more: Partial<SetAddInput> = {}) {
  const { home = reportOf(HOME, MAP) } = more;
  const { name, seeds } = entry;
  return planSetAdd({
    name,
    seeds,
    homeName: 'main',
    replaces: undefined,
    added: reportOf(entry, NO_SETS),
    home,
    contacted: home,
    answers: [],
    ...more,
  });
}

describe('planSetAdd', () => {
  it('creates the map, with both entries confirmed', () => {
    expect(plan(WEST, { home: reportOf(HOME, NO_SETS) })).to.deep.equal({
      type: 'commit',
      map: mapOf(1, HOME, WEST),
      known: undefined,
    });
  });

  it('adds to an existing map and ignores --home', () => {
    expect(plan(EAST, { homeName: 'other' })).to.deep.include({ type: 'commit', map: mapOf(5, HOME, WEST, EAST) });
  });

  it('returns copyOnly when the set is already in the map', () => {
    expect(plan({ ...WEST, seeds: ['w2:1', 'w1:1'] }, { added: reportOf(WEST, MAP) })).to.deep.equal({
      type: 'copyOnly',
      map: MAP,
      known: WEST,
    });
  });

  it('changes the seeds of a member and of the home set', () => {
    expect(plan({ ...WEST, seeds: ['w9:1'] }).map).to.deep.equal(mapOf(5, HOME, { ...WEST, seeds: ['w9:1'] }));
    expect(plan({ ...HOME, seeds: ['m9:1'] }, { added: reportOf(HOME, MAP) }).map).to.deep.equal(
      mapOf(5, { ...HOME, seeds: ['m9:1'] }, WEST),
    );
  });

  it('confirms only those unconfirmed entries whose sets report the expected cluster id', () => {
    const old = mapOf(4, ...[HOME, WEST, EAST].map(unconfirmed));
    const stranger = reportOf({ ...EAST, clusterId: idOf('9') }, old);
    const home = reportOf(HOME, old);
    const { map } = plan(HOME, {
      home,
      added: home,
      answers: [answerOf(WEST, reportOf(WEST, old)), answerOf(EAST, stranger)],
    });
    expect(map).to.deep.equal(mapOf(5, HOME, WEST, unconfirmed(EAST)));
  });

  it('links a restored member whether or not it has a copy of the map', () => {
    for (const own of [NO_SETS, mapOf(4, HOME, NEW_WEST)])
      expect(plan(NEW_WEST, { added: reportOf(NEW_WEST, own) })).to.deep.equal({
        type: 'commit',
        map: mapOf(5, HOME, NEW_WEST),
        known: WEST,
      });
  });

  const homeMaps: readonly (readonly [string, SetMap])[] = [
    ['the current map', mapOf(7, NEW_HOME, WEST, EAST)],
    ['an older map', mapOf(4, NEW_HOME, WEST)],
    ['no map', NO_SETS],
  ];
  for (const [what, own] of homeMaps) {
    it(`links a home set that was restored with ${what}, and loses no set`, () => {
      const home = reportOf(NEW_HOME, own);
      const west = reportOf(WEST, mapOf(7, HOME, WEST, EAST));
      const linked = mapOf(8, NEW_HOME, WEST, EAST);
      expect(plan(WEST, { home, added: west })).to.deep.include({ type: 'commit', map: linked });
      expect(plan(NEW_HOME, { home, added: home, contacted: west })).to.deep.include({ type: 'commit', map: linked });
    });
  }

  // Checks rule 37.
  it("rejects a range that overlaps a set found only in a member's copy of the map", () => {
    const answers = [answerOf(WEST, reportOf(WEST, mapOf(7, HOME, WEST, EAST)))];
    const north = { ...EAST, name: 'north', clusterId: idOf('9') };
    expect(() => plan(north, { home: reportOf(NEW_HOME, mapOf(4, NEW_HOME, WEST)), answers })).to.throw('overlap');
  });

  it("ignores the map of an unrelated cluster at a member's seeds", () => {
    const stranger = reportOf({ ...WEST, clusterId: idOf('9') }, mapOf(50, HOME, WEST, EAST));
    expect(plan(HOME, { added: reportOf(HOME, MAP), answers: [answerOf(WEST, stranger)] }).type).to.equal('copyOnly');
  });

  // Checks rule 37.
  it('links a second restore of one snapshot only with --replaces, and records the replaced id', () => {
    const home = reportOf(HOME, mapOf(5, HOME, NEW_WEST));
    const second = { ...NEW_WEST, clusterId: idOf('3') };
    expect(() => plan(second, { home })).to.throw(`give --replaces ${NEW_WEST.clusterId}`);
    expect(() => plan(second, { home, replaces: WEST.clusterId })).to.throw('cannot prove');
    const { map } = plan(second, { home, replaces: NEW_WEST.clusterId });
    expect(map.sets[1]).to.deep.equal({ ...second, formerClusterIds: [NEW_WEST.clusterId, WEST.clusterId] });
    expect(plan(second, { home: reportOf(HOME, map), added: reportOf(second, home.map) }).type).to.equal('copyOnly');
  });

  it('links a set that was recreated under its old cluster id only with --replaces', () => {
    const home = reportOf(HOME, mapOf(4, HOME, { ...WEST, foundingId: idOf('5') }));
    const added = reportOf(WEST, NO_SETS, { foundingId: idOf('6') });
    expect(() => plan(WEST, { home, added })).to.throw('bootstrapped again');
    expect(plan(HOME, { home, added: home, answers: [answerOf(home.map.sets[1]!, added)] }).type).to.equal('copyOnly');
    expect(plan(WEST, { home, added, replaces: WEST.clusterId }).map).to.deep.equal(
      mapOf(5, HOME, { ...WEST, foundingId: idOf('6') }),
    );
  });

  it('never links a rehearsal, even with --replaces', () => {
    const rehearsal = { isRehearsal: true, lineage: [] };
    expect(() => plan(NEW_WEST, { added: reportOf(NEW_WEST, NO_SETS, rehearsal), replaces: WEST.clusterId })).to.throw(
      'is a rehearsal',
    );
    expect(() => plan(EAST, { home: reportOf(NEW_HOME, NO_SETS, rehearsal) })).to.throw('is a rehearsal');
  });

  it('rejects a restored set while the original cluster is still running', () => {
    expect(() => plan(NEW_WEST, { answers: [answerOf(WEST, reportOf(WEST, MAP))] })).to.throw('still runs');
  });

  const refusals: readonly (readonly [string, SetEntry, Partial<SetAddInput>, string])[] = [
    ['a set whose uids overlap', { ...EAST, firstUid: 199n }, {}, 'overlap at uid 199'],
    ['another range under a name that is taken', { ...EAST, name: 'west' }, {}, 'set west is 100..199'],
    ['another cluster with the same name and range', { ...WEST, clusterId: idOf('9') }, {}, 'cannot prove'],
    ['the predecessor of a linked set', WEST, { home: reportOf(HOME, mapOf(5, HOME, NEW_WEST)) }, 'cannot prove'],
    [
      'a cluster that the map has under another name',
      { ...EAST, clusterId: WEST.clusterId },
      {},
      'every clusterId must be unique',
    ],
    [
      'the home set as its own first member',
      { ...HOME, name: 'west' },
      { home: reportOf(HOME, NO_SETS) },
      '--endpoints names the home set',
    ],
    ['the name of the home set', { ...WEST, name: 'main' }, { home: reportOf(HOME, NO_SETS) }, 'name of the home set'],
    [
      'a member of another map',
      WEST,
      { added: reportOf(WEST, { version: 2, home: 'east', sets: [WEST, EAST] }) },
      'another map already',
    ],
    [
      'a member of another home set with the same range',
      WEST,
      { added: reportOf(WEST, mapOf(2, NEW_HOME, WEST)) },
      'cannot prove',
    ],
  ];
  for (const [what, entry, more, message] of refusals) {
    it(`refuses ${what}`, () => {
      expect(() => plan(entry, more)).to.throw(message);
    });
  }
});

describe('findSetProblems', () => {
  const own = reportOf(HOME, MAP, { servesKeys: true });

  it('finds none if every set agrees with the map', () => {
    expect(findSetProblems(own, [answerOf(HOME, own), answerOf(WEST, reportOf(WEST, MAP))])).to.deep.equal([]);
  });

  it('flags a non-home set that serves keys as unsafe', () => {
    const [found] = findSetProblems(own, [answerOf(WEST, reportOf(NEW_WEST, NO_SETS, { servesKeys: true }))]);
    expect(found).to.include({ set: 'west', isUnsafe: true });
  });

  it('flags a set with a different founding id as unsafe', () => {
    expect(
      findSetProblems(own, [answerOf(WEST, reportOf(WEST, NO_SETS, { foundingId: idOf('6') }))])[0]?.isUnsafe,
      'a set that had no founding id',
    ).to.equal(true);
    const [found] = findSetProblems(own, [
      answerOf({ ...WEST, foundingId: idOf('5') }, reportOf(WEST, NO_SETS, { foundingId: idOf('6') })),
    ]);
    expect(found).to.include({ set: 'west', isUnsafe: true });
  });

  const stranger = reportOf({ ...WEST, clusterId: idOf('9') }, NO_SETS, { servesKeys: true });
  const rows: readonly (readonly [string, SetAnswer, string])[] = [
    ['an unreachable set', answerOf(WEST, undefined), 'cannot be checked at its seeds w1:1,w2:1'],
    ['an unrelated cluster at the seeds', answerOf(WEST, stranger), 'clients refuse it'],
    ['an unrelated cluster at an unconfirmed entry', answerOf(unconfirmed(WEST), stranger), 'clients still accept it'],
    ['a restored set', answerOf(WEST, reportOf(NEW_WEST, MAP)), 'is not linked again'],
    ['a set without a copy of the map', answerOf(WEST, reportOf(WEST, NO_SETS)), 'has no copy'],
    ['an outdated copy of the map', answerOf(WEST, reportOf(WEST, mapOf(3, HOME, WEST))), 'version 3 there, 4 here'],
    ['another copy of the same version', answerOf(WEST, reportOf(WEST, mapOf(4, NEW_HOME, WEST))), 'another copy'],
    ['an entry that is not confirmed', answerOf(unconfirmed(WEST), reportOf(WEST, MAP)), 'is not confirmed'],
  ];
  for (const [what, answer, message] of rows) {
    it(`reports ${what}`, () => {
      const [found] = findSetProblems(own, [answer]);
      expect(found).to.include({ set: 'west', isUnsafe: false });
      expect(found?.problem).to.include(message);
    });
  }
});
