/**
 * Reads the `K/N` of a `--shard` option, and returns a function that says whether the case at an index belongs to it.
 * Shard K has every Nth case, so shards 1 to N together have each case once. Throws a RangeError for other text.
 */
export function parseShard(text = '1/1'): (index: number) => boolean {
  const [number = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (number < 1 || number > count) throw new RangeError(`--shard must be K/N with K from 1 to N, got '${text}'`);
  return (index) => index % count === number - 1;
}
