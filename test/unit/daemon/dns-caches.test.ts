import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { KnownStoresFile } from '../../../src/alloc/known-stores.js';
import { DNS_CACHE_MS, outlastDnsCaches } from '../../../src/daemon/dns-caches.js';
import type { Log } from '../../../src/telemetry/log.js';
import { untilTrue } from '../../harness/until.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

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

describe('outlastDnsCaches for an AllocSvr', () => {
  let dataDir: string;
  beforeEach(() => void (dataDir = mkdtempSync(join(tmpdir(), 'seqsvr-dns-'))));
  afterEach(() => rmSync(dataDir, { recursive: true }));

  for (const [title, start, waits] of STARTS) {
    it(`${waits ? 'waits for DNS caches' : 'joins immediately'} when it starts ${title}`, async () => {
      const { listen = '0.0.0.0:7091', advertise = 'alloc-0.example:7091', former, isPod = false } = start;
      await new KnownStoresFile(dataDir).write({ clusterId: 'a'.repeat(32), stores: [], hostAddresses: former });
      if (start.hasCounters) writeFileSync(join(dataDir, 'counters'), '');
      const clock = new VirtualClock();
      let [isWaiting, isDone] = [false, false];
      const log: Log = { write: () => void (isWaiting = true), component: () => log };
      const machine = { addresses: ['10.0.0.2', '172.17.0.1'], isPod };
      void outlastDnsCaches({ listen, advertise, dataDir }, { clock, log }, machine).then(() => (isDone = true));
      await untilTrue(() => isWaiting || isDone);
      await clock.elapse(DNS_CACHE_MS - 1);
      expect(isDone).to.equal(!waits);
      await clock.elapse(1);
      expect(isDone).to.equal(true);
    });
  }
});
