/** A column's index, its title as written and normalised, and its value in the first row of data. */
export interface ColumnSample {
  readonly at: number;
  readonly title: string;
  readonly name: string;
  readonly value: string;
}

/** Words that say how far a counter has come. */
const PROGRESS = 'last|latest|highest|next|cur|curr|current';
const VALUE = new RegExp(
  `^(?:${PROGRESS})(?:.*(?:id|no|num|number|key|used))?$|^(?:num|number|position|reserved|allocated|issued)$` +
    '|^seq(?:uence)?_?(?:id|no|num|number|count)$|(?:val|value|counter|seq|sequence|auto_increment|next)$',
);
const MAXIMUM = wordsOf('max|maxseq|maximum');
const BLOCK = wordsOf('hi|hilo|high(?!_?(?:id|seq))|(?:block|blk|chunk|segment|bucket|batch|page)s?');
/** The edge of a block is an ordinary number. */
const BLOCK_EDGE = /water|_(?:end|max|mark)(?:_id|_value)?$|^next_.*start$/;
/** These count an application's own batches or pages. */
const COUNTS_BLOCKS = /(?:batch|page)_?(?:seq|sequence|counter)$|^(?:last|latest|max)_?(?:batch|page)/;
const SETTING = wordsOf(
  '[a-z]*limit|allowed|cap|capacity|quota|threshold|min|minimum|lo|low|lower|start|begin|first|init|initial|seed|step' +
    '|(?<!auto_|last_)(?:increment|incr|inc)|interval|delta|remainder|cache|allocation|prefetch|[a-z]*size|length|len' +
    '|width|digits|pad|padding|precision|scale|cycle|stride|ttl|retries',
);
const TIME = /(?:^|_)(?:time|timestamp|ts|date|at|year|month|day|created|updated?|modified|reset|expires)$/;
/** These describe a row, unless the name says that they are what it counts, as `last_version` does. */
const ATTRIBUTE = wordsOf(
  '^is|(?:lock|row|opt|obj|object)_?(?:version|lock)|^version$|unique_key|rows' +
    '|(?:shard|node|worker|server|datacenter|tenant|owner|type|flag|enabled|active|deleted|priority|prefix)(?:_id)?$',
);
/** The largest values of SQL's integer types from 32 bits up. MariaDB's sequences end one lower. */
const TYPE_MAX = /^(?:214748364[67]|429496729[45]|922337203685477580[67])$/;
const ROUND_LIMIT = /^(?:9{4,}|10{6,}|32767|65535)$/;

/**
 * Returns what a column seems to hold instead of the counter's value, or `undefined` if nothing speaks against it.
 * A block number or a setting would leave the counter too low, and a limit would use up its range.
 */
export function otherMeaningOf(column: ColumnSample, table: readonly ColumnSample[]): Meaning | undefined {
  const { name, title } = column;
  // The author of the query has already chosen or computed the number.
  if (name === 'seq' || /[\w)] ?[+*] ?[\w(]/.test(title)) return undefined;
  if (SETTING.test(name) && !BLOCK_EDGE.test(name)) return 'a setting';
  if (BLOCK.test(name) && !BLOCK_EDGE.test(name) && !COUNTS_BLOCKS.test(name)) return 'a block number';
  if (TIME.test(name) || (ATTRIBUTE.test(name) && !new RegExp(`^(?:${PROGRESS}|max)`).test(name))) return 'metadata';
  if (isLimit(column, table)) return 'a limit';
  // Only a hi/lo generator has a low part.
  return VALUE.test(name) && table.some((other) => /^max_?low?$/.test(other.name)) ? 'a block number' : undefined;
}

type Meaning = 'a setting' | 'a block number' | 'a limit' | 'metadata';

/** True if the name speaks for the counter's value, and nothing against it. Errors recommend no other column. */
export function isCandidate(column: ColumnSample, table: readonly ColumnSample[]): boolean {
  const { name, value } = column;
  const isNumber = /^(?:\d[\d.,' e+]*|null|\\N|)$/i.test(value);
  return isNumber && (VALUE.test(name) || MAXIMUM.test(name)) && otherMeaningOf(column, table) === undefined;
}

/** True if a row shows that a maximum is a limit, which the first row alone may not. */
export function isTypeLimit(title: string, value: string): boolean {
  return TYPE_MAX.test(value) && /^max(?:imum)?_?val/i.test(title);
}

/** A maximum is either the highest number so far, like Leaf's `max_id`, or the highest allowed, like SQL's MAXVALUE. */
function isLimit({ name, title, value }: ColumnSample, table: readonly ColumnSample[]): boolean {
  const isMaximum = MAXIMUM.test(name) || /ceiling|upper|bound|(?:^|_)end(?:_|$)/.test(name);
  if (/^max\(/i.test(title) || (!isMaximum && VALUE.test(name))) return false;
  const digits = value.replaceAll(/[.,]0{1,2}$|\D/g, '');
  if (TYPE_MAX.test(digits)) return true;
  if (!isMaximum) return /^9{6,}$/.test(digits);
  const others = table.filter((other) => other.name !== name && !MAXIMUM.test(other.name));
  const has = (pattern: RegExp): boolean => others.some((other) => pattern.test(other.name));
  const hasValue = others.some((other) => isCandidate(other, []));
  const mayHaveValue = hasValue || others.some(mayCount);
  // A segment often ends at a power of ten.
  const isRound = ROUND_LIMIT.test(digits) && (hasValue || !digits.endsWith('0') || (mayHaveValue && !has(/^step$/)));
  // PostgreSQL names an aggregate `max`, which often stands beside `min` and `count`.
  if (name === 'max') return hasValue || (isRound && digits.endsWith('9'));
  if (/(?:id|seq|end)$/.test(name)) return (isRound && mayHaveValue) || /^9{9,}$/.test(digits);
  return isRound || hasValue || (mayHaveValue && /(?:00|99)$/.test(digits)) || has(/^min(?:imum|_?val)|cycl/);
}

/** True for a column of numbers that nothing else explains. The first column usually identifies the row. */
function mayCount({ at, name, value }: ColumnSample): boolean {
  const explained = [SETTING, TIME, ATTRIBUTE, /(?:id|key|name|tag|status|state|_count|_by)$/];
  return at > 0 && /^\d+$/.test(value) && !explained.some((pattern) => pattern.test(name));
}

/** Matches whole words of a name, also where a database has folded `NextHiValue` to `nexthivalue`. */
function wordsOf(words: string): RegExp {
  return new RegExp(`(?:^|_)(?:${PROGRESS}|max|seq)?(?:${words})(?:value|val|number|num|no|id|index|by|with)?(?:_|$)`);
}
