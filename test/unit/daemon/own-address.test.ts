import { expect } from 'chai';
import { isForwardedTo } from '../../../src/daemon/own-address.js';
import { FaultyProxy } from '../../harness/network/faulty-proxy.js';
import { freePort } from '../../harness/ports.js';

describe('isForwardedTo', () => {
  let door: FaultyProxy;
  let listen: string;
  beforeEach(async () => {
    listen = `127.0.0.1:${await freePort()}`;
    door = await FaultyProxy.open({ swallowed: 0, target: listen });
  });
  afterEach(() => door.close());

  it('finds the way through what forwards, and leaves nothing behind', async () => {
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
  });

  it('finds none where nobody listens, and none where somebody else does', async () => {
    expect(await isForwardedTo(`127.0.0.1:${await freePort()}`, listen)).to.equal(false);
    const other = await FaultyProxy.open({ swallowed: 0, target: `127.0.0.1:${await freePort()}` });
    try {
      expect(await isForwardedTo(other.address, listen)).to.equal(false);
    } finally {
      await other.close();
    }
  });
});
