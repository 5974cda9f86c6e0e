import { AllocServer } from '../../../src/alloc/server.ts';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import type { Local } from '../../../src/gateway/backend.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import { FakeStore } from '../../harness/fixtures/fake-store.ts';
import { serveStore } from '../alloc/store-over-wire.ts';
import { startGateway } from '../gateway/role.ts';

/** Every server of the contract has the uids from 0 to this one, and key slots. */
export const LAST_UID = 3_999n;

export interface Server {
  readonly address: string;
  /** How a gateway in the server's own process reaches it. */
  readonly local?: Local;
  close(): unknown;
}

/** The implementations of SeqService. */
export const SERVERS: Readonly<Record<string, () => Promise<Server>>> = {
  'an AllocSvr': startAllocSvr,
  MemorySeqServer: () => MemorySeqServer.start({ lastUid: LAST_UID }),
  'a gateway': startGatewayRole,
};

async function startGatewayRole(): Promise<Server> {
  const alloc = await startAllocSvr();
  const gateway = await startGateway(alloc.address).running;
  return { address: gateway.address, close: () => void gateway.stop().finally(() => alloc.close()) };
}

async function startAllocSvr(): Promise<Server> {
  const store = new FakeStore();
  store.leaseMs = 600_000;
  store.assign('a', 0, 1, 2, 3, ...store.addKeySlots(makeKeySlots(2 ** 26, new Uint8Array(16))));
  const storeServer = await serveStore({ store, clock });
  const options = {
    id: 'a',
    listen: '127.0.0.1:0',
    zone: '',
    stores: [storeServer.address],
    renewEveryMs: 1_000,
    clock,
    random,
  };
  const alloc = await AllocServer.start({
    ...options,
    observe: () => undefined,
    onFatal: (error) => console.error(error),
  });
  // The table must name the port that the AllocSvr has picked.
  store.addresses.set('a', alloc.address);
  store.version += 1;
  alloc.node.adopt(store.assignment());
  return {
    address: alloc.address,
    local: alloc.local,
    close: () => {
      alloc.cut();
      storeServer.cut();
    },
  };
}
