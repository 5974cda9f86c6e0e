import { createReadStream } from 'node:fs';
import { ADVANCE_MAX } from '../../alloc/counters/counters.js';
import { every, systemClock } from '../../base/clock.js';
import { hasCode, messageOf, SeqError, show } from '../../base/errors.js';
import type { SeqClient } from '../../client/client.js';
import { EXIT } from '../../daemon/exit.js';
import { SEQ_MAX } from '../../model/ids.js';
import { RANGE_COUNT_MAX } from '../../rpc/limits.js';
import { connect } from '../commands/seq.js';
import type { ConnectionArgs } from '../connection.js';
import { print } from '../output.js';
import { confirm, type Voices } from '../terminal.js';
import { type Pair, type SourceCounter, SourceCounters } from './counters.js';
import { redisName } from './redis-options.js';
import type { RedisSource } from './redis.js';
import { printedBy } from './tables.js';

/** Calls that are under way at once. */
const BATCH = 1_000;
/** A counter rises by at most 2^40 a step; further than so many steps nothing was ever counted, and a slip would burn numbers for good. */
const STEPS_MAX = 64;
const LIFT_MAX = ADVANCE_MAX * BigInt(STEPS_MAX);
/** Up to here the numbers in between are taken; further, the counter is advanced. */
const TAKEN_MAX = 4n * BigInt(RANGE_COUNT_MAX);
const EXAMPLES_MAX = 10;
const PROGRESS_EVERY_MS = 1_000;

/** Lines of one table; a row of a later one is told from them by what lies above it. */
const LINES_MAX = 2 ** 40;

export type ImportSource =
  | { readonly type: 'redis'; readonly redis: Omit<RedisSource, 'onIgnored'> }
  /** Lines of these files; '-': of standard input. */
  | { readonly type: 'files'; readonly files: readonly string[]; readonly columns: readonly string[] | undefined }
  /** Lines that commands of the shell print. They are run again to compare. */
  | { readonly type: 'commands'; readonly commands: readonly string[]; readonly columns: readonly string[] | undefined };

export interface ImportArgs extends ConnectionArgs {
  readonly source: ImportSource;
  /** Added to each number: what the source may hand out until it is stopped. */
  readonly margin: bigint;
  /** apply: lift, then compare; shadow: compare; dry-run: read and check. */
  readonly mode: 'apply' | 'shadow' | 'dry-run';
  readonly isConfirmed: boolean;
}

/**
 * `seqctl import`: lifts the counter of each uid to what another system has handed out, forward only, and compares afterwards. Repeating it
 * is harmless. All is read and checked BEFORE the first counter is lifted. Exit code 1 when a counter stands below the number of the source: then a
 * next number could be one that the source gave.
 */
export async function importCounters(args: ImportArgs, voices: Voices): Promise<number> {
  const { source, mode, margin } = args;
  if (mode === 'apply') {
    const consequence = `this lifts the counters of all uids in ${nameOf(source)}, forward only: it cannot be taken back`;
    await confirm({ consequence, word: `import`, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  }
  await using client = await connect(args);
  const tally = new Tally();
  const stop = voices.terminal.isWatched ? every(systemClock, PROGRESS_EVERY_MS, () => voices.output.talk(tally.progress)) : () => undefined;
  try {
    const tables = await tablesOf(source, tally);
    await readAll(tables, tally);
    if (mode !== 'shadow') await inBatches(tally, 'checked', (counter) => check(client, counter, { margin, tables }));
    if (mode === 'apply') {
      await inBatches(tally, 'lifted', async (counter) => tally.highest(await lift(client, counter.uid, counter.seq + margin)));
      // The source may have gone on meanwhile.
      if (source.type !== 'files') await readAll(tables, tally);
    }
    if (mode !== 'dry-run') await inBatches(tally, 'compared', async (counter) => tally.compared(counter, await currentOf(client, counter, tables)));
  } catch (error) {
    throw SeqError.is(error) && tally.hasLifted
      ? error.with({ message: `${error.message} (${tally.progress}; run it again: what was lifted stays)` })
      : error;
  } finally {
    stop();
  }
  const body = { source: nameOf(source), mode, margin, ...tally.result(mode) };
  print(voices.output, args.output, { kind: 'Import', body, table: tableOf(body) });
  // The bump of a restore follows from rates, and this was none.
  if (mode === 'apply')
    voices.output.talk(
      "save a snapshot now ('seqctl snapshot save FILE'): a restore of an older one does not know how far these counters were lifted",
    );
  return body.behindCount === 0 ? EXIT.ok : EXIT.failed;
}

/** What happened so far, and what stands below the source. */
class Tally {
  readonly counters = new SourceCounters();
  hasLifted = false;
  #step: 'read' | 'checked' | 'lifted' | 'compared' = 'read';
  #doneCount = 0;
  #ignoredCount = 0;
  #ignoredKey: string | undefined;
  #highest = 0n;
  #behindCount = 0;
  readonly #behind: { readonly uid: bigint; readonly source: bigint; readonly current: bigint }[] = [];
  #leastAhead: bigint | undefined;

  begin(step: 'checked' | 'lifted' | 'compared'): void {
    this.#step = step;
    this.#doneCount = 0;
    this.hasLifted ||= step === 'lifted';
  }

  done(): void {
    this.#doneCount += 1;
  }

  ignored(key: string): void {
    // The second reading meets the same keys.
    if (this.hasLifted) return;
    this.#ignoredCount += 1;
    this.#ignoredKey ??= key;
  }

  highest(seq: bigint): void {
    if (seq > this.#highest) this.#highest = seq;
  }

  compared({ uid, seq: source }: SourceCounter, current: bigint): void {
    const ahead = current - source;
    if (this.#leastAhead === undefined || ahead < this.#leastAhead) this.#leastAhead = ahead;
    this.highest(current);
    if (ahead >= 0n) return;
    this.#behindCount += 1;
    if (this.#behind.length < EXAMPLES_MAX) this.#behind.push({ uid, source, current });
  }

  get progress(): string {
    return `${(this.#step === 'read' ? this.counters.size : this.#doneCount).toLocaleString('en-US')} uids ${this.#step}`;
  }

  get ignoredKeys() {
    return { ignoredCount: this.#ignoredCount, ignoredExample: this.#ignoredKey };
  }

  result(mode: ImportArgs['mode']) {
    if (mode === 'dry-run') for (const { seq } of this.counters) this.highest(seq);
    const compared = { behindCount: this.#behindCount, behind: this.#behind, leastAhead: this.#leastAhead };
    return { uidCount: this.counters.size, ...this.ignoredKeys, highest: this.#highest, ...compared };
  }
}

/** What pairs come from: a file, a command, a Redis. */
interface Table {
  readonly name: string;
  readonly read: () => AsyncGenerator<Pair>;
  /** Of a pair, for errors. */
  readonly whereOf: (pair: Pick<Pair, 'uid' | 'line'>) => string;
}

/** Loads what reads them, and no more: no other command pays for these packages. */
async function tablesOf(source: ImportSource, tally: Tally): Promise<Table[]> {
  if (source.type === 'redis') {
    const { redisPairs } = await optionalPackage('ioredis', () => import('./redis.js'));
    const { redis } = source;
    const read = () => redisPairs({ ...redis, onIgnored: (key) => tally.ignored(key) });
    return [{ name: nameOf(source), read, whereOf: ({ uid }) => `redis key ${show(`${redis.prefix}${uid}`)}` }];
  }
  const { pairsOf } = await optionalPackage('csv-parse', () => import('./tables.js'));
  const texts =
    source.type === 'commands'
      ? source.commands.map((command) => ({ name: 'what the command prints', chunks: () => printedBy(command) }))
      : source.files.map((file) =>
          file === '-' ? { name: 'standard input', chunks: () => process.stdin } : { name: file, chunks: () => chunksOf(file) },
        );
  return texts.map(({ name, chunks }) => ({
    name,
    read: () => pairsOf({ chunks: chunks(), name, columns: source.columns }),
    whereOf: ({ line }) => `${name}:${line}`,
  }));
}

/** Throws INVALID_ARGUMENT when the install left it out. */
async function optionalPackage<Loaded>(name: string, load: () => Promise<Loaded>): Promise<Loaded> {
  try {
    return await load();
  } catch (cause) {
    if (!hasCode(cause, 'ERR_MODULE_NOT_FOUND') || !messageOf(cause).includes(name)) throw cause;
    throw new SeqError('INVALID_ARGUMENT', `this import needs the package ${name}, which this install has left out: npm install ${name}`, { cause });
  }
}

async function* chunksOf(file: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(file) as AsyncIterable<Uint8Array>;
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', hasCode(cause, 'ENOENT') ? `there is no file ${file}` : `${file} cannot be read: ${messageOf(cause)}`, {
      cause,
    });
  }
}

/** Throws INVALID_ARGUMENT for a table without a counter: a slip in a prefix or a query must not look like a proof. */
async function readAll(tables: readonly Table[], tally: Tally): Promise<void> {
  for (const [at, { name, read }] of tables.entries()) {
    let isEmpty = true;
    for await (const { uid, seq, line } of read()) {
      tally.counters.add({ uid, seq, row: at * LINES_MAX + line });
      isEmpty = false;
    }
    if (!isEmpty) continue;
    const { ignoredCount, ignoredExample } = tally.ignoredKeys;
    const others = ignoredCount === 0 ? '' : ` (${ignoredCount} other keys, such as ${show(ignoredExample)})`;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `there is no counter in ${name}${others}: nothing was ${tally.hasLifted ? 'compared' : 'lifted or compared'}`,
    );
  }
}

/** Never more than one batch of calls on their way at once. The first that fails is thrown when all of its batch are done. */
async function inBatches(tally: Tally, step: 'checked' | 'lifted' | 'compared', act: (counter: SourceCounter) => Promise<void>): Promise<void> {
  tally.begin(step);
  let batch: SourceCounter[] = [];
  const run = async (): Promise<void> => {
    const outcomes = await Promise.allSettled(batch.map(async (counter) => (await act(counter), tally.done())));
    batch = [];
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
  };
  for (const counter of tally.counters) if (batch.push(counter) === BATCH) await run();
  await run();
}

/** Throws OUT_OF_RANGE when there is no such number, INVALID_ARGUMENT when it is too far away or the uid is in no set; both say where it stands in the source. */
async function check(
  client: SeqClient,
  counter: SourceCounter,
  { margin, tables }: { readonly margin: bigint; readonly tables: readonly Table[] },
): Promise<void> {
  const { uid, seq } = counter;
  const to = seq + margin;
  const where = whereOf(counter, tables);
  if (to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `${where}: uid ${uid}: ${seq} and a margin of ${margin} pass ${SEQ_MAX}`);
  const current = await currentOf(client, counter, tables);
  if (to - current <= LIFT_MAX) return;
  const rule = `an import lifts by at most ${LIFT_MAX}, got ${to}: is it a counter?`;
  throw new SeqError('INVALID_ARGUMENT', `${where}: uid ${uid} stands at ${current}, and ${rule}`);
}

async function currentOf(client: SeqClient, counter: SourceCounter, tables: readonly Table[]): Promise<bigint> {
  try {
    return (await client.current(counter.uid)).seq;
  } catch (error) {
    throw SeqError.is(error, 'INVALID_ARGUMENT') ? error.with({ message: `${whereOf(counter, tables)}: ${error.message}` }) : error;
  }
}

function whereOf({ uid, row }: SourceCounter, tables: readonly Table[]): string {
  return tables[Math.floor(row / LINES_MAX)]?.whereOf({ uid: uid as Pair['uid'], line: row % LINES_MAX }) ?? `uid ${uid}`;
}

/** As people read it. */
function nameOf(source: ImportSource): string {
  if (source.type === 'redis') return `${redisName(source.redis)}, keys ${source.redis.prefix}UID`;
  if (source.type === 'commands') return source.commands.length === 1 ? 'the command' : `${source.commands.length} commands`;
  return source.files.map((file) => (file === '-' ? 'standard input' : file)).join(', ');
}

/** Returns where the counter stands then: at `to` or above. */
async function lift(client: SeqClient, uid: bigint, to: bigint): Promise<bigint> {
  let { seq: current } = await client.current(uid);
  while (current < to)
    current = to - current > TAKEN_MAX ? await client.advance(uid, least(to, current + ADVANCE_MAX)) : await take(client, uid, to - current);
  return current;
}

/** Numbers that nobody is to have. They travel in the frames of all others, so that many uids are lifted in the time of one advance. */
async function take(client: SeqClient, uid: bigint, count: bigint): Promise<bigint> {
  const { last } = await client.nextRange(uid, Number(least(count, BigInt(RANGE_COUNT_MAX))));
  return last;
}

function least(one: bigint, other: bigint): bigint {
  return one < other ? one : other;
}

function tableOf(body: ReturnType<Tally['result']> & { readonly source: string; readonly mode: ImportArgs['mode'] }): string {
  const { source, mode, uidCount, ignoredCount, ignoredExample, behindCount, behind, leastAhead, highest } = body;
  const lines = [`${uidCount.toLocaleString('en-US')} uids of ${source}; the highest number is ${highest}`];
  if (ignoredCount > 0) lines.push(`${ignoredCount} keys are no counters of uids and were passed over, such as ${show(ignoredExample)}`);
  if (mode === 'dry-run') lines.push('nothing was changed');
  else if (behindCount === 0) lines.push(`NO OVERLAP: every counter stands at or above its number in the source, by ${leastAhead ?? 0n} at least`);
  else lines.push(`OVERLAP: ${behindCount.toLocaleString('en-US')} counters stand below the source; stop its writers, and run the import again`);
  for (const { uid, source: seq, current } of behind) lines.push(`  uid ${uid}: ${seq} there, ${current} here`);
  return `${lines.join('\n')}\n`;
}
