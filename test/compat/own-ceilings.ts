import { expect } from 'chai';
import type { SeqClient } from '../../src/client/client.ts';
import { violation } from '../harness/violation.ts';

/** A key that is advanced to this gets a ceiling of its own, from cluster level 3 on. */
export const LARGE_SEQ = 10n ** 12n;
/** About a dozen of them share a section with any other key. */
const SMALL_KEYS = Array.from({ length: 3_000 }, (_, at) => `small/${at}`);
const SMALL_SEQ_MAX = 2n ** 31n;

/**
 * Checks after a crash or a restore that the large keys go on above their ceilings, and that they have not lifted their
 * neighbours. A restore lifts every key by `bump`.
 */
export async function expectOwnCeilings(client: SeqClient, keys: readonly string[], bump = 0n): Promise<void> {
  for (const key of keys)
    expect((await client.key(key).next()) > LARGE_SEQ + bump, violation(`${key} went back`)).to.equal(true);
  const seqs = await Promise.all(SMALL_KEYS.map((key) => client.key(key).next()));
  // One of them may share a large key's slot.
  expect(seqs.filter((seq) => seq >= SMALL_SEQ_MAX + bump).length, 'lifted neighbours').to.be.at.most(1);
}
