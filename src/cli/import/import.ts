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
import { confirm, type Streams } from '../terminal.js';
import { type Pair, type SourceCounter, SourceCounters } from './counters.js';
import { readFileChunks, readCommandOutput } from './input.js';
import { redisName } from './redis-options.js';
import type { RedisSource } from './redis.js';

/** The maximum calls in flight. */
const BATCH_SIZE = 1_000;
/**
 * The maximum advances per uid, of up to 2^40 each. No real counter needs more, and a mistaken value would use up
 * numbers irreversibly.
 */
const STEPS_MAX = 64;
const TOTAL_ADVANCE_MAX = ADVANCE_MAX * BigInt(STEPS_MAX);
/** A gap up to this size is closed by allocating and discarding numbers. A larger gap is closed by advance(). */
const SKIP_MAX = 4n * BigInt(RANGE_COUNT_MAX);
const EXAMPLES_MAX = 10;
const PROGRESS_EVERY_MS = 1_000;

/** A row id is table index x LINES_MAX + line. */
const LINES_MAX = 2 ** 40;

export type ImportSource =
  | { readonly type: 'redis'; readonly redis: Omit<RedisSource, 'onIgnored'> }
  /** Reads these files. '-' is standard input. */
  | { readonly type: 'files'; readonly files: readonly string[]; readonly columns: readonly string[] | undefined }
  /** Reads the output of shell commands. They are run a second time for the comparison. */
  | { readonly type: 'commands'; readonly commands: readonly string[]; readonly columns: readonly string[] | undefined };

export interface ImportArgs extends ConnectionArgs {
  readonly source: ImportSource;
  /** Added to each number, as headroom for what the source still issues before it is stopped. */
  readonly margin: bigint;
  /** `apply` advances and then compares, `shadow` only compares, and `dry-run` only reads and validates. */
  readonly mode: 'apply' | 'shadow' | 'dry-run';
  readonly isConfirmed: boolean;
}

/**
 * `seqctl import` advances each uid's counter to the highest number that another system has issued, then compares the
 * two. Counters only move forward, so repeating an import is safe. All input is read and validated BEFORE the first
 * counter is advanced. The exit code is 1 if a counter is below its source, because its next number could be a
 * duplicate.
 */
export async function importCounters(args: ImportArgs, voices: Streams): Promise<number> {
  const { source, mode, margin } = args;
  if (mode === 'apply') {
    const consequence = `this advances the counters of all uids in ${nameOf(source)}, forward only: it cannot be undone`;
    await confirm({ consequence, word: `import`, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  }
  await using client = await connect(args);
  const state = new ImportState();
  const stop = voices.terminal.isWatched ? every(systemClock, PROGRESS_EVERY_MS, () => voices.output.talk(state.progress)) : () => undefined;
  try {
    const tables = await tablesOf(source, state);
    await readAll(tables, state);
    if (mode !== 'shadow') await inBatches(state, 'checked', (counter) => check(client, counter, { margin, tables }));
    if (mode === 'apply') {
      await inBatches(state, 'advanced', async (counter) => state.highest(await advanceTo(client, counter.uid, counter.seq + margin)));
      // The source may have issued more numbers in the meantime.
      if (source.type !== 'files') await readAll(tables, state);
    }
    if (mode !== 'dry-run') await inBatches(state, 'compared', async (counter) => state.compared(counter, await currentOf(client, counter, tables)));
  } catch (error) {
    throw SeqError.is(error) && state.hasAdvanced
      ? error.with({ message: `${error.message} (${state.progress}; run it again: counters that were advanced keep their values)` })
      : error;
  } finally {
    stop();
  }
  const body = { source: nameOf(source), mode, margin, ...state.result(mode) };
  print(voices.output, args.output, { kind: 'Import', body, table: summaryText(body) });
  // A restore estimates its bump from allocation rates, which do not include imports.
  if (mode === 'apply')
    voices.output.talk("save a snapshot now ('seqctl snapshot save FILE'): restoring an older snapshot would not account for the imported numbers");
  return body.behindCount === 0 ? EXIT.ok : EXIT.failed;
}

/** The counters read from the source, the progress of the import, and the result of the comparison. */
class ImportState {
  readonly counters = new SourceCounters();
  hasAdvanced = false;
  #step: 'read' | 'checked' | 'advanced' | 'compared' = 'read';
  #doneCount = 0;
  #ignoredCount = 0;
  #ignoredKey: string | undefined;
  #highest = 0n;
  #behindCount = 0;
  readonly #behind: { readonly uid: bigint; readonly source: bigint; readonly current: bigint }[] = [];
  #leastAhead: bigint | undefined;

  begin(step: 'checked' | 'advanced' | 'compared'): void {
    this.#step = step;
    this.#doneCount = 0;
    this.hasAdvanced ||= step === 'advanced';
  }

  done(): void {
    this.#doneCount += 1;
  }

  ignored(key: string): void {
    // The second pass over the source sees the same keys again.
    if (this.hasAdvanced) return;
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

/** One input of an import: a file, a command or a Redis. */
interface Table {
  readonly name: string;
  readonly read: () => AsyncGenerator<Pair>;
  /** Returns the location of a counter in the input, for error messages. */
  readonly whereOf: (pair: Pick<Pair, 'uid' | 'line'>) => string;
}

/** Imports only the reader that the source needs, because the readers depend on optional packages. */
async function tablesOf(source: ImportSource, state: ImportState): Promise<Table[]> {
  if (source.type === 'redis') {
    const { redisPairs } = await optionalPackage('ioredis', () => import('./redis.js'));
    const { redis } = source;
    const read = () => redisPairs({ ...redis, onIgnored: (key) => state.ignored(key) });
    return [{ name: nameOf(source), read, whereOf: ({ uid }) => `redis key ${show(`${redis.prefix}${uid}`)}` }];
  }
  const { pairsOf } = await optionalPackage('csv-parse', () => import('./tables.js'));
  const texts =
    source.type === 'commands'
      ? source.commands.map((command) => ({ name: 'command output', chunks: () => readCommandOutput(command) }))
      : source.files.map((file) =>
          file === '-' ? { name: 'standard input', chunks: () => process.stdin } : { name: file, chunks: () => readFileChunks(file) },
        );
  return texts.map(({ name, chunks }) => ({
    name,
    read: () => pairsOf({ chunks: chunks(), name, columns: source.columns }),
    whereOf: ({ line }) => `${name}:${line}`,
  }));
}

/** Throws INVALID_ARGUMENT if the package is not installed. */
async function optionalPackage<Loaded>(name: string, load: () => Promise<Loaded>): Promise<Loaded> {
  try {
    return await load();
  } catch (cause) {
    if (!hasCode(cause, 'ERR_MODULE_NOT_FOUND') || !messageOf(cause).includes(name)) throw cause;
    throw new SeqError('INVALID_ARGUMENT', `this import needs the package ${name}, which is not installed: npm install ${name}`, { cause });
  }
}

/** Throws INVALID_ARGUMENT for an empty table, so that a typo in a prefix or query does not look like success. */
async function readAll(tables: readonly Table[], state: ImportState): Promise<void> {
  for (const [at, { name, read }] of tables.entries()) {
    let isEmpty = true;
    for await (const { uid, seq, line } of read()) {
      state.counters.add({ uid, seq, row: at * LINES_MAX + line });
      isEmpty = false;
    }
    if (!isEmpty) continue;
    const { ignoredCount, ignoredExample } = state.ignoredKeys;
    const others = ignoredCount === 0 ? '' : ` (${ignoredCount} other keys, such as ${show(ignoredExample)})`;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `there is no counter in ${name}${others}: nothing was ${state.hasAdvanced ? 'compared' : 'advanced or compared'}`,
    );
  }
}

/** Applies `act` to every counter, one batch at a time. Throws the first error after its whole batch has settled. */
async function inBatches(
  state: ImportState,
  step: 'checked' | 'advanced' | 'compared',
  act: (counter: SourceCounter) => Promise<void>,
): Promise<void> {
  state.begin(step);
  let batch: SourceCounter[] = [];
  const flush = async (): Promise<void> => {
    const outcomes = await Promise.allSettled(batch.map(async (counter) => (await act(counter), state.done())));
    batch = [];
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
  };
  for (const counter of state.counters) if (batch.push(counter) === BATCH_SIZE) await flush();
  await flush();
}

/**
 * Throws OUT_OF_RANGE if the target exceeds SEQ_MAX, and INVALID_ARGUMENT if it is too far ahead or the uid is in no
 * set. The error includes the location in the source.
 */
async function check(
  client: SeqClient,
  counter: SourceCounter,
  { margin, tables }: { readonly margin: bigint; readonly tables: readonly Table[] },
): Promise<void> {
  const { uid, seq } = counter;
  const to = seq + margin;
  const where = whereOf(counter, tables);
  if (to > SEQ_MAX) throw new SeqError('OUT_OF_RANGE', `${where}: uid ${uid}: ${seq} and a margin of ${margin} exceed ${SEQ_MAX}`);
  const current = await currentOf(client, counter, tables);
  if (to - current <= TOTAL_ADVANCE_MAX) return;
  const rule = `an import advances by at most ${TOTAL_ADVANCE_MAX}, got ${to}: is it a counter?`;
  throw new SeqError('INVALID_ARGUMENT', `${where}: uid ${uid} is at ${current}, and ${rule}`);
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

/** Describes the source for messages. */
function nameOf(source: ImportSource): string {
  if (source.type === 'redis') return `${redisName(source.redis)}, keys ${source.redis.prefix}UID`;
  if (source.type === 'commands') return source.commands.length === 1 ? 'the command' : `${source.commands.length} commands`;
  return source.files.map((file) => (file === '-' ? 'standard input' : file)).join(', ');
}

/** Returns the resulting value of the counter, which is at least `to`. */
async function advanceTo(client: SeqClient, uid: bigint, to: bigint): Promise<bigint> {
  let { seq: current } = await client.current(uid);
  while (current < to)
    current = to - current > SKIP_MAX ? await client.advance(uid, min(to, current + ADVANCE_MAX)) : await skipNumbers(client, uid, to - current);
  return current;
}

/** Allocates and discards numbers. Unlike advance(), these calls share frames, so many uids cost one round trip. */
async function skipNumbers(client: SeqClient, uid: bigint, count: bigint): Promise<bigint> {
  const { last } = await client.nextRange(uid, Number(min(count, BigInt(RANGE_COUNT_MAX))));
  return last;
}

function min(one: bigint, other: bigint): bigint {
  return one < other ? one : other;
}

function summaryText(body: ReturnType<ImportState['result']> & { readonly source: string; readonly mode: ImportArgs['mode'] }): string {
  const { source, mode, uidCount, ignoredCount, ignoredExample, behindCount, behind, leastAhead, highest } = body;
  const lines = [`${uidCount.toLocaleString('en-US')} uids of ${source}; the highest number is ${highest}`];
  if (ignoredCount > 0) lines.push(`${ignoredCount} keys are not uid counters and were skipped, such as ${show(ignoredExample)}`);
  if (mode === 'dry-run') lines.push('nothing was changed');
  else if (behindCount === 0) lines.push(`NO OVERLAP: every counter is at or above its number in the source, by ${leastAhead ?? 0n} at least`);
  else lines.push(`OVERLAP: ${behindCount.toLocaleString('en-US')} counters are below the source; stop its writers, and run the import again`);
  for (const { uid, source: seq, current } of behind) lines.push(`  uid ${uid}: ${seq} in the source, ${current} in seqsvr`);
  return `${lines.join('\n')}\n`;
}
