import { CounterColumns, encodePage, UID_PAGES } from '../../src/alloc/counters/page.ts';

/** Encodes a page from an array or a map of distances by slot. */
export function encodedPage(
  distances: { forEach(visit: (distance: number | bigint, slot: number) => void): void },
  format = UID_PAGES,
): Uint8Array {
  const columns = CounterColumns.shared;
  columns.count = 0;
  distances.forEach((distance, slot) => columns.add(slot, BigInt(distance)));
  return encodePage(columns, format);
}
