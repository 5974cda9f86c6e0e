import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { forecastOf, type ImportJob, sharedLiftsOf, topsOf } from '../../../../src/cli/import/survey.ts';
import { toUid } from '../../../../src/model/ids.ts';
import { makeKeySlots } from '../../../../src/model/keys.ts';
import { ListSectionsResponse } from '../../../../src/rpc/gen/seqsvr/v1/placement.ts';
import { INIT, TestReplica } from '../../../harness/fixtures/store.ts';

/** One key section with room for two own ceilings. The keys of these tests have different slots. */
const store = new TestReplica();
store.run({ ...INIT, keySlots: makeKeySlots(16, Buffer.alloc(16, 7)) });
const TABLE = store.state.table()!;
const VIEW = {
  firstSection: 0,
  sectionCount: 71,
  allocId: '',
  epoch: 1n,
  base: 0n,
  maxSeq: 100n,
  nextAllocId: '',
  isPinned: false,
  ceilings: undefined,
};

function liftsOf(counters: ImportJob['counters'], { view = {} } = {}) {
  const list = { ...ListSectionsResponse.decode(new Uint8Array()), sections: [{ ...VIEW, ...view }], raiseBy: 100n };
  return sharedLiftsOf({ table: TABLE, tops: topsOf({ counters, margin: 0n }, TABLE) }, list).map(({ to }) => to);
}

const keys = (...seqs: readonly bigint[]) => seqs.map((seq, at) => ({ key: `tag-${at}`, seq }));

describe('the forecast of an import', () => {
  it("raises a uid section's ceiling to its highest counter plus raiseBy", () => {
    const counters = [5_000n, 9_000n, 7_000n].map((seq, uid) => ({ uid: toUid(BigInt(uid)), seq }));
    expect(liftsOf([...counters, { uid: toUid(25n), seq: 90n }])).to.deep.equal([9_100n]);
  });

  it('excludes keys that get a dedicated ceiling from the shared ceiling', () => {
    expect(liftsOf(keys(10n ** 12n, 10n ** 9n, 50n))).to.deep.equal([]);
    expect(liftsOf(keys(10n ** 12n, 500n))).to.deep.equal([600n]);
  });

  it('raises the shared ceiling for the lowest key, new or existing, when dedicated ceilings run out', () => {
    expect(liftsOf(keys(10n ** 6n, 10n ** 12n, 10n ** 9n))).to.deep.equal([1_000_100n]);
    const ceilings = { sharedBase: 0n, sharedMaxSeq: 100n, own: [{ slot: 99, ceiling: 70_000n }] };
    expect(liftsOf(keys(10n ** 12n, 10n ** 9n), { view: { ceilings } })).to.deep.equal([70_000n]);
  });

  it('topsOf keeps only the highest counter of a uid section, plus the margin', () => {
    const counters = Array.from({ length: 100 }, (_, at) => ({
      uid: toUid(BigInt(at % 10)),
      seq: BigInt(1 + ((at * 37) % 100)),
    }));
    expect(
      topsOf({ counters, margin: 5n }, TABLE)
        .get(0)
        ?.map(({ to }) => to),
    ).to.deep.equal([105n]);
  });

  for (const [from, to, warnings] of [
    [100n, 2n ** 31n - 1n, []],
    [100n, 2n ** 31n, ['2^31']],
    [2n ** 31n, 2n ** 40n, []],
    [100n, 2n ** 53n, ['2^31', '2^53']],
  ] as const) {
    const title =
      `${warnings.length === 0 ? 'does not warn' : `warns about passing ${warnings.join(' and ')}`} ` +
      `if a crash could make other counters jump from ${from} to ${to}`;
    it(title, () => {
      const [first, ...others] = forecastOf([{ lifts: [{ from, to }] }], to);
      expect(first).to.include(`a crash could make other counters jump to about ${to}`);
      expect(others.map((line) => /^warning: .* past (2\^\d+)/.exec(line)?.[1])).to.deep.equal(warnings);
    });
  }

  it('assumes the worst case when the stores are unavailable', () => {
    const lines = forecastOf([new SeqError('UNAVAILABLE', 'no store answers')], 5n * 10n ** 9n);
    expect(lines.join('\n')).to.match(/about 5000000000, at worst .*no store answers.*\nwarning: .*2\^31/);
  });
});
