import { AsyncLocalStorage } from 'node:async_hooks';
import { type Counter, type Page, type RowsRequest, type SeqClient, SeqError } from '../../../src/client/client.js';
import type { MemoryTable, RowText } from './memory-table.js';
import type { Settings, TestedFeed } from './scene.js';

const callers = new AsyncLocalStorage<string>();

interface NodeSettings extends Settings {
  /** Selects `readMany`. */
  readonly isBatched?: boolean;
  readonly counter?: (id: string) => Counter;
}

/** Opens a feed of the Node client in this process. Its follows end with the client. */
export function openNodeFeed(
  client: SeqClient,
  table: MemoryTable,
  { hasMark, isBatched = false, ...settings }: NodeSettings,
): TestedFeed {
  const reported: string[] = [];
  const read = (request: RowsRequest) => table.read({ ...request, caller: callers.getStore() ?? 'nobody' });
  const feed = client.feed<RowText>({
    ...settings,
    read: isBatched ? undefined : (id, after, limit) => read({ id, after, limit }),
    readMany: isBatched ? (requests) => Promise.all(requests.map(read)) : undefined,
    raiseMarks: hasMark ? (batch) => table.raise(batch) : undefined,
    seq: (row) => row.split(':')[0]!,
    onError: (_error, id) => reported.push(id),
  });
  return {
    reported,
    sync(id, cursor, { waitMs, caller = '-', isInTransaction = false } = {}) {
      const sync = () => callers.run(caller, () => feed.sync(id, cursor, { waitMs }));
      return (isInTransaction ? client.transaction((run) => run(undefined), sync) : sync()).catch(throwCode);
    },
    follow(id, cursor, caller = '-') {
      const stop = new AbortController();
      const pages = callers.run(caller, async () => feed.follow(id, cursor, { signal: stop.signal }));
      const next = async (): Promise<Page<RowText> | undefined> => (await (await pages).next()).value;
      return { next: () => next().catch(throwCode), hangUp: () => stop.abort() };
    },
  };
}

function throwCode(error: unknown): never {
  throw SeqError.is(error) ? new Error(error.code, { cause: error }) : error;
}
