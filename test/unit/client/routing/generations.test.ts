import { expect } from 'chai';
import { ReplyValidator } from '../../../../src/client/routing/reply-validator.ts';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import type { RoutingTable } from '../../../../src/model/routing.ts';
import { NO_VERSION } from '../../../../src/model/version.ts';
import { tableToWire } from '../../../../src/rpc/codec/model.ts';
import { misdirected } from '../../../../src/rpc/misdirected.ts';
import { tableOf } from '../tables.ts';

const [OWN, OTHER] = ['a'.repeat(32), 'b'.repeat(32)];
const GENERATION = 7;

describe('the versions and epochs that a client remembers', () => {
  let cache: RoutingCache;
  let validator: ReplyValidator;

  const receive = (table: RoutingTable): void => validator.applyRouting('a:1', { routing: tableToWire(table) });
  const isAccepted = (epoch: number): boolean => {
    const operation = { idLow: 1, idHigh: 0, floorLow: 0, floorHigh: 0, count: 1, returnedBefore: 0 };
    return (
      validator.validate({ ...operation, low: 9, high: 0, lastLow: 9, lastHigh: 0, isExact: true, epoch }) === undefined
    );
  };

  beforeEach(() => {
    cache = new RoutingCache(OWN);
    const ignore = (): void => undefined;
    validator = new ReplyValidator({
      cache,
      events: { onTable: ignore, onSets: ignore, onOutcome: ignore },
      onMoved: ignore,
    });
    receive({ ...tableOf(5, ['a:1'], GENERATION), clusterId: OWN });
    expect([isAccepted(5), isAccepted(4)]).to.deep.equal([true, false]);
  });

  it('ignore the version in the error of another cluster', () => {
    validator.recordFailure(
      'a:1',
      misdirected('cluster', 'another cluster').with({ seenVersion: { generation: 99, value: 1 } }),
    );
    expect(validator.versions(true).heardVersion).to.deep.equal(NO_VERSION);
    expect(isAccepted(4)).to.equal(false);
  });

  for (const generation of [GENERATION - 1, GENERATION]) {
    it(`start over when the set map replaces generation ${GENERATION} by a cluster of generation ${generation}`, () => {
      cache.expect(OTHER);
      receive({ ...tableOf(2, ['a:1'], generation), clusterId: OTHER });
      expect(validator.versions(true).heardVersion).to.deep.equal(NO_VERSION);
      expect(isAccepted(2)).to.equal(true);
    });
  }
});
