import { AsyncLocalStorage } from 'node:async_hooks';
import { type Counter, type Page, type RowsRequest, type SeqClient, SeqError } from '../../../src/client/client.ts';
import type { MemoryTable, RowText } from './memory-table.ts';
import { counterNameOf, type ManyPages, type Settings, type SyncTerms, type TestedFeed } from './scene.ts';

const callers = new AsyncLocalStorage<string>();

interface NodeSettings extends Settings {
  /** Makes the feed use `readMany` instead of `read`. */
  readonly isBatched?: boolean;
  readonly counter?: (id: string) => Counter;
  /** Receives the client's warnings. */
  readonly warnings: readonly string[];
  /** Makes a write with the client, to check that the client still works after the feed is closed. */
  readonly write: () => Promise<unknown>;
}

/** Opens a feed of the Node client in this process. Closing the client ends the feed's `follow` calls. */
export function openNodeFeed(
  client: SeqClient,
  table: MemoryTable,
  { hasMark, mapsIds, isBatched = false, warnings, write, ...settings }: NodeSettings,
): TestedFeed {
  const reported: string[] = [];
  const earlierCount = warnings.length;
  const read = (request: RowsRequest) => table.read({ ...request, caller: callers.getStore() ?? 'nobody' });
  const feed = client.feed<RowText>({
    counter: mapsIds ? (id) => mappedCounterOf(client, id) : undefined,
    ...settings,
    read: isBatched ? undefined : (id, after, limit) => read({ id, after, limit }),
    readMany: isBatched ? (requests) => Promise.all(requests.map(read)) : undefined,
    raiseMarks: hasMark ? (batch) => table.raise(batch) : undefined,
    seq: (row) => row.split(':')[0]!,
    onError: (_error, id) => reported.push(id),
  });
  const call = <Result>({ caller = '-', isInTransaction = false }: SyncTerms, work: () => Promise<Result>) => {
    const asCaller = () => callers.run(caller, work);
    return (isInTransaction ? client.transaction((run) => run(undefined), asCaller) : asCaller()).catch(throwCode);
  };
  return {
    reported,
    get warnings() {
      return warnings.slice(earlierCount);
    },
    sync: (id, cursor, terms = {}) => call(terms, () => feed.sync(id, cursor, { waitMs: terms.waitMs }).then(takeRows)),
    syncMany: (cursors, terms = {}) =>
      call(terms, async () => JSON.parse(JSON.stringify(await feed.syncMany(cursors))) as ManyPages),
    present: (id) => feed.present(id).catch(throwCode),
    follow(id, cursor, caller = '-') {
      const stop = new AbortController();
      const pages = callers.run(caller, async () => feed.follow(id, cursor, { signal: stop.signal }));
      const next = async (): Promise<Page<RowText> | undefined> => {
        const { done, value } = await (await pages).next();
        return done ? undefined : takeRows(value);
      };
      return { next: () => next().catch(throwCode), hangUp: () => stop.abort() };
    },
    async close() {
      feed.close();
      await write();
    },
  };
}

export function mappedCounterOf(client: SeqClient, id: string): Counter {
  const name = counterNameOf(id);
  return typeof name === 'string' ? client.key(name) : client.uid(name);
}

/** Moves the rows out of the page's array, so that a test fails if two devices share that array. */
function takeRows(page: Page<RowText>): Page<RowText> {
  return { ...page, rows: page.rows.splice(0) };
}

function throwCode(error: unknown): never {
  throw SeqError.is(error) ? new Error([error.code, error.argument ?? []].flat().join(' '), { cause: error }) : error;
}
