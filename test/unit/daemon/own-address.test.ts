import { expect } from 'chai';
import { anyFreePort } from '../../../src/cli/dev/proxy.js';
import { isForwardedTo } from '../../../src/daemon/own-address.js';
import { FaultyProxy } from '../rpc/fixture.js';

describe('isForwardedTo', () => {
  let door: FaultyProxy;
  let listen: string;
  beforeEach(async () => {
    listen = `127.0.0.1:${await anyFreePort()}`;
    door = await FaultyProxy.open({ swallowed: 0, target: listen });
  });
  afterEach(() => door.close());

  it('finds the way through what forwards, and leaves nothing behind', async () => {
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
  });

  it('finds none where nobody listens, and none where somebody else does', async () => {
    expect(await isForwardedTo(`127.0.0.1:${await anyFreePort()}`, listen)).to.equal(false);
    const other = await FaultyProxy.open({ swallowed: 0, target: `127.0.0.1:${await anyFreePort()}` });
    try {
      expect(await isForwardedTo(other.address, listen)).to.equal(false);
    } finally {
      await other.close();
    }
  });
});
