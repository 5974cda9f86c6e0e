// The process that starts clients at a fixed rate, each for one call.
import { clientOf } from '../../harness/releases/released.ts';
import { pause } from '../../harness/until.ts';
import { answerParent } from '../child.ts';

export interface NewClientsOrder {
  /** The checkout whose client is used. */
  readonly root: string;
  readonly endpoints: readonly string[];
  readonly count: number;
  readonly perSecond: number;
}

answerParent(async ({ root, endpoints, count, perSecond }: NewClientsOrder): Promise<{ failedCount: number }> => {
  const { SeqClient } = await clientOf({ root });
  const start = async (index: number): Promise<void> => {
    await pause((index * 1_000) / perSecond);
    await using client = await SeqClient.connect({ endpoints });
    await client.key(`user/${index}`).next();
  };
  const outcomes = await Promise.allSettled(Array.from({ length: count }, (_, index) => start(index)));
  return { failedCount: outcomes.filter(({ status }) => status === 'rejected').length };
});
