import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { type AdminParts, storeAdminService } from '../../../../src/store/api/admin-service.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('storeAdminService', () => {
  /** Requests a removal that does not end until the test makes it fail. */
  function startRemoval(timeoutMs: number) {
    const clock = new VirtualClock();
    const fatal: unknown[] = [];
    let fail: (error: Error) => void = () => undefined;
    const removal = new Promise((_, reject) => (fail = reject));
    const unwrapped = (handle: unknown) => handle;
    const { implementation } = storeAdminService({
      clock,
      node: { members: { remove: () => removal } },
      handlers: { unary: unwrapped, serverStream: unwrapped },
      onFatal: (error: unknown) => fatal.push(error),
    } as unknown as AdminParts);
    const remove = implementation['removeMember'] as unknown as (request: object, context: object) => Promise<object>;
    const errors: unknown[] = [];
    remove({ name: 's2' }, { deadlineMs: clock.nowMs() + timeoutMs }).catch((error: unknown) => errors.push(error));
    return { clock, errors, fatal, fail };
  }

  for (const [timeoutMs, waitMs] of [
    [1_000, 950],
    [Infinity, 30_000],
  ] as const) {
    it(`answers an indefinite TIMEOUT after ${waitMs} ms if the caller's timeout is ${timeoutMs}`, async () => {
      const { clock, errors } = startRemoval(timeoutMs);
      await clock.elapse(waitMs - 1);
      expect(errors).to.deep.equal([]);
      await clock.elapse(1);
      expect(errors[0]).to.include({ code: 'TIMEOUT', definite: false });
    });
  }

  it('ends the process for a bug that surfaces after the timeout, but not for a refusal', async () => {
    const bug = new TypeError('a bug');
    for (const error of [bug, new SeqError('NOT_LEADER', 'node 2 leads')]) {
      const { clock, fatal, fail } = startRemoval(1_000);
      await clock.elapse(1_000);
      fail(error);
      await clock.settle();
      expect(fatal).to.deep.equal(error === bug ? [bug] : []);
    }
  });
});
