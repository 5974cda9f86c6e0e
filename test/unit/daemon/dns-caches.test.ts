import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { KnownStoresFile } from '../../../src/alloc/known-stores.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { DNS_CACHE_MS, outlastDnsCaches } from '../../../src/daemon/dns-caches.ts';
import { DEFAULT_GEOMETRY, sectionCountOf } from '../../../src/model/geometry.ts';
import { type Epoch, parseAllocId } from '../../../src/model/ids.ts';
import type { Channel } from '../../../src/rpc/client/channel.ts';
import { tableToWire } from '../../../src/rpc/codec/model.ts';
import { HealthCheckResponse_ServingStatus as Health } from '../../../src/rpc/gen/grpc/health/v1/health.ts';
import type { Transport } from '../../../src/rpc/transport.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { untilTrue } from '../../harness/until.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

interface Start {
  readonly listen?: string;
  readonly advertise?: string;
  readonly former?: readonly string[];
  readonly isPod?: boolean;
  readonly hasCounters?: boolean;
}

/** The machine has the addresses 10.0.0.2 and 172.17.0.1. */
const STARTS: readonly (readonly [string, Start, waits: boolean])[] = [
  ['for the first time', {}, false],
  ['at the same addresses', { former: ['10.0.0.2', '172.17.0.1'] }, false],
  ['after its machine has gained an address', { former: ['10.0.0.2'] }, false],
  ['at a new address', { former: ['10.0.0.1', '172.17.0.1'] }, true],
  ['on another address of its machine', { listen: '172.17.0.1:7091', former: ['10.0.0.2'] }, true],
  ['in a pod, for the first time or after an older release', { isPod: true }, true],
  ['again in the same pod', { isPod: true, former: ['10.0.0.2'] }, false],
  ['in a pod whose IP address it advertises', { isPod: true, advertise: '10.0.0.2:7091' }, false],
  ['with the counters of a whole cluster that has stopped', { former: ['10.0.0.1'], hasCounters: true }, false],
];

/** AllocSvrs by number, where 0 is the one that starts. */
interface Others {
  readonly owner: number | undefined;
  readonly serving: readonly number[];
}

/** `undefined` while no store replies. */
type OthersAt = (ms: number) => Others | undefined;

const HEALTHY: Others = { owner: 1, serving: [1] };
const CRASHED: Others = { owner: 1, serving: [] };
const OUTAGES: readonly (readonly [string, OthersAt, waitMs: number])[] = [
  ['all AllocSvrs have crashed', () => CRASHED, 1_000],
  [
    'all have crashed, and another ends its wait first',
    (ms) => (ms === 0 ? CRASHED : { owner: ms < 4_000 ? 2 : 1, serving: [1] }),
    1_000,
  ],
  ['only its own former address replies', () => ({ owner: 0, serving: [0] }), 1_000],
  ['all have crashed, and the stores return later', (ms) => (ms < 5_000 ? undefined : CRASHED), 6_000],
  ['the others crash during its wait', (ms) => (ms < 10_000 ? HEALTHY : CRASHED), 11_000],
  ['a live AllocSvr does not take over from a dead one', () => ({ owner: 2, serving: [1] }), 6_000],
  ['the sections stay unassigned', () => ({ owner: undefined, serving: [1] }), 0],
  [
    'all have crashed, and the former owner has joined before it starts',
    (ms) => ({ owner: ms < 3_000 ? undefined : 1, serving: [1] }),
    0,
  ],
  ['another AllocSvr takes over its sections', (ms) => ({ owner: ms < 5_000 ? 0 : 1, serving: [1] }), DNS_CACHE_MS],
  ['single checks fail', (ms) => (ms % 5_000 === 0 ? CRASHED : HEALTHY), DNS_CACHE_MS],
  ['it is a clone, whose original serves', () => ({ owner: 1, serving: [0, 1] }), 2_000],
  ['its former process serves for a moment', (ms) => ({ owner: 1, serving: ms < 1_000 ? [0, 1] : [1] }), DNS_CACHE_MS],
  ['no store replies', () => undefined, DNS_CACHE_MS],
];

describe('outlastDnsCaches for an AllocSvr', () => {
  let dataDir: string;
  beforeEach(() => void (dataDir = temporaryFolder()));

  for (const [title, start, waits] of STARTS) {
    it(`${waits ? 'waits for DNS caches' : 'joins immediately'} when it starts ${title}`, async () => {
      expect(await waitMsOf(start, () => HEALTHY)).to.equal(waits ? DNS_CACHE_MS : 0);
    });
  }

  for (const [title, othersAt, waitMs] of OUTAGES) {
    it(`joins ${waitMs} ms after a move if ${title}`, async () => {
      expect(await waitMsOf({ former: ['10.0.0.1'] }, othersAt)).to.equal(waitMs);
    });
  }

  async function waitMsOf(start: Start, othersAt: OthersAt): Promise<number> {
    const { listen = '0.0.0.0:7091', advertise = 'alloc-0.example:7091', former, isPod = false } = start;
    await new KnownStoresFile(dataDir).write({ clusterId: 'a'.repeat(32), stores: [], hostAddresses: former });
    if (start.hasCounters) writeFileSync(join(dataDir, 'counters'), '');
    const clock = new VirtualClock();
    const startMs = clock.nowMs();
    let [isWaiting, waitMs] = [false, -1];
    const log: Log = { write: () => void (isWaiting = true), component: () => log };
    const machine = { addresses: ['10.0.0.2', '172.17.0.1'], isPod };
    const config = { name: 'alloc-0', cluster: undefined, stores: ['store:1'], listen, advertise, dataDir };
    const wire = wireTo(() => othersAt(clock.nowMs() - startMs));
    void outlastDnsCaches(config, { clock, log, wire }, machine).then(() => (waitMs = clock.nowMs() - startMs));
    await untilTrue(() => isWaiting || waitMs >= 0);
    await clock.elapse(2 * DNS_CACHE_MS);
    return waitMs;
  }
});

function wireTo(others: () => Others | undefined): Transport {
  const replyOf = async (address: string): Promise<object> => {
    const now = others();
    if (now?.serving.some((at) => address === `alloc-${at}:1`)) return { status: Health.SERVING };
    if (address === 'alloc-1:1') return { status: Health.NOT_SERVING };
    if (now === undefined || address !== 'store:1') throw new SeqError('UNAVAILABLE', 'connection refused');
    const routing = tableToWire({
      version: { generation: 1, value: 1 },
      geometry: DEFAULT_GEOMETRY,
      allocs: [0, 1, 2].map((at) => ({ id: parseAllocId(`alloc-${at}`), address: `alloc-${at}:1`, zone: '' })),
      stores: [],
      runs: [{ sectionCount: sectionCountOf(DEFAULT_GEOMETRY), alloc: now.owner, epoch: 1 as Epoch }],
    });
    return { routing, isServing: now.serving.includes(0) };
  };
  return {
    channel: ({ address }) => ({ call: () => replyOf(address), close: () => undefined }) as unknown as Channel,
    serve: () => Promise.reject(new Error('nothing listens in this test')),
  };
}
