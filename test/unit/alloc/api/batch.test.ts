import { expect } from 'chai';
import { BATCH_UIDS_PER_TURN } from '../../../../src/alloc/api/pending-operations.ts';
import { NextManyRequest, NextManyResponse } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { ExchangeFixture } from '../../../harness/fixtures/exchange.ts';

type Call = {
  readonly request: NextManyRequest;
  readonly cancelled: boolean;
  getDeadline(): number;
  getAuthContext(): object;
  getPeer(): string;
};
type Unary = (call: Call, callback: (error: unknown, answer?: Buffer) => void) => void;

describe('nextMany with more than BATCH_UIDS_PER_TURN uids', () => {
  it('returns the items in order, checks each against its floor, and includes the table once', async () => {
    const fixture = new ExchangeFixture();
    await fixture.start(0, 1);
    const handlers = new Handlers({ clock: fixture.clock, onBug: (error) => expect.fail(String(error)) });
    const { implementation } = fixture.service.services(handlers).find(({ definition }) => 'nextMany' in definition)!;
    const uidCount = 2 * BATCH_UIDS_PER_TURN + 500;
    const uids = Array.from({ length: uidCount }, (_, at) => BigInt(at % 900));
    // Nobody has seen a number, but of one uid in the last piece: more than there is.
    const floors = uids.map((_, at) => (at === uidCount - 1 ? 1_000_000n : 0n));
    const answer = new Promise<NextManyResponse>((resolve, reject) => {
      const request = NextManyRequest.decode(
        NextManyRequest.encode({ uids, floors, routingVersion: undefined, strict: false }).finish(),
      );
      const call: Call = {
        request,
        cancelled: false,
        getDeadline: () => Number.POSITIVE_INFINITY,
        getAuthContext: () => ({}),
        getPeer: () => '10.0.0.1:1',
      };
      (implementation['nextMany'] as unknown as Unary)(call, (error, bytes) =>
        bytes === undefined ? reject(error) : resolve(NextManyResponse.decode(bytes)),
      );
    });
    await fixture.clock.elapse(10);
    const { items, routing } = await answer;
    const expected = uids.map((_, at) => (at === uidCount - 1 ? 'UNAVAILABLE' : BigInt(1 + Math.floor(at / 900))));
    expect(items.map(({ seq, error }) => error?.code ?? seq)).to.deep.equal(expected);
    expect(routing?.allocs.map(({ id }) => id)).to.deep.equal(['a', 'b']);
    fixture.node.stop();
  });
});
