import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { expect } from 'chai';
import { processHosts } from '../../../../src/rpc/client/host-cache.ts';
import { acceptsConnection } from '../../../../src/rpc/client/tcp-probe.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('acceptsConnection', () => {
  for (const host of ['127.0.0.1', 'localhost']) {
    it(`tells a listening port of ${host} from a closed one, and leaves no connection or timer`, async () => {
      const clock = new VirtualClock();
      const server = createServer((socket) => socket.resume()).listen(0, '127.0.0.1');
      await once(server, 'listening');
      const address = `${host}:${(server.address() as AddressInfo).port}`;
      await processHosts.preload([address]);
      const whileOpen = await acceptsConnection(address, clock);
      await once(server.close(), 'close');
      expect([whileOpen, await acceptsConnection(address, clock), clock.timerCount]).to.deep.equal([true, false, 0]);
    });
  }
});
