import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { expect } from 'chai';
import { Connections, type HttpRequest } from '../../../src/gateway/connections.js';
import { GATEWAY_LIMITS } from '../../../src/gateway/limits.js';

describe('Connections', () => {
  it('takes back for a request that is over what it counted for it, also when its body was longer than any may be', () => {
    const connections = new Connections(
      { ...GATEWAY_LIMITS, bodyBytesMax: 100, bodyBytesInFlightMax: 200 },
      { penalize: () => expect.fail(), expel: () => expect.fail() },
    );
    const socket = new EventEmitter() as Socket;
    connections.register(socket);
    const ends: (() => void)[] = [];
    const begin = (bodyBytes: number) =>
      connections.begin({ socket, bodyBytes, onEnd: (end: () => void) => ends.push(end) } as unknown as HttpRequest);
    expect(begin(1_000_000)).to.equal(true);
    for (const end of ends) end();
    expect([begin(100), begin(100), begin(100)]).to.deep.equal([true, true, false]);
  });
});
