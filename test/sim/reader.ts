import { sleep } from '../../src/base/clock.ts';
import { SeqError } from '../../src/base/errors.ts';
import type { Counter, StableRange } from '../../src/client/client.ts';
import type { App } from './app-host.ts';
import { counterAt } from './counter-id.ts';
import type { ReaderStyle } from './options.ts';
import type { Cursor } from './reading-check.ts';

/** The longest pause between two polls, and the pause after an error. */
const POLL_MS = 1_000;
const LONG_POLL_MS = 3_000;
/** A cursor that is higher than any counter gets in a simulation. */
const WRONG_CURSOR = 2n ** 62n;

/** Reads from the saved cursors until the process dies. */
export function runReader(app: App, style: ReaderStyle, cursors: readonly Cursor[]): Promise<unknown> {
  if (cursors.some(({ after }) => after > 0n)) app.cluster.reached('reader.resumed');
  app.client.on('cursorAhead', ({ after, latest }) => {
    if (after === WRONG_CURSOR) app.cluster.reached('reader.cursorAhead');
    else app.cluster.onBug(app.process.name, new Error(`the good cursor ${after} was reported as above ${latest}`));
  });
  if (style !== 'watch')
    return Promise.all(cursors.map((cursor) => repeat(app, style, () => READS[style](app, cursor))));
  // A key ends the whole watch while the cluster has no key slots, so such keys get a watch of their own.
  const mayFail = ({ counter }: Cursor): boolean =>
    typeof counter === 'string' && app.cluster.options.keys?.enableAtMs !== undefined;
  const groups = [cursors.filter(mayFail), cursors.filter((cursor) => !mayFail(cursor))].filter(
    ({ length }) => length > 0,
  );
  return Promise.all(groups.map((group) => repeat(app, style, () => watch(app, group))));
}

const READS = { follow, stable, stability };

/** Repeats a read forever. A poll may fail during an outage, but `follow` and `watch` must recover without an error. */
async function repeat({ process, cluster }: App, style: ReaderStyle, read: () => Promise<void>): Promise<never> {
  for (;;) {
    try {
      await read();
      await sleep(process.clock, process.random.below(POLL_MS));
    } catch (error) {
      if (!(error instanceof SeqError) || error.code === 'PROTOCOL' || error.code === 'OUT_OF_RANGE') throw error;
      const lacksKeys = cluster.options.keys?.enableAtMs !== undefined && error.message.includes('seqctl keys enable');
      if (!lacksKeys && (style === 'follow' || style === 'watch')) throw error;
      await sleep(process.clock, POLL_MS);
    }
  }
}

async function follow(app: App, cursor: Cursor): Promise<never> {
  const { client, cluster, process } = app;
  for await (const range of counterAt(client, cursor.counter).follow(cursor.after, {
    early: process.random.chance(0.5),
  })) {
    readRange(app, cursor, range);
    cluster.reached('reader.follow');
    if (process.random.chance(0.1)) await sleep(process.clock, process.random.below(POLL_MS));
  }
  throw new Error('follow() ended without an abort');
}

/** Watches all cursors at once. Sometimes one device sends an invalid cursor, which must not stop the others. */
async function watch(app: App, cursors: readonly Cursor[]): Promise<never> {
  const { client, cluster, process } = app;
  const { random } = process;
  const liars =
    cursors.some(({ counter }) => counter === 0n) || random.chance(0.7)
      ? []
      : [{ counter: client.uid(0), after: WRONG_CURSOR }];
  const watched = cursors.map(({ counter, after }) => ({ counter: counterAt(client, counter), after }));
  // The client's event reports such a cursor, and is checked.
  const options = { early: random.chance(0.5), onCursorAhead: () => undefined };
  for await (const ranges of client.watch([...watched, ...liars], options).batches(random.pick([1, 1_000]))) {
    for (const range of ranges)
      readRange(app, cursors.find(({ counter }) => counter === (range.counter.key ?? range.counter.uid))!, range);
    cluster.reached(ranges.length > 1 ? 'reader.batch' : 'reader.watch');
  }
  throw new Error('watch() ended without an abort');
}

/** An early reader saves `upTo` like any other, so guarantee R is checked for it in the same way. */
function readRange({ cluster }: App, cursor: Cursor, range: StableRange & { readonly showUpTo?: bigint }): void {
  const { after, upTo, showUpTo = upTo } = range;
  if (showUpTo < upTo || showUpTo === after)
    throw new Error(`${cursor.reader} got (${after}, ${upTo}] to show up to ${showUpTo}`);
  if (showUpTo > upTo) cluster.reached('reader.shownEarly');
  cluster.reading.read(cursor, range);
}

async function askWithWrongCursor({ cluster }: App, counter: Counter): Promise<void> {
  const answer = await counter.stable({ after: WRONG_CURSOR, waitMs: 0 }).catch((error: unknown) => {
    if (!SeqError.is(error, 'OUT_OF_RANGE')) throw error;
  });
  if (answer !== undefined) throw new Error(`a cursor above the counter was answered with ${answer}`);
  cluster.reached('reader.cursorAhead');
}

async function stable(app: App, cursor: Cursor): Promise<void> {
  const { client, cluster, process } = app;
  const { after, counter } = cursor;
  if (process.random.chance(0.1)) return askWithWrongCursor(app, counterAt(client, counter));
  const upTo = await counterAt(client, counter).stable(
    process.random.chance(0.7) ? { after, waitMs: LONG_POLL_MS } : { after },
  );
  cluster.reading.read(cursor, { after, upTo });
  if (upTo > after) cluster.reached('reader.stable');
}

/**
 * Acts like a client in another language. It trusts the owner's stable number, and uses its own clock to wait until
 * `latest` is stable.
 */
async function stability({ client, cluster, process }: App, cursor: Cursor): Promise<void> {
  const readUpTo = (upTo: bigint, situation: string): void => {
    if (upTo <= cursor.after) return;
    cluster.reading.read(cursor, { after: cursor.after, upTo });
    cluster.reached(situation);
  };
  const waitMs = process.random.pick([0, LONG_POLL_MS]);
  const counter = counterAt(client, cursor.counter);
  const { token } = process.random.chance(0.3) ? await counter.stability() : {};
  const { after } = cursor;
  const answer = await counter.stability({ after, waitMs, token });
  if (token !== undefined && answer.token !== token && (answer.stable ?? after) === after)
    cluster.reached('reader.wokenByToken');
  if (answer.stable === undefined) cluster.reached('reader.ownerDidNotKnow');
  else readUpTo(answer.stable, 'reader.movedByOwner');
  if (answer.latest > cursor.after)
    process.clock.after(answer.latestStableInMs, () => readUpTo(answer.latest, 'reader.movedByTime'));
}
