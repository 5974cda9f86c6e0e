import { expect } from 'chai';
import { anyFreePort } from '../../../src/cli/dev/proxy.js';
import { leadsHere } from '../../../src/daemon/own-address.js';
import { Door } from '../rpc/fixture.js';

describe('whether an address leads here', () => {
  let door: Door;
  let listen: string;
  beforeEach(async () => {
    listen = `127.0.0.1:${await anyFreePort()}`;
    door = await Door.open({ swallowed: 0, target: listen });
  });
  afterEach(() => door.close());

  it('finds the way through what forwards, and leaves nothing behind', async () => {
    expect(await leadsHere(door.address, listen)).to.equal(true);
    expect(await leadsHere(door.address, listen)).to.equal(true);
  });

  it('finds none where nobody listens, and none where somebody else does', async () => {
    expect(await leadsHere(`127.0.0.1:${await anyFreePort()}`, listen)).to.equal(false);
    const other = await Door.open({ swallowed: 0, target: `127.0.0.1:${await anyFreePort()}` });
    try {
      expect(await leadsHere(other.address, listen)).to.equal(false);
    } finally {
      await other.close();
    }
  });
});
