import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { createInterface } from 'node:readline';
import { expect } from 'chai';
import type { Page } from '../../../src/client/client.ts';
import type { MemoryTable, RowText } from '../../harness/feed/memory-table.ts';
import type { Cursors, ManyPages, Settings, SyncTerms, TestedFeed, TestedFollow } from '../../harness/feed/scene.ts';
import { until } from '../../harness/until.ts';
import type { Library, LibraryCall } from '../library.ts';

const LIMIT_MS = 60_000;
/** A follow without news may have to wait a minute for the feed's next sample. */
const PAGE_LIMIT_MS = 2 * LIMIT_MS;
const WARNING = 'warning ';
const RESULT = 'result ';

/**
 * A feed in a library's process, driven by the line protocol of library.ts in UTF-8. Ids are keys, or
 * with MAPS_IDS follow counterNameOf().
 *
 * - `feed PORT PAGE_SIZE CONCURRENCY TIMEOUT_MS EARLY HAS_MARK SHARED MAPS_IDS TRUST_SETTLES`, with `true` or `false`,
 *   creates a feed and prints `ok`. It then prints the id of each failure that the feed reports, and `warning TEXT` for
 *   each line that the library logs until the next feed is created. FEED is the id of this call.
 * - `sync FEED ID CURSOR CALLER WAIT_MS IS_IN_TRANSACTION` prints `page CURSOR RESUME MORE ROW...`, and then overwrites
 *   the page's list of rows.
 * - `follow FEED ID CURSOR CALLER` does the same for each page, and waits for `reply ok`. `hangUp` ends it.
 * - `syncMany FEED IDS CURSORS CALLER 0 IS_IN_TRANSACTION` prints `result JSON`. Each item of its two lists follows a
 *   comma, and each list begins with `-`.
 * - `present FEED ID - CALLER 0 false` prints `result RESUME`.
 * - All keep CALLER in their context. If they fail, they print `error CODE ARGUMENT: MESSAGE`, where ARGUMENT may be
 *   empty, or `error database` for a callback.
 * - `close FEED` closes the feed, writes to the key `other` with its client, and prints `ok`.
 *
 * Each callback connects to PORT, and sends `read ID AFTER LIMIT CALLER` or `raise BATCH`. CALLER is `nobody` outside a
 * caller's context. The answer is `ok ROW...`, `ok MARKS` or `fail`. A row is a word that begins with its number and a
 * colon. A callback waits for its answer even if the library cancels it.
 */
export class DrivenFeed implements TestedFeed {
  readonly #library: Library;
  readonly #call: LibraryCall;
  readonly #server: Server;
  readonly #follows: TestedFollow[] = [];

  private constructor(library: Library, call: LibraryCall, server: Server) {
    this.#library = library;
    this.#call = call;
    this.#server = server;
  }

  static async open(library: Library, table: MemoryTable, settings: Settings): Promise<DrivenFeed> {
    const { pageSize, concurrency, timeoutMs, early, hasMark, shared, mapsIds, trustSettles } = settings;
    const server = createServer((socket) => {
      const drop = () => socket.destroy();
      const lines = createInterface({ input: socket.on('error', drop) }).on('error', drop);
      const reply = async (line: string) => socket.end(`${await answer(table, line).catch(() => 'fail')}\n`);
      lines.once('line', (line) => void reply(line));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as AddressInfo;
    const flags = [early, hasMark, shared, mapsIds, trustSettles].map(String);
    const call = library.begin('feed', port, pageSize, concurrency, timeoutMs, ...flags);
    await call.expect('ok', undefined, LIMIT_MS).catch(() => expect.fail(library.errorText));
    return new DrivenFeed(library, call, server);
  }

  get reported(): readonly string[] {
    return this.#call.events.filter((event) => !event.startsWith(WARNING));
  }

  get warnings(): readonly string[] {
    return this.#call.events.filter((event) => event.startsWith(WARNING));
  }

  async sync(id: string, cursor: string, terms: SyncTerms = {}): Promise<Page<RowText>> {
    const { caller = '-', waitMs = 0, isInTransaction = false } = terms;
    const call = this.#library.begin('sync', this.#call.id, id, cursor, caller, waitMs, String(isInTransaction));
    return pageOf(await call.take(LIMIT_MS));
  }

  async syncMany(cursors: Cursors, { caller = '-', isInTransaction = false }: SyncTerms = {}): Promise<ManyPages> {
    const lists = [Object.keys(cursors), Object.values(cursors)].map((items) => ['-', ...items].join());
    const call = this.#library.begin('syncMany', this.#call.id, ...lists, caller, 0, String(isInTransaction));
    const line = await call.take(LIMIT_MS);
    if (!line.startsWith(RESULT)) throw errorOf(line);
    // Python and Java give an absent argument as null.
    return JSON.parse(line.slice(RESULT.length), (_key, value: unknown) => value ?? undefined) as ManyPages;
  }

  async present(id: string): Promise<string> {
    const line = await this.#library.begin('present', this.#call.id, id, '-', '-', 0, 'false').take(LIMIT_MS);
    if (!line.startsWith(RESULT)) throw errorOf(line);
    return line.slice(RESULT.length);
  }

  follow(id: string, cursor: string, caller = '-'): TestedFollow {
    const call = this.#library.begin('follow', this.#call.id, id, cursor, caller);
    let [hasPage, hasLeft] = [false, false];
    const follow = {
      async next() {
        if (hasPage && !hasLeft) call.reply('ok');
        hasPage = true;
        const line = await until('a page arrives', PAGE_LIMIT_MS, () => (hasLeft ? '' : call.events.shift()));
        return line === '' ? undefined : pageOf(line);
      },
      hangUp() {
        if (!hasLeft) call.hangUp();
        hasLeft = true;
      },
    };
    this.#follows.push(follow);
    return follow;
  }

  close(): Promise<void> {
    return this.#library.begin('close', this.#call.id).expect('ok');
  }

  dispose(): void {
    for (const follow of this.#follows) follow.hangUp();
    this.#server.close();
  }
}

async function answer(table: MemoryTable, line: string): Promise<string> {
  const [verb, id = '', after = '', limit, caller = ''] = line.split(' ');
  if (verb === 'raise') return `ok ${await table.raise(line.slice('raise '.length))}`;
  return ['ok', ...(await table.read({ id, after: BigInt(after), limit: Number(limit), caller }))].join(' ');
}

function pageOf(line: string): Page<RowText> {
  const [event, cursor = '', resume = '', more, ...rows] = line.trimEnd().split(' ');
  if (event === 'page') return { rows, cursor, resume, more: more === 'true' };
  throw errorOf(line);
}

function errorOf(line: string): Error {
  return new Error(line.replace(/^error |\s*:.*/g, ''), { cause: line });
}
