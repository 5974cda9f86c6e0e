import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import { gatewayClient, gatewayPortsOf, processSampler, withGateways } from '../../../src/daemon/gateways.ts';
import type { ProcessContext } from '../../../src/daemon/process.ts';
import { grpcTransport } from '../../../src/rpc/transport.ts';
import { backendTo, fakeBackend } from '../../harness/fixtures/backend.ts';
import { encode, RespClient } from '../../harness/interfaces/resp.ts';
import { untilTrue } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { ask } from '../gateway/http/client.ts';

const log = { write: () => undefined } as unknown as ProcessContext['log'];
const security = { transport: grpcTransport, callers: undefined, onPassword: () => undefined };
const fail = (error: unknown) => expect.fail(String(error));

describe('an AllocSvr with an HTTP port', () => {
  it('returns 503 for /readyz once stop is called, and serves HTTP until the handoff ends', async () => {
    const memory = await MemorySeqServer.start();
    let address = '';
    let handOver = (): void => undefined;
    let isStopping = false;
    const host = { context: { clock, random, log, fail }, security };
    const sampler = processSampler('gw', clock);
    const running = await withGateways(
      { ports: gatewayPortsOf({ httpListen: '127.0.0.1:0' }, host), context: host.context },
      async ([gateway]) => {
        address = gateway!.address;
        return {
          address: memory.address,
          backend: backendTo(memory.address, { core: gatewayClient({ endpoints: [memory.address], sampler }, host) }),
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

describe('a stopping node with a Redis port', () => {
  for (const { stopLimitMs, handoffMs, pauseMs } of [
    { stopLimitMs: 110_000, handoffMs: 20_000, pauseMs: 150 },
    { stopLimitMs: 25_000, handoffMs: 17_800, pauseMs: 100 },
  ])
    it(`pauses ${pauseMs} ms for 1,000 channels, ${handoffMs} ms into a limit of ${stopLimitMs} ms`, async () => {
      const time = new VirtualClock();
      const host = { context: { clock: time, random, log, fail, stopLimitMs }, security };
      const gateway = await gatewayPortsOf({ redisListen: '127.0.0.1:0' }, host)[0]!.open();
      gateway.serve(fakeBackend({}, { clock: new VirtualClock() }));
      gateway.drain();
      await time.elapse(handoffMs);
      const channels = Array.from({ length: 1_000 }, (_, at) => `stable:uid:${at}`);
      const clients: RespClient[] = [];
      try {
        for (const isSubscriber of [true, true, false]) {
          const redis = clients[clients.push(new RespClient(gateway.address)) - 1]!;
          await redis.say('PING');
          if (!isSubscriber) continue;
          redis.socket.write(encode('SUBSCRIBE', ...channels));
          await untilTrue(() => redis.unasked.length === channels.length);
        }
        let isQuiet = false;
        void gateway.untilQuiet().then(() => (isQuiet = true));
        await time.elapse(pauseMs - 1);
        expect(isQuiet).to.equal(false);
        await time.elapse(2);
        expect(isQuiet).to.equal(true);
      } finally {
        for (const { socket } of clients) socket.resetAndDestroy();
        await gateway.stop();
      }
    });
});
