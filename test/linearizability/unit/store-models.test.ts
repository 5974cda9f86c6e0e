import { expect } from 'chai';
import type { Call } from '../../harness/history/model.ts';
import { findStaleRead } from '../../harness/history/routing-reads.ts';
import { search } from '../../harness/history/search.ts';
import {
  checkSection,
  type SectionInput,
  type SectionOutput,
  type SectionRecord,
  sectionRecord,
} from '../../harness/history/section-record.ts';
import {
  type VersionedInput,
  type VersionedOutput,
  versionedRegister,
} from '../../harness/history/versioned-register.ts';

describe('sectionRecord', () => {
  const initial: SectionRecord = { epoch: 3, base: 100n, maxSeq: 200n, isOwned: true };
  const verdict = (...steps: readonly Step<SectionInput, SectionOutput>[]) =>
    search(sectionRecord(initial), inTurn(steps)).type;
  const raise = (epoch: number, to: bigint) => ({ type: 'raise', epoch, to }) as const;
  const raised = (maxSeq: bigint) => ({ type: 'raised', maxSeq }) as const;
  const record = (changes: Partial<SectionRecord>) => ({ type: 'record', record: { ...initial, ...changes } }) as const;
  const read = { type: 'read' } as const;
  const refused = { type: 'refused' } as const;
  const grant = { type: 'grant', epoch: 4, raiseBy: 50n } as const;

  it('keeps the highest raise', () => {
    expect(
      verdict([raise(3, 300n), raised(300n)], [raise(3, 250n), raised(300n)], [read, record({ maxSeq: 300n })]),
    ).to.equal('ok');
  });

  it('flags a lost acknowledged raise', () => {
    expect(verdict([raise(3, 300n), raised(300n)], [read, record({})])).to.equal('illegal');
  });

  it('allows a raise of unknown outcome to take effect late, but not to be undone', () => {
    expect(verdict([raise(3, 300n), undefined], [read, record({})], [read, record({ maxSeq: 300n })])).to.equal('ok');
    expect(verdict([raise(3, 300n), undefined], [read, record({ maxSeq: 300n })], [read, record({})])).to.equal(
      'illegal',
    );
  });

  it('fences a former epoch once the next was granted', () => {
    expect(
      verdict([grant, undefined], [raise(3, 300n), refused], [read, record({ epoch: 4, base: 200n, maxSeq: 250n })]),
    ).to.equal('ok');
    expect(verdict([grant, { type: 'done' }], [raise(3, 300n), raised(300n)])).to.equal('illegal');
  });

  it('flags a refused raise in the current epoch', () => {
    expect(verdict([raise(3, 300n), refused])).to.equal('illegal');
  });

  it('accepts one release that lowers maxSeq to trueMax, and flags a trueMax below base', () => {
    const release = { type: 'release', epoch: 3, trueMax: 150n } as const;
    expect(
      verdict(
        [release, { type: 'done' }],
        [release, refused],
        [read, record({ base: 150n, maxSeq: 150n, isOwned: false })],
      ),
    ).to.equal('ok');
    expect(verdict([{ ...release, trueMax: 99n }, { type: 'done' }])).to.equal('illegal');
  });

  describe('with the grants that a history implies', () => {
    const implied = (...steps: readonly Step<SectionInput, SectionOutput>[]) =>
      checkSection(inTurn(steps), 50n).verdict.type;
    const first = record({ epoch: 1, base: 0n, maxSeq: 50n });
    const third = record({ epoch: 3, base: 130n, maxSeq: 180n });

    it('accepts epochs that no call saw', () => {
      expect(implied([read, first], [raise(1, 80n), raised(80n)], [read, third])).to.equal('ok');
    });

    it('accepts a call with an unknown outcome that only a later grant shows', () => {
      expect(implied([read, first], [raise(1, 80n), undefined], [read, third])).to.equal('ok');
    });

    it('does not search the calls with unknown outcomes that left no trace', () => {
      const lost = Array.from({ length: 100 }, (_, at) => [raise(1, 100n + BigInt(at)), undefined] as const);
      const found = checkSection(
        inTurn<SectionInput, SectionOutput>([[read, first], ...lost, [raise(1, 80n), raised(80n)]]),
        50n,
      );
      expect(found.verdict).to.include({ type: 'ok' }).and.to.have.property('steps').below(lost.length);
    });

    it('flags a grant below an acknowledged raise', () => {
      expect(implied([read, first], [raise(1, 90n), raised(90n)], [read, third])).to.equal('illegal');
    });

    it('flags a read of a former epoch', () => {
      expect(implied([read, record({ epoch: 2, base: 50n, maxSeq: 100n })], [read, first])).to.equal('illegal');
    });

    it('flags a refusal that only a grant after the last read could explain', () => {
      expect(implied([raise(1, 80n), refused], [read, first], [raise(1, 90n), refused])).to.equal('illegal');
    });
  });
});

describe('findStaleRead', () => {
  const read = (value: number, [invokedAt, returnedAt]: readonly [number, number], isConfirmed = true) => ({
    method: 'GetRoute',
    version: { generation: 1, value },
    isConfirmed,
    invokedAt,
    returnedAt,
  });

  it('flags a confirmed read of an older version than any earlier read returned', () => {
    const [newer, stale] = [read(8, [0, 1], false), read(7, [4, 5])];
    expect(findStaleRead([stale, read(7, [2, 3], false), newer])).to.deep.equal({ stale, newer });
  });

  it('accepts an older version from an overlapping or an unconfirmed read', () => {
    expect(findStaleRead([read(8, [0, 2]), read(7, [2, 3]), read(6, [4, 5], false)])).to.equal(undefined);
  });
});

describe('versionedRegister', () => {
  const model = versionedRegister({ version: 7, value: 'a' });
  const verdict = (...steps: readonly Step<VersionedInput, VersionedOutput>[]) => search(model, inTurn(steps)).type;
  const set = (basedOn: number, value: string) => ({ type: 'set', basedOn, value }) as const;
  const read = (version: number, value: string): Step<VersionedInput, VersionedOutput> => [
    { type: 'read' },
    { type: 'read', version, value },
  ];

  it('increments the version only for a successful compare-and-set', () => {
    expect(
      verdict(
        [set(7, 'b'), { type: 'set', isDone: true }],
        [set(7, 'c'), { type: 'set', isDone: false }],
        read(8, 'b'),
      ),
    ).to.equal('ok');
  });

  it('flags two successful compare-and-sets on the same version', () => {
    expect(
      verdict([set(7, 'b'), { type: 'set', isDone: true }], [set(7, 'c'), { type: 'set', isDone: true }]),
    ).to.equal('illegal');
  });

  it('flags a failed compare-and-set whose version matched', () => {
    expect(verdict([set(7, 'b'), { type: 'set', isDone: false }])).to.equal('illegal');
  });

  it('flags a stale read', () => {
    expect(verdict([set(7, 'b'), { type: 'set', isDone: true }], read(7, 'a'))).to.equal('illegal');
  });

  it('allows a compare-and-set of unknown outcome to take effect or not', () => {
    expect(verdict([set(7, 'b'), undefined], read(7, 'a'), read(8, 'b'))).to.equal('ok');
    expect(verdict([set(7, 'b'), undefined], [set(7, 'c'), { type: 'set', isDone: true }], read(8, 'c'))).to.equal(
      'ok',
    );
  });
});

type Step<Input, Output> = readonly [Input, Output | undefined];

/** One after the other. */
function inTurn<Input, Output>(steps: readonly Step<Input, Output>[]): Call<Input, Output>[] {
  return steps.map(([input, output], at) => ({ input, output, invokedAt: at * 2, returnedAt: at * 2 + 1 }));
}
