import { sleep } from '../../src/base/clock.js';
import { SeqError } from '../../src/base/errors.js';
import type { App } from './app-host.js';
import { counterAt } from './counter-id.js';
import type { ReaderStyle } from './options.js';
import type { Cursor } from './reading-check.js';

/** The longest pause between two polls, and the pause after an error. */
const POLL_MS = 1_000;
const LONG_POLL_MS = 3_000;

/** Reads from the saved cursors until the process dies. */
export function runReader(app: App, style: ReaderStyle, cursors: readonly Cursor[]): Promise<unknown> {
  if (cursors.some(({ after }) => after > 0n)) app.cluster.reached('reader.resumed');
  if (style !== 'watch') return Promise.all(cursors.map((cursor) => repeat(app, style, () => READS[style](app, cursor))));
  // A key ends the whole watch while the cluster has no key slots, so such keys get a watch of their own.
  const mayFail = ({ counter }: Cursor): boolean => typeof counter === 'string' && app.cluster.options.keys?.enableAtMs !== undefined;
  const groups = [cursors.filter(mayFail), cursors.filter((cursor) => !mayFail(cursor))].filter(({ length }) => length > 0);
  return Promise.all(groups.map((group) => repeat(app, style, () => watch(app, group))));
}

const READS = { follow, stable, stability };

/** A poll may fail in an outage. `follow` and `watch` must go on by themselves. */
async function repeat({ process, cluster }: App, style: ReaderStyle, read: () => Promise<void>): Promise<never> {
  for (;;) {
    try {
      await read();
      await sleep(process.clock, process.random.below(POLL_MS));
    } catch (error) {
      if (!(error instanceof SeqError) || error.code === 'PROTOCOL') throw error;
      const lacksKeys = cluster.options.keys?.enableAtMs !== undefined && error.message.includes('seqctl keys enable');
      if (!lacksKeys && (style === 'follow' || style === 'watch')) throw error;
      await sleep(process.clock, POLL_MS);
    }
  }
}

async function follow({ client, cluster, process }: App, cursor: Cursor): Promise<never> {
  for await (const range of counterAt(client, cursor.counter).follow(cursor.after)) {
    cluster.reading.read(cursor, range);
    cluster.reached('reader.follow');
    if (process.random.chance(0.1)) await sleep(process.clock, process.random.below(POLL_MS));
  }
  throw new Error('follow() ended without an abort');
}

async function watch({ client, cluster }: App, cursors: readonly Cursor[]): Promise<never> {
  for await (const range of client.watch(cursors.map(({ counter, after }) => ({ counter: counterAt(client, counter), after })))) {
    cluster.reading.read(cursors.find(({ counter }) => counter === (range.counter.key ?? range.counter.uid))!, range);
    cluster.reached('reader.watch');
  }
  throw new Error('watch() ended without an abort');
}

async function stable({ client, cluster, process }: App, cursor: Cursor): Promise<void> {
  const { after, counter } = cursor;
  const upTo = await counterAt(client, counter).stable(process.random.chance(0.7) ? { after, waitMs: LONG_POLL_MS } : { after });
  cluster.reading.read(cursor, { after, upTo });
  if (upTo > after) cluster.reached('reader.stable');
}

/** Acts like a client in another language: it takes the owner's word and waits out `latest` on its own clock. */
async function stability({ client, cluster, process }: App, cursor: Cursor): Promise<void> {
  const readUpTo = (upTo: bigint, situation: string): void => {
    if (upTo <= cursor.after) return;
    cluster.reading.read(cursor, { after: cursor.after, upTo });
    cluster.reached(situation);
  };
  const waitMs = process.random.pick([0, LONG_POLL_MS]);
  const answer = await counterAt(client, cursor.counter).stability({ after: cursor.after, waitMs });
  if (answer.stable === undefined) cluster.reached('reader.ownerDidNotKnow');
  else readUpTo(answer.stable, 'reader.movedByOwner');
  if (answer.latest > cursor.after) process.clock.after(answer.latestStableInMs, () => readUpTo(answer.latest, 'reader.movedByTime'));
}
