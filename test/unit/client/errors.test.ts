import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { inspect } from 'node:util';
import { expect } from 'chai';
import { SeqClient, type SeqError } from '../../../src/client/client.ts';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import { expectIdle } from '../../harness/idle.ts';
import { ScriptedCluster } from './scripted-cluster.ts';

describe('SeqClient at startup', () => {
  it('warns once within 1 s if the cluster is down, then fails with a one-line TIMEOUT', async () => {
    const warnings: string[] = [];
    const cluster = new ScriptedCluster({ onWarning: (message) => warnings.push(message) });
    cluster.isDown = true;
    const call = cluster.client.next(1);
    expect(await cluster.after(call, 999)).to.equal('pending');
    expect(warnings.join()).to.include('ECONNREFUSED');
    const error = (await cluster.after(call, 4_001)) as SeqError;
    expect(inspect(error)).to.match(/^SeqError: .*5000 ms.*ECONNREFUSED \(TIMEOUT\)$/);
    // This is how Node prints an uncaught error.
    expect(inspect(error, { customInspect: false })).to.not.match(/^\s+at |undefined/m);
    expect(error.cause).to.include({ code: 'UNAVAILABLE' });
    expect(warnings).to.have.length(1);
    await expectIdle(cluster.client, cluster.clock);
  });

  it('does not warn if the cluster responds soon', async () => {
    const cluster = new ScriptedCluster({ onWarning: (message) => expect.fail(message) });
    cluster.isDown = true;
    cluster.script = [{ seq: 1n }];
    cluster.clock.after(100, () => (cluster.isDown = false));
    expect(await cluster.after(cluster.client.next(1), 2_000)).to.equal(1n);
  });

  it('explains in its error that an endpoint is an HTTP/1 port', async () => {
    await using server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const endpoints = [`127.0.0.1:${(server.address() as AddressInfo).port}`];
    expect(await SeqClient.connect({ endpoints, retry: { maxAttempts: 1 } }).catch(String)).to.include(
      'this port speaks HTTP/1',
    );
  });

  it('does not keep the process alive with an idle stream', async () => {
    type Dialed = Socket & { readonly _handle: { hasRef(): boolean } };
    const sockets: Dialed[] = [];
    const onSocket = (message: unknown): void => void sockets.push((message as { socket: Dialed }).socket);
    await using server = await MemorySeqServer.start();
    await using client = SeqClient.lazy({ endpoints: [server.address] });
    subscribe('net.client.socket', onSocket);
    await client.next(1).finally(() => unsubscribe('net.client.socket', onSocket));
    const open = sockets.filter(({ destroyed, remotePort }) => !destroyed && server.address.endsWith(`:${remotePort}`));
    expect(new Set(open.map(({ _handle }) => _handle.hasRef()))).to.deep.equal(new Set([false]));
  });
});
