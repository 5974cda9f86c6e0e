import { DEFAULT_ADVANCE_MAX } from '../../alloc/counters/counters.ts';
import { every, systemClock } from '../../base/clock.ts';
import { hasCode, messageOf, SeqError, show } from '../../base/errors.ts';
import { quoteName } from '../../base/quote.ts';
import type { Counter, SeqClient } from '../../client/client.ts';
import { EXIT } from '../../daemon/exit.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { RANGE_COUNT_MAX } from '../../model/operation.ts';
import { type ClusterSession, counterOf, withSession } from '../connect/session.ts';
import type { ConnectionArgs, CounterName } from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { recordImport } from './record.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { reportBackup, uncoveredText } from './backup.ts';
import type { CounterKind } from './columns.ts';
import { type Pair, quotedOrPlaceholder, type SourceCounter, SourceCounters } from './counters.ts';
import { type Doubt, raiseDoubt } from './doubts.ts';
import { readFileChunks, readCommandOutput } from './input.ts';
import { patternOf, redisName } from './redis-options.ts';
import type { RedisSource } from './redis.ts';
import { forecastOf, type SetSurvey, surveyImport } from './survey.ts';
import type { KeyOrigin } from './tables.ts';

/** The maximum calls in flight. */
const BATCH_SIZE = 1_000;
/**
 * The maximum advances per uid, of up to 2^40 each. No real counter needs more, and a mistaken value would use up
 * numbers irreversibly.
 */
const STEPS_MAX = 64;
const TOTAL_ADVANCE_MAX = DEFAULT_ADVANCE_MAX * BigInt(STEPS_MAX);
/** A gap up to this size is closed by allocating and discarding numbers. A larger gap is closed by advance(). */
const SKIP_MAX = 4n * BigInt(RANGE_COUNT_MAX);
const EXAMPLES_MAX = 10;
const PROGRESS_EVERY_MS = 1_000;

/** A row id is table index x LINES_MAX + line. */
const LINES_MAX = 2 ** 40;

export type ImportSource =
  | { readonly type: 'redis'; readonly redis: Omit<RedisSource, 'onIgnored' | 'hasKeys'> }
  /** Reads these files. '-' is standard input. */
  | { readonly type: 'files'; readonly files: readonly string[]; readonly columns: readonly string[] | undefined }
  /** Reads the output of shell commands. They are run a second time for the comparison. */
  | {
      readonly type: 'commands';
      readonly commands: readonly string[];
      readonly columns: readonly string[] | undefined;
    };

export interface ImportArgs extends ConnectionArgs {
  readonly source: ImportSource;
  /** `undefined` if the source has uids. */
  readonly keys: KeyOrigin | undefined;
  /** True if the operator accepts keys that look damaged. */
  readonly hasVerbatimKeys: boolean;
  /** The doubts about the source that the operator has ruled out. */
  readonly accepted: readonly Doubt[];
  /** Added to each number, as headroom for what the source still issues before it is stopped. */
  readonly margin: bigint;
  /** `apply` advances and then compares, `shadow` only compares, and `dry-run` only reads and validates. */
  readonly mode: 'apply' | 'shadow' | 'dry-run';
  readonly isConfirmed: boolean;
}

/**
 * `seqctl import` advances each counter to the highest number that another system has issued, then compares the
 * two. Counters only move forward, so repeating an import is safe. All input is read and validated BEFORE the first
 * counter is advanced. The exit code is 1 if a counter is below its source, because its next number could be a
 * duplicate.
 */
export async function importCounters(args: ImportArgs, voices: Streams): Promise<number> {
  const { source, mode, margin } = args;
  const kind = args.keys === undefined ? 'uid' : 'key';
  const subject = `all ${kind}s in ${nameOf(args)}`;
  const consequence = `this advances the counters of ${subject}, forward only: it cannot be undone`;
  const ask = () => confirm({ consequence, word: `import`, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  // The question follows the forecast, unless nobody could answer it then.
  const asksFirst = !voices.terminal.isInteractive || (source.type === 'files' && source.files.includes('-'));
  if (mode === 'apply' && asksFirst) await ask();
  return withSession(args, async (session) => {
    const client = await session.newClient();
    const state = new ImportState(kind, (warning) => voices.output.talk(`warning: ${warning}`));
    const showProgress = () =>
      voices.terminal.isWatched
        ? every(systemClock, PROGRESS_EVERY_MS, () => voices.output.talk(state.progress))
        : undefined;
    let stop = showProgress();
    let surveys: readonly (SetSurvey | SeqError)[] = [];
    try {
      const tables = await tablesOf(args, state);
      await readAll(tables, state);
      if (source.type === 'redis') checkNewNames(source.redis.prefix, state, args.accepted);
      if (mode !== 'shadow') await inBatches(state, 'checked', (counter) => check(client, counter, { margin, tables }));
      if (mode !== 'shadow') surveys = await forecast({ counters: state.counters, margin }, session, voices);
      if (mode === 'apply') {
        stop?.();
        if (!asksFirst) await ask();
        stop = showProgress();
        state.begin('advanced');
        await recordImport({ client, surveys }, session, voices);
        await inBatches(state, 'advanced', async (counter) =>
          state.highest(await advanceTo(counterOf(client, counter), counter.seq + margin)),
        );
        // The source may have issued more numbers in the meantime.
        if (source.type !== 'files') await readAll(tables, state);
      }
      if (mode !== 'dry-run')
        await inBatches(state, 'compared', async (counter) =>
          state.compared(counter, await currentOf(client, counter, tables)),
        );
    } catch (error) {
      if (state.hasAdvanced) voices.output.talk(uncoveredText('it has failed'));
      throw SeqError.is(error) && state.hasAdvanced
        ? error.with({
            message: `${error.message} (${state.progress}; run it again: advanced counters keep their values)`,
          })
        : error;
    } finally {
      stop?.();
    }
    const body = { source: nameOf(args), mode, margin, ...state.result(mode) };
    print(voices.output, args.output, { kind: 'Import', body, table: summaryText(body) });
    if (state.hasAdvanced) await reportBackup(surveys, session, voices.output);
    return body.behindCount === 0 ? EXIT.ok : EXIT.failed;
  });
}

/** NO OVERLAP holds for the imported names. A caller that keeps the name it used in Redis would start at 1. */
function checkNewNames(prefix: string, state: ImportState, accepted: readonly Doubt[]): void {
  const [first] = state.counters;
  if (first === undefined || (first.key !== undefined && prefix === '')) return;
  const old = quoteName(`${prefix}${first.key ?? first.uid}`);
  const change = `${prefix === '' ? '' : '--prefix is removed, so '}Redis key ${old} becomes ${showCounter(first)}`;
  const finding =
    `${change}. INCR ${old} would count another counter, which starts at 1, ` +
    `unless the import has --match ${quotedOrPlaceholder(patternOf(prefix))}`;
  raiseDoubt('new-names', finding, { accepted, onWarning: (warning) => state.warn(warning) });
}

/** Says how far a crash could lift other counters after the import, and returns the surveys that show it. */
async function forecast(
  job: { readonly counters: SourceCounters; readonly margin: bigint },
  session: ClusterSession,
  { output }: Streams,
): Promise<(SetSurvey | SeqError)[]> {
  const surveys = await surveyImport(job, session);
  for (const line of forecastOf(surveys, job.counters.highest + job.margin)) output.talk(line);
  return surveys;
}

/** The two columns that were read from one table. */
interface ReadColumns {
  readonly table: string;
  readonly counter: string;
  readonly seq: string;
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
  readonly #behind: (CounterName & { readonly source: bigint; readonly current: bigint })[] = [];
  #leastAhead: bigint | undefined;
  #rowCount = 0;
  #mergedCount = 0;
  readonly #columns: ReadColumns[] = [];
  readonly #kind: CounterKind;
  readonly #warn: (warning: string) => void;

  constructor(kind: CounterKind, warn: (warning: string) => void) {
    this.#kind = kind;
    this.#warn = warn;
  }

  /** Like the other reports of a reader, rows count only in the first pass, because the second one sees them again. */
  add(counter: SourceCounter): void {
    this.counters.add(counter);
    if (this.hasAdvanced) return;
    this.#rowCount += 1;
    this.#mergedCount = this.#rowCount - this.counters.size;
  }

  columns(columns: ReadColumns): void {
    if (!this.hasAdvanced) this.#columns.push(columns);
  }

  warn(warning: string): void {
    if (!this.hasAdvanced) this.#warn(warning);
  }

  begin(step: 'checked' | 'advanced' | 'compared'): void {
    this.#step = step;
    this.#doneCount = 0;
    this.hasAdvanced ||= step === 'advanced';
  }

  done(): void {
    this.#doneCount += 1;
  }

  ignored(key: string): void {
    if (this.hasAdvanced) return;
    this.#ignoredCount += 1;
    this.#ignoredKey ??= key;
  }

  highest(seq: bigint): void {
    if (seq > this.#highest) this.#highest = seq;
  }

  compared({ uid, key, seq: source }: SourceCounter, current: bigint): void {
    const ahead = current - source;
    if (this.#leastAhead === undefined || ahead < this.#leastAhead) this.#leastAhead = ahead;
    if (ahead >= 0n) return;
    this.#behindCount += 1;
    if (this.#behind.length < EXAMPLES_MAX)
      this.#behind.push({ ...(key === undefined ? { uid } : { key }), source, current });
  }

  get progress(): string {
    return (
      `${(this.#step === 'read' ? this.counters.size : this.#doneCount).toLocaleString('en-US')} ` +
      `${this.#kind}s ${this.#step}`
    );
  }

  get ignoredKeys() {
    return { ignoredCount: this.#ignoredCount, ignoredExample: this.#ignoredKey };
  }

  result(mode: ImportArgs['mode']) {
    if (mode !== 'apply') this.highest(this.counters.highest);
    const compared = { behindCount: this.#behindCount, behind: this.#behind, leastAhead: this.#leastAhead };
    const { size } = this.counters;
    const [first] = this.counters;
    const counts = this.#kind === 'uid' ? { uidCount: size, keyCount: 0 } : { uidCount: 0, keyCount: size };
    const read = { rowCount: this.#rowCount, mergedCount: this.#mergedCount, columns: this.#columns };
    return { ...counts, ...read, keyExample: first?.key, ...this.ignoredKeys, highest: this.#highest, ...compared };
  }
}

/** One input of an import: a file, a command or a Redis. */
interface Table {
  readonly name: string;
  readonly read: () => AsyncGenerator<Pair>;
  /** Returns the location of a counter in the input, for error messages. */
  readonly whereOf: (name: CounterName, line: number) => string;
}

/** Imports only the reader that the source needs, because the readers depend on optional packages. */
async function tablesOf(args: ImportArgs, state: ImportState): Promise<Table[]> {
  const { source, keys, hasVerbatimKeys, accepted } = args;
  if (source.type === 'redis') {
    const { redisPairs } = await optionalPackage('ioredis', () => import('./redis.ts'));
    const { redis } = source;
    const read = () => redisPairs({ ...redis, hasKeys: keys !== undefined, onIgnored: (key) => state.ignored(key) });
    return [
      { name: nameOf(args), read, whereOf: ({ uid, key }) => `redis key ${quoteName(`${redis.prefix}${key ?? uid}`)}` },
    ];
  }
  const { pairsOf } = await optionalPackage('csv-parse', () => import('./tables.ts'));
  const texts =
    source.type === 'commands'
      ? source.commands.map((command, at, { length }) => ({
          name: length === 1 ? 'command output' : `output of command ${at + 1}`,
          chunks: () => readCommandOutput(command),
        }))
      : source.files.map((file) =>
          file === '-'
            ? { name: 'standard input', chunks: () => process.stdin }
            : { name: file, chunks: () => readFileChunks(file) },
        );
  return texts.map(({ name, chunks }) => ({
    name,
    read: () =>
      pairsOf({
        chunks: chunks(),
        name,
        columns: source.columns,
        keys,
        hasVerbatimKeys,
        accepted,
        onColumns: (columns) => state.columns({ table: name, ...columns }),
        onWarning: (warning) => state.warn(warning),
      }),
    whereOf: (_name, line) => `${name}:${line}`,
  }));
}

/** Throws INVALID_ARGUMENT if the package is not installed. */
async function optionalPackage<Loaded>(name: string, load: () => Promise<Loaded>): Promise<Loaded> {
  try {
    return await load();
  } catch (cause) {
    if (!hasCode(cause, 'ERR_MODULE_NOT_FOUND') || !messageOf(cause).includes(name)) throw cause;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `this import needs the package ${name}, which is not installed: npm install ${name}`,
      { cause },
    );
  }
}

/** Throws INVALID_ARGUMENT for an empty table, so that a typo in a prefix or query does not look like success. */
async function readAll(tables: readonly Table[], state: ImportState): Promise<void> {
  for (const [at, { name, read }] of tables.entries()) {
    let isEmpty = true;
    for await (const pair of read()) {
      state.add({ ...pair, row: at * LINES_MAX + pair.line });
      isEmpty = false;
    }
    if (!isEmpty) continue;
    const { ignoredCount, ignoredExample = '' } = state.ignoredKeys;
    const others = ignoredCount === 0 ? '' : ` (${ignoredCount} other keys, such as ${quoteName(ignoredExample)})`;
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
  const { seq } = counter;
  const to = seq + margin;
  const where = whereOf(counter, tables);
  if (to > SEQ_MAX)
    throw new SeqError(
      'OUT_OF_RANGE',
      `${where}: ${showCounter(counter)}: ${seq} and a margin of ${margin} exceed ${SEQ_MAX}`,
    );
  const current = await currentOf(client, counter, tables);
  if (to - current <= TOTAL_ADVANCE_MAX) return;
  const rule = `an import must advance by at most ${TOTAL_ADVANCE_MAX}, got ${to}: is it a counter?`;
  throw new SeqError('INVALID_ARGUMENT', `${where}: ${showCounter(counter)} is at ${current}, and ${rule}`);
}

async function currentOf(client: SeqClient, counter: SourceCounter, tables: readonly Table[]): Promise<bigint> {
  try {
    return (await counterOf(client, counter).current()).seq;
  } catch (error) {
    throw SeqError.is(error, 'INVALID_ARGUMENT')
      ? error.with({ message: `${whereOf(counter, tables)}: ${error.message}` })
      : error;
  }
}

function whereOf(counter: SourceCounter, tables: readonly Table[]): string {
  const { row } = counter;
  return tables[Math.floor(row / LINES_MAX)]?.whereOf(counter, row % LINES_MAX) ?? showCounter(counter);
}

function showCounter({ uid, key }: CounterName): string {
  return key === undefined ? `uid ${uid}` : `key ${quoteName(key)}`;
}

/** Describes the source for messages. */
function nameOf({ source, keys }: ImportArgs): string {
  if (source.type === 'redis') {
    const { match, prefix } = source.redis;
    return `${redisName(source.redis)}, keys ${match ?? `${prefix}${keys === undefined ? 'UID' : 'KEY'}`}`;
  }
  if (source.type === 'commands')
    return source.commands.length === 1 ? 'the command' : `${source.commands.length} commands`;
  return source.files.map((file) => (file === '-' ? 'standard input' : file)).join(', ');
}

/** Returns the resulting value of the counter, which is at least `to`. */
async function advanceTo(counter: Counter, to: bigint): Promise<bigint> {
  let { seq: current } = await counter.current();
  while (current < to)
    current =
      to - current > SKIP_MAX
        ? await counter.advance(min(to, current + DEFAULT_ADVANCE_MAX))
        : await skipNumbers(counter, to - current);
  return current;
}

/** Allocates and discards numbers. Unlike advance(), these calls share frames, so many uids cost one round trip. */
async function skipNumbers(counter: Counter, count: bigint): Promise<bigint> {
  const { last } = await counter.nextRange(Number(min(count, BigInt(RANGE_COUNT_MAX))));
  return last;
}

function min(one: bigint, other: bigint): bigint {
  return one < other ? one : other;
}

function summaryText(
  body: ReturnType<ImportState['result']> & { readonly source: string; readonly mode: ImportArgs['mode'] },
): string {
  const {
    source,
    mode,
    uidCount,
    keyCount,
    keyExample = '',
    ignoredCount,
    ignoredExample = '',
    behindCount,
    behind,
    leastAhead,
    highest,
  } = body;
  const read =
    keyCount === 0
      ? `${uidCount.toLocaleString('en-US')} uids of ${source}`
      : `${keyCount.toLocaleString('en-US')} keys of ${source}, such as ${quoteName(keyExample)}`;
  const lines = [`${read}; the highest number is ${highest}`];
  const kind = keyCount === 0 ? 'uid' : 'key';
  for (const { table, counter, seq } of body.columns)
    lines.push(`${table}: the ${kind} is column ${show(counter)}, the number is column ${show(seq)}`);
  const [rows, merged] = [body.rowCount, body.mergedCount].map((count) => count.toLocaleString('en-US'));
  lines.push(`${rows} rows were read, and ${merged} merged into an earlier row of the same ${kind}`);
  if (ignoredCount > 0)
    lines.push(
      `${ignoredCount} keys are not ${keyCount === 0 ? 'uid ' : ''}counters and were skipped, ` +
        `such as ${quoteName(ignoredExample)}`,
    );
  if (mode === 'dry-run') lines.push('nothing was changed');
  else if (behindCount === 0)
    lines.push(`NO OVERLAP: every counter is at or above its number in the source, by ${leastAhead ?? 0n} at least`);
  else
    lines.push(
      `OVERLAP: ${behindCount.toLocaleString('en-US')} counters are below the source; ` +
        'stop its writers, and run the import again',
    );
  for (const each of behind)
    lines.push(`  ${showCounter(each)}: ${each.source} in the source, ${each.current} in seqsvr`);
  return `${lines.join('\n')}\n`;
}
