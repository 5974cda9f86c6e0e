import { expect } from 'chai';
import { type OperatorRequest, rebalanceRequest, moveRequest } from '../../../src/arbiter/operator-requests.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { afterMoves, candidate, countsAfter, type Given, ownedRanges, plannerInputOf, showMoves } from './fixture.ts';

const [A, B, C] = [candidate('a1'), candidate('a2'), candidate('a3')];
const [a, b, c] = [A.incarnation, B.incarnation, C.incarnation];
const run = (firstSection: number, sectionCount: number) => ({ firstSection, sectionCount });
const everybody: Given = { held: ownedRanges([10, a], [10, b], [10, c]), allocs: [A, B, C] };

function said(request: OperatorRequest, given: Given): string {
  const { kind, moves, hasMore } = request.next(plannerInputOf(given));
  return `${kind} ${showMoves(moves)}${hasMore ? ' ...' : ''}`;
}

function refusal(request: OperatorRequest, given: Given): string {
  for (const ask of [() => request.all(plannerInputOf(given)), () => request.next(plannerInputOf(given))]) {
    try {
      ask();
    } catch (error) {
      if (error instanceof SeqError) return `${error.code}: ${error.message}`;
      throw error;
    }
  }
  return 'granted';
}

describe('moveRequest', () => {
  it('moves the sections from any owner, and skips those that the target already owns', () => {
    expect(said(moveRequest(run(8, 14), B.id, ''), everybody)).to.equal('planMove 8+2 a2 20+2 a2');
  });

  it('redirects moves to other AllocSvrs, and cancels moves away from the target', () => {
    expect(
      said(moveRequest(run(0, 6), B.id, ''), { ...everybody, held: ownedRanges([2, a, c], [2, a, b], [2, b, c]) }),
    ).to.equal('planMove 0+2 a2 4+2 a2');
  });

  it('proceeds in batches of movesInFlightMax until all sections have moved', () => {
    const policy = { ...DEFAULT_POLICY, movesInFlightMax: 4 };
    const request = moveRequest(run(0, 10), B.id, '');
    expect(said(request, { ...everybody, policy })).to.equal('planMove 0+4 a2 ...');
    expect(said(request, { ...everybody, policy, held: ownedRanges([1, b], [3, a, b], [6, a], [10, b]) })).to.equal(
      'planMove  ...',
    );
    expect(said(request, { ...everybody, policy, held: ownedRanges([4, b], [6, a], [10, b]) })).to.equal(
      'planMove 4+4 a2 ...',
    );
    expect(said(request, { ...everybody, policy, held: ownedRanges([10, b]) }), 'through').to.equal('planMove ');
    expect(
      moveRequest(run(0, 10), B.id, '').all(plannerInputOf({ ...everybody, policy })),
      'what it comes to',
    ).to.have.length(1);
  });

  it('assigns unowned and expired sections directly, and lists their former owners', () => {
    const given = { ...everybody, held: ownedRanges([4, a], [4, undefined], [4, c]), expired: [a] };
    const request = moveRequest(run(0, 12), B.id, '');
    expect(said(request, given)).to.equal('assign 0+8 a2 ...');
    expect([...request.next(plannerInputOf(given)).from]).to.deep.equal([a]);
    expect(said(request, { ...given, held: ownedRanges([8, b], [4, c]) })).to.equal('planMove 8+4 a2');
  });

  for (const [request, given, answer] of [
    [
      moveRequest(run(25, 6), B.id, ''),
      everybody,
      'INVALID_ARGUMENT: sections 25..30 are not all in this set, which has 0..29',
    ],
    [
      moveRequest(run(3, 0), B.id, ''),
      everybody,
      'INVALID_ARGUMENT: sections 3..2 are not all in this set, which has 0..29',
    ],
    [
      moveRequest(run(-1, 2), B.id, ''),
      everybody,
      'INVALID_ARGUMENT: sections -1..0 are not all in this set, which has 0..29',
    ],
    [
      moveRequest(run(0, 2), candidate('a9').id, ''),
      everybody,
      'INVALID_ARGUMENT: no AllocSvr a9 can take sections (available: a1, a2, a3)',
    ],
    [
      moveRequest(run(0, 2), C.id, ''),
      { ...everybody, allocs: [A, B], draining: [C] },
      'INVALID_ARGUMENT: AllocSvr a3 is draining: it gets no sections',
    ],
    [moveRequest(run(10, 5), B.id, ''), everybody, 'INVALID_ARGUMENT: sections 10..14 are with a2 already'],
    [
      moveRequest(run(0, 5), B.id, ''),
      { ...everybody, live: [a, c] },
      'UNAVAILABLE: AllocSvr a2 has not renewed its lease, so it cannot serve the sections',
    ],
    [
      moveRequest(run(0, 5), B.id, ''),
      { ...everybody, live: [b, c] },
      'UNAVAILABLE: section 0 is with a1, which is silent, and its lease may still be valid; try again',
    ],
  ] as const) {
    it(`throws ${answer}`, () => {
      expect(refusal(request, given)).to.equal(answer);
    });
  }

  it('uses the given reason, or describes the move if it is empty', () => {
    expect(moveRequest(run(8, 14), B.id, '').reason).to.equal('sections 8..21 to a2');
    expect(moveRequest(run(8, 14), B.id, 'too hot').reason).to.equal('too hot');
  });
});

describe('rebalanceRequest', () => {
  it('evens out section counts in batches, and finishes although loads keep changing', () => {
    const policy = { ...DEFAULT_POLICY, movesInFlightMax: 3 };
    const request = rebalanceRequest('');
    let input = plannerInputOf({ ...everybody, policy, held: ownedRanges([17, a], [13, b], [0, c]) });
    let parts = 0;
    for (let step = request.next(input); step.moves.length > 0; step = request.next(input)) {
      input = {
        ...afterMoves(input, step.moves),
        loads: new Map([[input.view.ownedRanges[0]!.firstSection, 1_000 * parts]]),
      };
      parts += 1;
    }
    expect([parts, countsAfter(input.view, [])]).to.deep.equal([4, { a1: 10, a2: 10, a3: 10 }]);
  });

  it('skips a target that is no longer live', () => {
    const request = rebalanceRequest('because');
    const given = {
      ...everybody,
      held: ownedRanges([12, a], [0, b], [0, c]),
      policy: { ...DEFAULT_POLICY, movesInFlightMax: 2 },
    };
    expect(said(request, given)).to.equal('planMove 4+2 a2 ...');
    expect(said(request, { ...given, live: [a, c] })).to.equal('planMove 8+2 a3 ...');
    expect(request.reason).to.equal('because');
  });
});
