import dns from 'node:dns';
import { expect } from 'chai';
import { isForwardedTo } from '../../../src/daemon/own-address.ts';
import { FaultyProxy } from '../../harness/network/faulty-proxy.ts';
import { freePort } from '../../harness/ports.ts';
import { until } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('isForwardedTo', () => {
  let door: FaultyProxy;
  let listen: string;
  beforeEach(async () => {
    listen = `127.0.0.1:${await freePort()}`;
    door = await FaultyProxy.open({ swallowed: 0, target: listen });
  });
  afterEach(() => door.close());

  it('returns true if a proxy forwards the address to the port, and frees the port again', async () => {
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
    expect(await isForwardedTo(door.address, listen)).to.equal(true);
  });

  it('returns true even if the DNS lookup takes 30 s', async () => {
    const clock = new VirtualClock();
    const { lookup } = dns;
    let answer: (() => void) | undefined;
    const delayed = (host: string, ...rest: unknown[]) => {
      const resolve = () => Reflect.apply(lookup, dns, ['127.0.0.1', ...rest]);
      if (host === 'store.test') answer = resolve;
      else resolve();
    };
    Object.assign(dns, { lookup: delayed });
    try {
      const result = isForwardedTo(door.address.replace('127.0.0.1', 'store.test'), listen, clock);
      const finishLookup = await until('the lookup has begun', 5_000, () => answer);
      await clock.elapse(30_000);
      finishLookup();
      expect(await result).to.equal(true);
    } finally {
      Object.assign(dns, { lookup });
    }
  });

  it('returns false for a closed port and for a proxy to another port', async () => {
    expect(await isForwardedTo(`127.0.0.1:${await freePort()}`, listen)).to.equal(false);
    const other = await FaultyProxy.open({ swallowed: 0, target: `127.0.0.1:${await freePort()}` });
    try {
      expect(await isForwardedTo(other.address, listen)).to.equal(false);
    } finally {
      await other.close();
    }
  });
});
