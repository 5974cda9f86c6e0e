import { expect } from 'chai';
import { withoutKey } from '../../../src/daemon/gateways.ts';

describe('the log line of a violated order', () => {
  it('names a key by its slot', () => {
    const given = { seq: 5n, epoch: 1, endpoint: 'a1.test:7091' };
    const line = withoutKey({ ...given, uid: 77n, key: 'ada@example.com', earlier: given });
    expect(line).to.deep.equal({ ...given, uid: undefined, keySlot: 77, earlier: given });
  });
});
