/** Conflicts after which a call gives up. */
const ATTEMPTS_MAX = 100;

/** Names a record. Store its body under its id BEFORE each append, also for an edit or a tombstone. */
export interface Entry {
  readonly seq: bigint;
  readonly id: string;
}

/** The mark and the entries of one counter. They are ONE item, because a condition covers only the item it writes. */
export interface Feed {
  readonly mark: bigint;
  readonly entries: readonly Entry[];
}

/** One item in a database with compare-and-set, such as an object with an ETag. */
export interface FeedItem<Version> {
  /** A strongly consistent read. A missing item reads as mark 0 without entries. */
  get(): Promise<{ readonly feed: Feed; readonly version: Version }>;
  /** Writes only if the item still has that version, and returns whether it did. */
  putIf(feed: Feed, version: Version): Promise<boolean>;
}

/**
 * Adds an entry, or moves that of its id to the higher number, so that readers get an edited record again. Returns
 * false if a reader has passed both numbers: take a new one and try again.
 */
export async function append<Version>(item: FeedItem<Version>, entry: Entry): Promise<boolean> {
  const storedSeqIn = ({ entries }: Feed): bigint => entries.find(({ id }) => id === entry.id)?.seq ?? 0n;
  const stored = await update(item, (feed) => {
    if (entry.seq <= feed.mark || entry.seq <= storedSeqIn(feed)) return feed;
    return { ...feed, entries: [...feed.entries.filter(({ id }) => id !== entry.id), entry] };
  });
  return storedSeqIn(stored) === entry.seq || storedSeqIn(stored) > stored.mark;
}

/** Raises the mark and returns the entries in (after, upTo] in order. No entry can join that range afterwards. */
export async function read<Version>(
  item: FeedItem<Version>,
  { after, upTo }: { readonly after: bigint; readonly upTo: bigint },
): Promise<Entry[]> {
  const { entries } = await update(item, (feed) => (feed.mark < upTo ? { ...feed, mark: upTo } : feed));
  return entries.filter(({ seq }) => seq > after && seq <= upTo).sort((one, other) => Number(one.seq - other.seq));
}

async function update<Version>(item: FeedItem<Version>, change: (feed: Feed) => Feed): Promise<Feed> {
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const { feed, version } = await item.get();
    const changed = change(feed);
    if (changed === feed || (await item.putIf(changed, version))) return changed;
  }
  throw new Error(`the feed was changed by another client during each of ${ATTEMPTS_MAX} attempts`);
}
