import { expect } from 'chai';
import { withExactText, withRoutingTable } from '../../../../src/rpc/codec/seq-service.ts';
import type { RoutingTable } from '../../../../src/rpc/gen/seqsvr/v1/common.ts';
import { GetRouteResponse, ReserveManyRequest, RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';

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

  it('encodes a response that the generated code decodes, with and without a table', () => {
    for (const routing of [TABLE, undefined]) {
      const sets = { version: 3n, home: 'a', sets: [] };
      const response = { routing, routingDelta: undefined, sets, unconfirmed: true };
      expect(sent(response)).to.deep.equal(response);
    }
  });

  it('encodes a table only once for repeated responses', () => {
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

describe('withExactText', () => {
  it('decodes 1,000 empty items, and returns INVALID_ARGUMENT for 500,000', () => {
    const { requestDeserialize } = withExactText({}, ReserveManyRequest);
    const emptyItems = (count: number): Buffer => Buffer.from('0a00'.repeat(count), 'hex');
    expect(requestDeserialize(emptyItems(1_000)))
      .to.have.property('items')
      .with.length(1_000);
    expect(requestDeserialize(emptyItems(500_000))).to.include({ code: 'INVALID_ARGUMENT' });
  });
});
