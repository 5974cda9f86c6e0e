import { expect } from 'chai';
import { ActiveAlarms, parseAlarmKind } from '../../../src/model/alarms.ts';

describe('alarms', () => {
  it('raise keeps one alarm per kind, with its first time and its latest message and time', () => {
    const board = new ActiveAlarms();
    board.raise('ORDER', 'x', 1);
    board.raise('CORRUPT', 'one', 5);
    board.raise('CORRUPT', 'two', 9);
    expect(board.alarms).to.deep.equal([
      { kind: 'CORRUPT', what: 'two', sinceMs: 5, lastMs: 9 },
      { kind: 'ORDER', what: 'x', sinceMs: 1, lastMs: 1 },
    ]);
  });

  it('disarm clears one kind or all kinds, and a later raise starts a new alarm', () => {
    const board = new ActiveAlarms();
    board.raise('NOSPACE', 'full', 1);
    board.raise('CLOCK_JUMP', 'hop', 2);
    expect(board.disarm('NOSPACE').map(({ kind }) => kind)).to.deep.equal(['NOSPACE']);
    expect(board.disarm('NOSPACE')).to.deep.equal([]);
    expect(board.disarm(undefined).map(({ kind }) => kind)).to.deep.equal(['CLOCK_JUMP']);
    board.raise('NOSPACE', 'full again', 7);
    expect(board.alarms).to.deep.equal([{ kind: 'NOSPACE', what: 'full again', sinceMs: 7, lastMs: 7 }]);
  });

  it('parseAlarmKind accepts a known or empty name and throws for an unknown one', () => {
    expect([parseAlarmKind(''), parseAlarmKind('ORDER')]).to.deep.equal([undefined, 'ORDER']);
    expect(() => parseAlarmKind('FIRE')).to.throw(
      "an alarm must be one of CORRUPT, DELETED, NOSPACE, CLOCK_JUMP, ORDER, CERTIFICATE, TOKENS, got 'FIRE'",
    );
  });
});
