import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { serveAlloc } from '../../../src/daemon/alloc.ts';
import { type AllocConfig, parseConfig, type StoreConfig } from '../../../src/config/config.ts';
import type { ProcessContext, Running } from '../../../src/daemon/process.ts';
import { serveStore } from '../../../src/daemon/store.ts';
import { TlsIdentity } from '../../../src/rpc/auth/tls.ts';
import { ChannelPool, grpcDialer } from '../../../src/rpc/client/channel-pool.ts';
import {
  HealthCheckResponse_ServingStatus as Health,
  HealthService,
} from '../../../src/rpc/gen/grpc/health/v1/health.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import { createLog } from '../../../src/telemetry/log.ts';
import { ca, DAY_MS, leaf, nowMs, today } from '../../harness/fixtures/certificates.ts';
import { freePorts } from '../../harness/ports.ts';
import { creating } from '../../harness/fixtures/creating.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

describe("gRPC health on a node's own port", function () {
  this.timeout(30_000);
  // Only the nodes' clock is ahead, so handshakes still succeed, as they do for a probe that verifies nothing.
  const clock = { ...systemClock, wallMs: () => systemClock.wallMs() + DAY_MS / 2 };
  const logThreshold = new LogThreshold({ level: 'info', clock });
  const log = createLog({ node: 'test', threshold: logThreshold, sink: { write: () => undefined } });
  const context: ProcessContext = { clock, random, log, logThreshold, fail: (error) => expect.fail(String(error)) };
  const running: Running[] = [];
  let folder: string;
  beforeEach(() => {
    folder = temporaryFolder();
  });
  afterEach(async () => {
    for (const node of running.splice(0).reverse()) await node.stop();
  });

  for (const expired of ['store', 'alloc'])
    it(`fails only for the ${expired}, whose certificate has expired`, async () => {
      const configOf = async (role: 'store' | 'alloc', settings: object) => {
        const validity = role === expired ? { ...today, toMs: nowMs + DAY_MS / 4 } : today;
        const files = Object.entries({ ca: ca.cert, ...(await leaf({ role, name: role }, { validity })) });
        for (const [kind, pem] of files) writeFileSync(join(folder, `${role}.${kind}`), pem);
        const paths = Object.fromEntries(files.map(([kind]) => [kind, join(folder, `${role}.${kind}`)]));
        const tls = role === 'store' ? { ...paths, peer: paths } : paths;
        return parseConfig(JSON.stringify({ role, name: role, cluster: 'c'.repeat(32), tls, ...settings }), role);
      };
      const [address, peerAddress, listen] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
      const members = [{ id: 1, name: 'store', address, peerAddress }];
      const store = { nodeId: 1, dataDir: join(folder, 'data'), listen: address, peerListen: peerAddress, members };
      running.push(await serveStore((await configOf('store', store)) as StoreConfig, creating(context)));
      running.push(await serveAlloc((await configOf('alloc', { listen, stores: [address] })) as AllocConfig, context));

      const identity = new TlsIdentity({ ca: ca.cert, ...(await leaf({ role: 'client', name: 'probe' })) });
      const pool = new ChannelPool({ clock: systemClock, wire: grpcDialer({ identity }) });
      const checks = running.map((node) =>
        pool.to(node.address).call(HealthService.check, { service: '' }, { timeoutMs: 10_000 }),
      );
      expect(await Promise.all(checks).finally(() => pool.close())).to.deep.equal(
        ['store', 'alloc'].map((role) => ({ status: role === expired ? Health.NOT_SERVING : Health.SERVING })),
      );
    });
});
