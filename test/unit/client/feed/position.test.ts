import { expect } from 'chai';
import { positionOf, resumeAt, SeqError } from '../../../../src/client/client.ts';
import { checksumOf } from '../../../../src/client/feed/position.ts';

describe('positionOf', () => {
  it('names the cursor as the wrong argument, as a feed does', () => {
    for (const given of ['abc', 'r1.x', -1])
      expect(() => positionOf(given))
        .to.throw(SeqError)
        .that.includes({ code: 'INVALID_ARGUMENT', argument: 'cursor' });
  });
});

describe('resumeAt', () => {
  it('turns a number into a resume, and keeps a resume', () => {
    const given = [42, '42', 42n, 'r42~v', null, 'r42.1-2', 'r42~0123abcd~p50'];
    expect(given.map(resumeAt).join(' ')).to.equal('r42~v r42~v r42~v r42~v r0~v r42.1-2 r42~0123abcd~p50');
    expect(() => resumeAt('4.2')).to.throw(SeqError);
  });
});

describe('the checksum of an id', () => {
  it('is the CRC-32 of its text or bytes, as in the other libraries', () => {
    const ids = ['123456789', 123456789, 123456789n, Buffer.from('123456789')];
    expect([...ids, 'é😀'].map(checksumOf)).to.deep.equal([...ids.map(() => 'cbf43926'), '7f805a06']);
  });
});
