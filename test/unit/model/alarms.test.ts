import { expect } from 'chai';
import { ActiveAlarms, parseAlarmKind } from '../../../src/model/alarms.js';

describe('alarms', () => {
  it('are at most one of each kind: since when it is so, and what happened last', () => {
    const board = new ActiveAlarms();
    board.raise('ORDER', 'x', 1);
    board.raise('CORRUPT', 'one', 5);
    board.raise('CORRUPT', 'two', 9);
    expect(board.alarms).to.deep.equal([
      { kind: 'CORRUPT', what: 'two', sinceMs: 5, lastMs: 9 },
      { kind: 'ORDER', what: 'x', sinceMs: 1, lastMs: 1 },
    ]);
  });

  it('are gone when they are disarmed, one or all, until they happen again', () => {
    const board = new ActiveAlarms();
    board.raise('NOSPACE', 'full', 1);
    board.raise('CLOCK_JUMP', 'hop', 2);
    expect(board.disarm('NOSPACE').map(({ kind }) => kind)).to.deep.equal(['NOSPACE']);
    expect(board.disarm('NOSPACE')).to.deep.equal([]);
    expect(board.disarm(undefined).map(({ kind }) => kind)).to.deep.equal(['CLOCK_JUMP']);
    board.raise('NOSPACE', 'full again', 7);
    expect(board.alarms).to.deep.equal([{ kind: 'NOSPACE', what: 'full again', sinceMs: 7, lastMs: 7 }]);
  });

  it('have names that are checked', () => {
    expect([parseAlarmKind(''), parseAlarmKind('ORDER')]).to.deep.equal([undefined, 'ORDER']);
    expect(() => parseAlarmKind('FIRE')).to.throw(
      "an alarm must be one of CORRUPT, DELETED, NOSPACE, CLOCK_JUMP, ORDER, CERTIFICATE, TOKENS, got 'FIRE'",
    );
  });
});
