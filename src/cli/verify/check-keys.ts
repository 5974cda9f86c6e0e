import { encodeKey, locateKey, servedKeySlotsOf } from '../../model/keys.ts';
import { RoutingIndex, type RoutingTable } from '../../model/routing.ts';

/** Few keys make the calls of different callers meet. */
const KEYS_MIN = 3;
const KEYS_MAX = 10;
/** How many names are tried to find a key of each AllocSvr. */
const CANDIDATE_COUNT = 1_000;

export function checkKey(number: number): string {
  return `seqctl-check/${number}`;
}

/** Returns the keys of a check. Each AllocSvr that owns keys gets one, up to KEYS_MAX, so that its faults show. */
export function checkKeysOf(table: RoutingTable): string[] {
  const keys = Array.from({ length: KEYS_MIN }, (_, number) => checkKey(number));
  if (servedKeySlotsOf(table) === undefined) return keys;
  const [index, owners] = [new RoutingIndex(table), new Set<string>()];
  for (let number = 0; number < CANDIDATE_COUNT && keys.length < KEYS_MAX; number++) {
    const { alloc } = index.ownerOf(locateKey(table, encodeKey(checkKey(number))).section);
    if (alloc === undefined || owners.has(alloc.id)) continue;
    owners.add(alloc.id);
    if (number >= KEYS_MIN) keys.push(checkKey(number));
  }
  return keys;
}
