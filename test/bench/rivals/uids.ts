import { randomInt } from 'node:crypto';

/** Which uids a load is on: the first `perSection` of each of the first `sections`. */
export interface Uids {
  readonly sections: number;
  readonly perSection: number;
  /** How many uids a section has. */
  readonly sectionSize: number;
}

export function countOf({ sections, perSection }: Uids): number {
  return sections * perSection;
}

/** The uid at a place in [0, countOf(uids)). */
export function uidAt({ perSection, sectionSize }: Uids, place: number): number {
  const section = Math.floor(place / perSection);
  return section * sectionSize + (place - section * perSection);
}

/** Draws uids uniformly. Xorshift costs less than Math.random(), and unlike a prepared table it takes no cache. */
export function drawerOf(uids: Uids, seed = randomInt(1, 2 ** 31)): () => number {
  const { sections, perSection, sectionSize } = uids;
  const state = Int32Array.of(seed);
  const scale = sections / 2 ** 32;
  return () => {
    let bits = state[0] ?? 1;
    bits ^= bits << 13;
    bits ^= bits >>> 17;
    bits ^= bits << 5;
    state[0] = bits;
    const position = (bits >>> 0) * scale;
    const section = position | 0;
    return section * sectionSize + (((position - section) * perSection) | 0);
  };
}
