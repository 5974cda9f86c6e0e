import { expect } from 'chai';
import { Paging } from '../../../../src/client/feed/paging.ts';
import { parsePosition } from '../../../../src/client/feed/position.ts';
import { Scan } from '../../../../src/client/feed/scan.ts';

describe('client/feed/paging', () => {
  it('keeps the cursor below a gap that a scan has skipped', () => {
    const seqOf = (row: bigint) => row;
    // The device has the rows 1, 3 and 4, and the scan begins above them.
    const paging = new Paging({ position: parsePosition('r1.1-2'), checksum: '' }, { pageSize: 9, early: true, seqOf });
    const scan = new Scan({ cursor: 4n, limit: paging.limit, safe: 5n, recent: [], latest: 5n, seqOf });
    expect(scan.add([5n])).to.equal('complete');
    expect(paging.cut(scan, undefined)).to.deep.include({ rows: [5n], cursor: '1' });
  });
});
