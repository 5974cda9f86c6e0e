import { type experimental, Metadata, status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { HostCache, HOSTS_MAX, type LookupResult } from '../../../../src/rpc/client/host-cache.ts';
import {
  CachingResolver,
  LOOKUP_PAUSE_MS,
  LOOKUP_WAIT_MS,
  RESOLVER_OPTION,
} from '../../../../src/rpc/client/resolver.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const FAILURE = { ok: false, error: { code: status.UNAVAILABLE, details: '', metadata: new Metadata() } } as const;

describe('CachingResolver', () => {
  let clock: VirtualClock;
  let hosts: HostCache;
  let lookups: ((result: LookupResult) => void)[];
  let isConnecting: boolean;

  beforeEach(() => {
    [clock, lookups, isConnecting] = [new VirtualClock(), [], false];
    hosts = new HostCache(() => new Promise((resolve) => lookups.push(resolve)));
  });

  function connect() {
    const reports: string[] = [];
    const listener: experimental.ResolverListener = (result) =>
      reports.push(result.ok ? Object.values(result.value[0]!.addresses[0]!).join(':') : 'failed') > 0;
    const options = { [RESOLVER_OPTION]: { hosts, clock, isConnecting: () => isConnecting } };
    const resolver = new CachingResolver({ path: 'store.test:7' }, listener, options);
    resolver.updateResolution();
    return { resolver, reports };
  }

  /** Ends the only pending lookup. It fails without an address. */
  async function answer(address?: string): Promise<void> {
    expect(lookups).to.have.length(1);
    lookups.pop()!(address === undefined ? FAILURE : { ok: true, value: [address] });
    await clock.settle();
  }

  it('gives the result of a slow lookup to a connection that has replaced the first one', async () => {
    const first = connect();
    await clock.elapse(4_000);
    first.resolver.destroy();
    const second = connect();
    await answer('192.0.2.1');
    expect([first.reports, second.reports]).to.deep.equal([[], ['192.0.2.1:7']]);
  });

  for (const [what, delayMs, address, expected] of [
    ['uses the last address if the lookup fails', 0, undefined, ['192.0.2.1:7']],
    ['uses the last address until a slow lookup ends', LOOKUP_WAIT_MS, '192.0.2.2', ['192.0.2.1:7', '192.0.2.2:7']],
    ['uses only the new address if the lookup is fast', LOOKUP_WAIT_MS - 1, '192.0.2.2', ['192.0.2.2:7']],
  ] as const) {
    it(what, async () => {
      void hosts.preload(['192.0.2.9:1', 'store.test:1']);
      await answer('192.0.2.1');
      const { reports } = connect();
      await clock.elapse(delayMs);
      await answer(address);
      await clock.elapse(60_000);
      expect([reports, lookups]).to.deep.equal([expected, []]);
    });
  }

  it('reports the failure for an unknown name, and looks it up again after a pause', async () => {
    const { resolver, reports } = connect();
    await answer();
    resolver.updateResolution();
    expect(lookups).to.have.length(0);
    await clock.elapse(LOOKUP_PAUSE_MS);
    await answer('192.0.2.1');
    expect(reports).to.deep.equal(['failed', '192.0.2.1:7']);
  });

  it('finds a new address while the connection to the old one hangs', async () => {
    isConnecting = true;
    const { reports } = connect();
    for (const address of ['192.0.2.1', '192.0.2.1', undefined, '192.0.2.2']) {
      await answer(address);
      await clock.elapse(LOOKUP_PAUSE_MS);
    }
    expect(reports).to.deep.equal(['192.0.2.1:7', '192.0.2.2:7']);
  });
});

describe('HostCache', () => {
  it('evicts the host with the oldest lookup above HOSTS_MAX', async () => {
    const hosts = new HostCache(async () => ({ ok: true, value: ['192.0.2.1'] }));
    for (let at = 0; at <= HOSTS_MAX; at++) await hosts.lookUp(`host-${at}`);
    expect([hosts.lastOf('host-0'), hosts.lastOf('host-1')?.ok]).to.deep.equal([undefined, true]);
  });
});
