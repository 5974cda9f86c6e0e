import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { expect } from 'chai';
import { outlastDnsCaches } from '../../../src/daemon/dns-caches.ts';
import { isLocalAddress } from '../../../src/daemon/own-address.ts';

describe('a sandbox that hides the network interfaces', () => {
  const { networkInterfaces } = os;
  beforeEach(() => {
    os.networkInterfaces = () => {
      throw Object.assign(new Error('uv_interface_addresses failed'), { code: 'ERR_SYSTEM_ERROR' });
    };
    syncBuiltinESMExports();
  });
  afterEach(() => {
    os.networkInterfaces = networkInterfaces;
    syncBuiltinESMExports();
  });

  it('leaves only loopback addresses local', () => {
    expect(['127.0.0.1:7070', '203.0.113.7:7070'].map(isLocalAddress)).to.deep.equal([true, false]);
  });

  it('does not stop the start of an AllocSvr', async () => {
    expect(await outlastDnsCaches({ listen: '127.0.0.1:7091' } as never, {} as never)).to.equal(undefined);
  });
});
