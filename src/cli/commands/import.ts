import type { Argv } from 'yargs';
import { SeqError, show } from '../../base/errors.js';
import { SEQ_MAX } from '../../model/ids.js';
import { asLeaf, type Choose } from '../command-tree.js';
import { CALLING_OPTIONS, DRY_RUN, parseConnection, YES } from '../connection.js';
import type { ImportSource } from '../import/import.js';
import { parseRedis, REDIS_PASSWORD_VARIABLE } from '../import/redis-options.js';
import type { Voices } from '../terminal.js';

const SOURCES = ['csv', 'redis', 'postgres', 'mysql'] as const;
/** Of each call: a raise may be waited for. */
const CALL_TIMEOUT_DEFAULT = '30s';
/** Flags that may be given several times, and all count. */
const REPEATABLE: ReadonlySet<string> = new Set(['file', 'command', 'except']);
/** Flags that say what is read: of two, one would be passed over. */
const OF_SOURCE = [`from`, 'redis', 'redis-db', 'prefix', 'columns'];

/** `seqctl import` */
export function addImport(program: Argv, voices: Voices, choose: Choose): void {
  program.command(
    `import`,
    'lift counters to what another system has handed out, forward only, and prove that nothing overlaps',
    (leaf) =>
      asLeaf(leaf)
        .parserConfiguration({ 'duplicate-arguments-array': true })
        .middleware(withoutDuplicates)
        .option(`from`, { choices: SOURCES, demandOption: true, describe: 'where the numbers are: a table of uid and seq as text, or one of these' })
        .option('file', {
          type: 'string',
          default: '-',
          describe: 'of csv, postgres and mysql: the lines, or - for standard input; may be repeated',
          requiresArg: true,
        })
        .option('command', {
          type: 'string',
          describe: 'of csv, postgres and mysql: a command of the shell that prints the lines; it is run again to compare; may be repeated',
          requiresArg: true,
        })
        .option('columns', { type: 'string', describe: 'what each column is, where its name does not say so, such as id,uid,seq', requiresArg: true })
        .option('redis', {
          type: 'string',
          default: '127.0.0.1:6379',
          describe: 'host:port of Redis, or rediss://USER@HOST:PORT with TLS; of a cluster, any node',
          requiresArg: true,
        })
        .option('redis-db', {
          type: 'string',
          default: '0',
          describe: `its database; a password comes from ${REDIS_PASSWORD_VARIABLE}`,
          requiresArg: true,
        })
        .option('redis-ca', { type: 'string', describe: 'TLS to Redis: the roots to believe, PEM', requiresArg: true })
        .option('redis-cert', { type: 'string', describe: 'TLS to Redis: the own certificate, PEM', requiresArg: true })
        .option('redis-key', { type: 'string', describe: "TLS to Redis: the certificate's private key, PEM", requiresArg: true })
        .option('prefix', { type: 'string', default: '', describe: 'of Redis: a key is this and the uid', requiresArg: true })
        .option('except', {
          type: 'string',
          describe: 'of Redis: what follows the prefix in a key that holds a number and is no counter; may be repeated',
          requiresArg: true,
        })
        .option('margin', { type: 'string', default: '0', describe: 'lift by so much more: what the source goes on to hand out', requiresArg: true })
        .option('shadow', { type: 'boolean', default: false, describe: 'only compare: exit code 1 when a counter stands below the source' })
        .options({ 'dry-run': DRY_RUN, yes: YES, ...CALLING_OPTIONS })
        .example('$0 import --from redis --redis 10.0.0.9:6379 --prefix seq: --margin 100000 --yes', 'while Redis serves')
        .example('$0 import --from redis --redis 10.0.0.9:6379 --prefix seq: --shadow', 'before callers are switched over')
        .example('$0 import --from csv --file counters.csv --dry-run', 'reads and checks it all, and changes nothing')
        .example(`$0 import --from postgres --command 'psql -h db --csv -c "SELECT biz_tag, max_id FROM leaf_alloc"'`, 'a segment table')
        .example(`$0 import --from mysql --command 'mysql -h db -B shop -e "SELECT biz_tag, max_id FROM leaf_alloc"'`, 'the same, as Leaf has it'),
    (args) =>
      choose(async () => {
        if (args.shadow && args['dry-run']) throw new SeqError('INVALID_ARGUMENT', '--shadow and --dry-run are two things: give one of them');
        const source = args.from === 'redis' ? redisOf(args) : linesOf(args);
        const mode = args.shadow ? 'shadow' : args['dry-run'] ? 'dry-run' : 'apply';
        const what = { source, mode, margin: parseMargin(args.margin), isConfirmed: args.yes } as const;
        return (await import('../import/import.js')).importCounters({ ...parseConnection(args, CALL_TIMEOUT_DEFAULT), ...what }, voices);
      }),
  );
}

/**
 * Keeps the last of what is repeated, as every other command does, but for what says where the numbers are. Throws INVALID_ARGUMENT for two different
 * sources that cannot be read in one go.
 */
function withoutDuplicates(args: Record<string, unknown>): void {
  for (const [flag, value] of Object.entries(args)) {
    if (flag === '_' || REPEATABLE.has(flag) || !Array.isArray(value)) continue;
    if (OF_SOURCE.includes(flag) && new Set(value).size > 1)
      throw new SeqError('INVALID_ARGUMENT', `--${flag} is given more than once, and one import has one: run one after the other`);
    args[flag] = value.at(-1);
  }
}

/** yargs has an array where a flag was repeated, whatever its type says. */
function allOf(value: string | undefined): readonly string[] {
  return value === undefined ? [] : [value].flat();
}

interface LineFlags {
  readonly command?: string | undefined;
  readonly file: string;
  readonly columns?: string | undefined;
}

function linesOf({ command, file, columns: told }: LineFlags): ImportSource {
  const [commands, files] = [allOf(command), allOf(file)];
  const columns = told?.split(',').map((name) => name.trim());
  if (commands.length === 0) return { type: 'files', files, columns };
  if (files.some((each) => each !== '-')) throw new SeqError('INVALID_ARGUMENT', '--command and --file are two sources: give one of them');
  return { type: 'commands', commands, columns };
}

function redisOf(
  args: LineFlags & Parameters<typeof parseRedis>[0] & { readonly prefix: string; readonly except?: string | undefined },
): ImportSource {
  const other = args.command !== undefined ? 'command' : allOf(args.file).some((file) => file !== '-') ? 'file' : undefined;
  if (other !== undefined) throw new SeqError('INVALID_ARGUMENT', `--${other} is not for redis: that is --redis HOST:PORT`);
  return { type: 'redis', redis: { ...parseRedis(args), prefix: args.prefix, except: allOf(args.except) } };
}

function parseMargin(text: string): bigint {
  const margin = /^\d{1,19}$/.test(text) ? BigInt(text) : -1n;
  if (margin < 0n || margin > SEQ_MAX) throw new SeqError('INVALID_ARGUMENT', `--margin must be a whole number in [0, 2^63), got ${show(text)}`);
  return margin;
}
