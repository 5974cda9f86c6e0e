import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.js';
import { systemRandom as random } from '../../../src/base/random.js';
import { MemorySeqServer } from '../../../src/client/testing.js';
import { gatewayClient, gatewayPortsOf, withGateways } from '../../../src/daemon/gateways.js';
import type { ProcessContext } from '../../../src/daemon/process.js';
import { grpcTransport } from '../../../src/rpc/transport.js';
import { backendTo } from '../../harness/fixtures/backend.js';
import { ask } from '../gateway/http/client.js';

describe('an AllocSvr with an HTTP port', () => {
  it('returns 503 for /readyz once stop is called, and serves HTTP until the handoff ends', async () => {
    const memory = await MemorySeqServer.start();
    let address = '';
    let handOver = (): void => undefined;
    let isStopping = false;
    const log = { write: () => undefined } as unknown as ProcessContext['log'];
    const host = {
      context: { clock, random, log, fail: (error: unknown) => expect.fail(String(error)) },
      security: { transport: grpcTransport, callers: undefined, onPassword: () => undefined },
    };
    const running = await withGateways(
      { ports: gatewayPortsOf({ httpListen: '127.0.0.1:0' }, host), context: host.context },
      async ([gateway]) => {
        address = gateway!.address;
        return {
          address: memory.address,
          backend: backendTo(memory.address, { core: gatewayClient({ endpoints: [memory.address] }, host) }),
          stop: () => {
            isStopping = true;
            return new Promise<void>((resolve) => (handOver = resolve));
          },
        };
      },
    );
    const next = () => ask(address, { method: 'POST', path: '/v1/uids/1:next' });
    expect((await ask(address, { path: '/readyz' })).status).to.equal(200);
    const stopped = running.stop();
    expect(isStopping).to.equal(true);
    expect((await ask(address, { path: '/readyz' })).status).to.equal(503);
    expect((await next()).json).to.include({ seq: '1' });
    handOver();
    expect((await next()).json).to.include({ seq: '2' });
    await stopped;
    expect(String(await next().catch((error: unknown) => error))).to.include('ECONNREFUSED');
    await memory.close();
  });
});
