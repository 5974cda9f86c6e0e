import { expect } from 'chai';
import { positionOf, SeqError } from '../../../../src/client/client.ts';

describe('positionOf', () => {
  it('names the cursor as the wrong argument, as a feed does', () => {
    for (const given of ['abc', 'r1.x', -1])
      expect(() => positionOf(given))
        .to.throw(SeqError)
        .that.includes({ code: 'INVALID_ARGUMENT', argument: 'cursor' });
  });
});
