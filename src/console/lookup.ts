import { quoteIfNeeded } from '../base/quote.ts';
import { locate } from '../model/geometry.ts';
import { parseUid, type SectionId } from '../model/ids.ts';
import { encodeKey, locateKey, type SectionLayout } from '../model/keys.ts';

/**
 * Finds the section of the `uid` or `key` in a query. The page looks up its owner in every overview. Throws
 * INVALID_ARGUMENT if the set has no such counter.
 */
export function lookUp(
  layout: SectionLayout,
  query: URLSearchParams,
): { readonly counter: string; readonly section: SectionId } {
  const key = query.get('key');
  if (key !== null) return { counter: `key ${quoteIfNeeded(key)}`, section: locateKey(layout, encodeKey(key)).section };
  const uid = parseUid(query.get('uid') ?? '');
  return { counter: `uid ${uid}`, section: locate(layout.geometry, uid).section };
}
