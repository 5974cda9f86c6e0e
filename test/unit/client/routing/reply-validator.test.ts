import { expect } from 'chai';
import { ReplyValidator } from '../../../../src/client/routing/reply-validator.ts';
import { RoutingCache } from '../../../../src/client/routing/table.ts';
import { parseUid } from '../../../../src/model/ids.ts';
import { diffTables } from '../../../../src/model/routing-delta.ts';
import type { RoutingTable } from '../../../../src/model/routing.ts';
import { NO_VERSION } from '../../../../src/model/version.ts';
import { deltaToWire, tableToWire } from '../../../../src/rpc/codec/model.ts';
import { tableOf } from '../tables.ts';

const [FIRST, SECOND, THIRD] = [tableOf(1, ['a:1', 'a:1']), tableOf(2, ['a:1', 'b:1']), tableOf(3, ['a:1', 'c:1'])];

describe('ReplyValidator with a routing delta', () => {
  let cache: RoutingCache;
  let validator: ReplyValidator;
  let moveCount: number;
  let outcomes: (string | undefined)[];
  const receive = (older: RoutingTable, newer: RoutingTable) =>
    validator.checkReply('a:1', { routingDelta: deltaToWire(diffTables(older, newer)!) });
  const owner = () => cache.pick(parseUid(150));

  beforeEach(() => {
    [cache, moveCount, outcomes] = [new RoutingCache(), 0, []];
    cache.apply(FIRST);
    validator = new ReplyValidator({
      cache,
      events: {
        onTable: () => undefined,
        onSets: () => undefined,
        onOutcome: (_, error) => outcomes.push(error?.code),
      },
      onMoved: () => (moveCount += 1),
    });
  });

  it('applies it once if two replies carry it', () => {
    receive(FIRST, SECOND);
    receive(FIRST, SECOND);
    expect([owner(), moveCount, validator.versions(true).routingVersion]).to.deep.equal(['b:1', 1, SECOND.version]);
  });

  it('asks for the full table until one arrives if the delta is based on another table', () => {
    receive(SECOND, THIRD);
    expect([owner(), validator.versions(true).routingVersion]).to.deep.equal(['a:1', NO_VERSION]);
    validator.checkReply('a:1', { routing: tableToWire(THIRD) });
    expect([owner(), validator.versions(true).routingVersion]).to.deep.equal(['c:1', THIRD.version]);
  });

  it('keeps its table and the answers, and suspects the node, if the delta has an invalid address', () => {
    expect(receive(FIRST, tableOf(2, ['a:1', 'no-port']))).to.equal(undefined);
    expect([owner(), outcomes]).to.deep.equal(['a:1', ['PROTOCOL']]);
  });
});
