import { expect } from 'chai';
import { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { Connections, HttpRequest } from '../../../../src/gateway/http/connections.ts';
import { GATEWAY_LIMITS } from '../../../../src/gateway/http/limits.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('the connections of an HTTP port', () => {
  // Whether a response that is queued behind another reports the close depends on the version of Node.
  it('release their requests when the socket closes, even if no response emits close', () => {
    const listener = { penalize: () => expect.fail('penalized'), expel: () => expect.fail('expelled') };
    const connections = new Connections(GATEWAY_LIMITS, { clock: new VirtualClock() }, listener);
    const socket = new Socket();
    connections.register(socket);
    for (let count = 0; count < 3; count++) {
      const request = new IncomingMessage(socket);
      const httpRequest = new HttpRequest(request, new ServerResponse(request), 0);
      connections.begin(httpRequest);
      connections.start(httpRequest, { name: 'orders' });
    }
    expect(connections.underWay).to.include({ requests: 3, startedRequests: 3 });

    socket.emit('close');
    expect(connections.underWay).to.include({ requests: 0, startedRequests: 0 });
  });
});
