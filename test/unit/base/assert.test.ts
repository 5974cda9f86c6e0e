import { expect } from 'chai';
import { assert, InvariantError, unreachable } from '../../../src/base/assert.ts';
import { SeqError } from '../../../src/base/errors.ts';

describe('assert', () => {
  it('throws an InvariantError with the given message if the condition is false', () => {
    assert(true, 'one is one');
    expect(() => assert(false, 'curSeq <= maxSeq')).to.throw(InvariantError, 'curSeq <= maxSeq');
  });

  it('uses an InvariantError that is not a SeqError', () => {
    expect(SeqError.is(new InvariantError('x'))).to.equal(false);
  });

  it('includes the unhandled value in the error of unreachable()', () => {
    expect(() => unreachable({ type: 'surprise' } as never)).to.throw(InvariantError, "type: 'surprise'");
  });
});
