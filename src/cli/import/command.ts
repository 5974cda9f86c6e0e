import { SeqError, show } from '../../base/errors.ts';
import { SEQ_MAX } from '../../model/ids.ts';
import { defineNoun } from '../command.ts';
import { DRY_RUN, LONG_RUNNING_OPTIONS, parseLongRunning, YES } from '../connect/connection.ts';
import { DOUBT_NAMES } from './doubts.ts';
import type { ImportSource } from './import.ts';
import { parseRedis, REDIS_PASSWORD_VARIABLE } from './redis-options.ts';

const SOURCES = ['csv', 'redis', 'postgres', 'mysql'] as const;
/** Generous, because a call may wait for a raise. */
const CALL_TIMEOUT_DEFAULT = '30s';
/** Flags that select the source. Repeating one would silently skip a source. */
const SOURCE_FLAGS = [`from`, 'redis', 'redis-db', 'prefix', 'match', 'columns'];

/** `seqctl import` */
export const importCommand = defineNoun({
  options: {
    from: {
      choices: SOURCES,
      demandOption: true,
      describe: 'Type of source; csv is a text table of uid and seq',
    },
    keys: {
      type: 'boolean',
      default: false,
      describe: 'Import keys (any text) instead of uids, even if they consist of digits',
    },
    'verbatim-keys': {
      type: 'boolean',
      default: false,
      describe: 'Import keys that look damaged, such as 1.5E+18 or caf?, as they are',
    },
    accept: {
      choices: DOUBT_NAMES,
      describe: 'Continue although this check of the source fails; the error names the check (repeatable)',
      requiresArg: true,
    },
    file: {
      type: 'string',
      default: '-',
      describe: 'Input file for csv, postgres or mysql, or - for stdin (repeatable)',
      requiresArg: true,
    },
    command: {
      type: 'string',
      describe: 'Shell command that prints the rows for csv, postgres or mysql; it runs again to verify (repeatable)',
      requiresArg: true,
    },
    columns: {
      type: 'string',
      describe: 'Meaning of each column if the header does not show it, such as id,uid,seq',
      requiresArg: true,
    },
    redis: {
      type: 'string',
      default: '127.0.0.1:6379',
      describe: 'Redis address: host:port, or rediss://USER@HOST:PORT for TLS (any node of a Redis Cluster)',
      requiresArg: true,
    },
    'redis-db': {
      type: 'string',
      default: '0',
      describe: `Redis database number; the password is read from ${REDIS_PASSWORD_VARIABLE}`,
      requiresArg: true,
    },
    'redis-ca': { type: 'string', describe: 'CA certificate file for Redis (PEM)', requiresArg: true },
    'redis-cert': {
      type: 'string',
      describe: 'Client certificate file for Redis (PEM)',
      requiresArg: true,
    },
    'redis-key': { type: 'string', describe: 'Client private key file for Redis (PEM)', requiresArg: true },
    match: {
      type: 'string',
      describe: "Redis keys to import under their own names, such as 'seq:*' (a pattern of SCAN); implies --keys",
      requiresArg: true,
    },
    prefix: {
      type: 'string',
      default: '',
      describe:
        "Prefix to remove from Redis keys: with 'seq:', seq:42 becomes the uid 42, and seq:order the key 'order'. " +
        'Callers must then use the new names',
      requiresArg: true,
    },
    except: {
      type: 'string',
      describe:
        'Redis keys, without the prefix, to skip because they are not counters; * matches any text (repeatable)',
      requiresArg: true,
    },
    margin: {
      type: 'string',
      default: '0',
      describe: 'Extra headroom for numbers that the old system allocates while the import runs',
      requiresArg: true,
    },
    shadow: {
      type: 'boolean',
      default: false,
      describe: 'Only compare the counters with the source (exit code 1 if a counter is lower)',
    },
    'dry-run': DRY_RUN,
    yes: YES,
    ...LONG_RUNNING_OPTIONS,
  },
  repeatable: ['file', 'command', 'except', 'accept'],
  checkRepeats: rejectSecondSource,
  examples: {
    "$0 import --from redis --redis 10.0.0.9:6379 --match 'seq:*' --margin 100000 --yes":
      'Import while Redis is still in use',
    "$0 import --from redis --redis 10.0.0.9:6379 --match 'seq:*' --shadow": 'Verify before switching clients over',
    '$0 import --from csv --file counters.csv --dry-run': 'Validate a file without importing it',
    '$0 import --from mysql --keys --command "$LEAF"':
      "Import Leaf's tags as keys; docs/migration.md has the command for LEAF",
  },
  lookAt: 'seq current',
  seeAlso: ['seq current', 'section list'],
  isChange: true,
  async run(args, streams) {
    if (args.shadow && args['dry-run'])
      throw new SeqError('INVALID_ARGUMENT', '--shadow and --dry-run cannot be used together');
    const source = args.from === 'redis' ? redisSourceOf(args) : tableSourceOf(args);
    const mode = args.shadow ? 'shadow' : args['dry-run'] ? 'dry-run' : 'apply';
    const origin = args.from === 'csv' ? 'unknown' : 'database';
    const what = {
      source,
      keys: args.keys || args.match !== undefined ? origin : undefined,
      hasVerbatimKeys: args['verbatim-keys'],
      accepted: allOf(args.accept),
      mode,
      margin: parseMargin(args.margin),
      isConfirmed: args.yes,
    } as const;
    return (await import('./import.ts')).importCounters(
      { ...parseLongRunning(args, CALL_TIMEOUT_DEFAULT), ...what },
      streams,
    );
  },
});

/** Throws INVALID_ARGUMENT for conflicting source flags. */
function rejectSecondSource(args: Readonly<Record<string, unknown>>): void {
  for (const flag of SOURCE_FLAGS) {
    const value = args[flag];
    if (Array.isArray(value) && new Set(value).size > 1)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `--${flag} is given more than once; run a separate import for each source`,
      );
  }
}

/** yargs returns an array for a repeated flag, despite its declared type. */
function allOf<Value extends string>(value: Value | undefined): readonly Value[] {
  return value === undefined ? [] : ([value].flat() as Value[]);
}

interface TableFlags {
  readonly command?: string | undefined;
  readonly file: string;
  readonly columns?: string | undefined;
  readonly match?: string | undefined;
}

function tableSourceOf({ command, file, columns: columnList, match }: TableFlags): ImportSource {
  if (match !== undefined) throw new SeqError('INVALID_ARGUMENT', '--match is only for --from redis');
  const [commands, files] = [allOf(command), allOf(file)];
  const columns = columnList?.split(',').map((name) => name.trim());
  if (commands.length === 0) return { type: 'files', files, columns };
  if (files.some((each) => each !== '-'))
    throw new SeqError('INVALID_ARGUMENT', '--command and --file are two sources: give one of them');
  return { type: 'commands', commands, columns };
}

function redisSourceOf(
  args: TableFlags &
    Parameters<typeof parseRedis>[0] & { readonly prefix: string; readonly except?: string | undefined },
): ImportSource {
  const other =
    args.command !== undefined ? 'command' : allOf(args.file).some((file) => file !== '-') ? 'file' : undefined;
  if (other !== undefined)
    throw new SeqError('INVALID_ARGUMENT', `--${other} is not for redis: that is --redis HOST:PORT`);
  const { prefix, match } = args;
  if (match !== undefined && prefix !== '')
    throw new SeqError('INVALID_ARGUMENT', '--match keeps the names and --prefix shortens them: give one of them');
  return { type: 'redis', redis: { ...parseRedis(args), prefix, match, except: allOf(args.except) } };
}

function parseMargin(text: string): bigint {
  const margin = /^\d{1,19}$/.test(text) ? BigInt(text) : -1n;
  if (margin < 0n || margin > SEQ_MAX)
    throw new SeqError('INVALID_ARGUMENT', `--margin must be a whole number in [0, 2^63), got ${show(text)}`);
  return margin;
}
