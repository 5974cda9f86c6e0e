import { expect } from 'chai';
import type { AllocServer } from '../../../src/alloc/server.ts';
import { DurationCounts } from '../../../src/base/histogram.ts';
import { allocTelemetry } from '../../../src/daemon/telemetry.ts';
import { NO_SERVER_STATS } from '../../../src/rpc/server/server.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('allocTelemetry', () => {
  it('calls sectionStats only once per scrape', async () => {
    let walkCount = 0;
    /** As much of a node as metrics look at. */
    const server = {
      serverStats: NO_SERVER_STATS,
      exchangeStats: {
        streamCount: 0,
        frameCount: 0,
        opCount: 0,
        lateOpCount: 0,
        answeredCount: 0,
        overQuotaCount: 0,
        failedCounts: {},
        replies: new DurationCounts(),
      },
      node: {
        handedOutCount: 0,
        burnRefusedCount: 0,
        sectionCount: 1,
        leaseLeftMsAt: () => 1_000,
        isServingAt: () => true,
        sectionStats: () => {
          walkCount += 1;
          return Promise.resolve({ residentUidCount: 1_024, headroomRatioMin: 0.5 });
        },
      },
    } as unknown as AllocServer;
    const telemetry = allocTelemetry({ name: 'a1', version: 'x', clock: new VirtualClock() });
    telemetry.watch(server);
    const page = await telemetry.metrics.render();
    expect(page).to.contain('seqsvr_alloc_users_resident 1024').and.to.contain('seqsvr_alloc_headroom_ratio_min 0.5');
    expect(walkCount).to.equal(1);
  });
});
