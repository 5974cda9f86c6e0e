import { expect } from 'chai';
import { withExactText, withRoutingTable } from '../../../../src/rpc/codec/seq-service.js';
import type { RoutingTable } from '../../../../src/rpc/gen/seqsvr/v1/common.js';
import { GetRouteResponse, ReserveManyRequest, RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.js';

describe('table codec', () => {
  const TABLE: RoutingTable = {
    version: { generation: 1n, value: 7n },
    geometry: undefined,
    allocs: [{ id: 'a', address: 'a:1', zone: '' }],
    stores: [],
    clusterId: '',
    keys: undefined,
    writeTimeoutMs: undefined,
    driftPpm: undefined,
    marginMs: undefined,
    formerClusterIds: [],
    foundingId: '',
    grantMs: 0,
    runs: Array.from({ length: 300 }, (_, at) => ({ sectionCount: 1, alloc: at % 2, epoch: BigInt(at) })),
  };
  const call = withRoutingTable(RouteServiceService.getRoute, 1);
  const sent = (response: GetRouteResponse) => GetRouteResponse.decode(call.responseSerialize(response));

  it('says what the generated code says, with a table and without', () => {
    for (const routing of [TABLE, undefined]) {
      const sets = { version: 3n, home: 'a', sets: [] };
      const response = { routing, routingDelta: undefined, sets, unconfirmed: true };
      expect(sent(response)).to.deep.equal(response);
    }
  });

  it('encodes a table once, however many ask for it', () => {
    let readCount = 0;
    const { runs, ...rest } = TABLE;
    const watched = Object.defineProperty({ ...rest, runs }, 'runs', {
      get: () => {
        readCount += 1;
        return runs;
      },
    });
    for (let asked = 0; asked < 5; asked++)
      expect(sent({ routing: watched, routingDelta: undefined, sets: undefined }).routing).to.deep.equal(TABLE);
    expect(readCount).to.equal(1);
  });
});

describe('requests with text', () => {
  it('stops decoding a request of a great many empty items early', () => {
    const { requestDeserialize } = withExactText({}, ReserveManyRequest);
    const emptyItems = (count: number): Buffer => Buffer.from('0a00'.repeat(count), 'hex');
    expect(requestDeserialize(emptyItems(1_000)))
      .to.have.property('items')
      .with.length(1_000);
    expect(requestDeserialize(emptyItems(500_000))).to.include({ code: 'INVALID_ARGUMENT' });
  });
});
