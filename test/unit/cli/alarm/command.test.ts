import { expect } from 'chai';
import { alarmRows } from '../../../../src/cli/alarm/command.ts';
import { allocAlarms, storeAlarms } from '../../../../src/daemon/alarms.ts';
import { ActiveAlarms } from '../../../../src/model/alarms.ts';
import { toEpoch, toSectionId, toSeq } from '../../../../src/model/ids.ts';
import { GetStatusResponse, StoreStatus } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('alarms of a node', () => {
  const told = (board: ActiveAlarms): string[] => board.alarms.map(({ kind, what }) => `${kind} ${what}`);

  it('storeAlarms raises CORRUPT when the state of another replica differs', () => {
    const board = new ActiveAlarms();
    const observe = storeAlarms(board, new VirtualClock());
    observe({ type: 'leaderReady', term: 1 });
    observe({ type: 'stateDiffers', from: 2, index: 77 });
    expect(told(board)).to.deep.equal([
      "CORRUPT store 2 holds another state after entry 77: 'seqctl endpoint hash' compares",
    ]);
  });

  it('allocAlarms raises CLOCK_JUMP, CORRUPT for bad saved counters and ORDER for a high floor', () => {
    const board = new ActiveAlarms();
    const observe = allocAlarms(board, new VirtualClock());
    observe({ type: 'clockJumped', kind: 'wallBack', ms: 999 });
    observe({ type: 'countersRefused', why: 'of another cluster', isHarmless: true });
    expect(told(board)).to.deep.equal([]);
    observe({ type: 'clockJumped', kind: 'wallBack', ms: 5_000.4 });
    observe({ type: 'countersRefused', why: 'torn' });
    const where = { section: toSectionId(3), epoch: toEpoch(1), leftOutCount: 0 };
    observe({ type: 'floorAboveCurrent', ...where, floor: 90n, current: toSeq(50n) });
    expect(told(board)).to.deep.equal([
      'CORRUPT saved counters were not believed, and uids jumped: torn',
      'CLOCK_JUMP a clock of this machine jumped (wallBack, 5000ms)',
      'ORDER a caller has seen 90 in section 3, where 50 was handed out last',
    ]);
  });

  it('alarmRows lists a quarantine as an additional CORRUPT alarm', () => {
    const none = new Uint8Array();
    const value = { ...StoreStatus.decode(none), quarantine: { reason: 'a hole in the log', sinceUnixMs: 0n } };
    const alarms = [{ kind: 'NOSPACE', what: 'full', sinceUnixMs: 1n, lastUnixMs: 2n }];
    const status = {
      ...GetStatusResponse.decode(none),
      name: 'store-2',
      role: { $case: 'store' as const, value },
      alarms,
    };
    expect(alarmRows(status).map(({ node, alarm, what, last }) => [node, alarm, what, last])).to.deep.equal([
      ['store-2', 'CORRUPT', 'quarantined: a hole in the log', '1970-01-01T00:00:00.000Z'],
      ['store-2', 'NOSPACE', 'full', '1970-01-01T00:00:00.002Z'],
    ]);
  });
});
