import { buffer } from 'node:stream/consumers';
import { invalid } from '../../base/errors.ts';
import { decodeText, readTextFile } from '../../base/text-file.ts';
import { EXIT } from '../../daemon/exit.ts';
import { MYSQL_INSTALLATION, postgresqlProtection, protectArguments } from '../../mark/statements.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { migrationOf, statementsOfScript, TOOLS } from './formats.ts';

const NAMES = '--feed inboxes --table messages --counter inbox';

/** `seqctl mark ...` */
export const markCommand = defineNoun({
  examples: { [`$0 mark migration --database postgresql ${NAMES}`]: 'Print the SQL that protects a table' },
  seeAlso: ['seq advance'],
  commands: [
    defineCommand({
      usage: 'migration',
      summary: 'Print a migration that installs the mark and protects a table; it needs no cluster',
      options: {
        database: {
          choices: ['postgresql', 'mysql'] as const,
          describe: 'SQL dialect; MariaDB counts as mysql',
          demandOption: true,
          requiresArg: true,
        },
        for: { choices: TOOLS, default: 'plain', describe: 'Tool that runs the migration', requiresArg: true },
        feed: { type: 'string', describe: 'Feed that reads the table', requiresArg: true },
        table: { type: 'string', describe: 'Exact name of the table', requiresArg: true },
        counter: { type: 'string', describe: "Column that holds the feed's id", requiresArg: true },
        seq: { type: 'string', default: 'seq', describe: 'Column that holds the number', requiresArg: true },
        ignored: { type: 'string', describe: 'Comma-separated columns that devices never receive', requiresArg: true },
        triggers: {
          type: 'string',
          describe: "On MySQL, the script that seqsvr_mark_protect has printed: a file, or '-' for standard input",
          requiresArg: true,
        },
      },
      repeatable: ['ignored'],
      examples: {
        [`$0 mark migration --database postgresql --for prisma ${NAMES}`]: 'Print the only migration for PostgreSQL',
        [`$0 mark migration --database mysql --for goose ${NAMES}`]: 'Print the first migration for MySQL',
        '$0 mark migration --database mysql --for goose --triggers triggers.sql': 'Print the second one',
      },
      epilogue:
        'MySQL takes two migrations, because a procedure cannot create triggers there. The first installs the ' +
        'procedures. Apply it to a development database, and run the CALL that it names with mysql --raw. ' +
        '--triggers turns that output into the second migration, which protects the table.',
      async run({ database: dialect, for: tool, feed, table, counter, seq, ignored = [], triggers }, { output }) {
        const print = (heading: string, statements: readonly string[]): number => {
          output.out(heading.replaceAll(/^/gm, '-- ').concat('\n', migrationOf(statements, { dialect, tool })));
          return EXIT.ok;
        };
        if (triggers !== undefined) {
          if (dialect !== 'mysql') throw invalid('--triggers is only for MySQL: PostgreSQL takes one migration');
          return print("The triggers of seqsvr's mark.", await readScript(triggers));
        }
        if (feed === undefined || table === undefined || counter === undefined)
          throw invalid('--feed, --table and --counter are required, unless you pass --triggers');
        const options = { feed, table, counter, seq, ignored: [ignored].flat().flatMap((names) => names.split(',')) };
        if (dialect === 'postgresql')
          return print("Installs seqsvr's mark, and protects a table.", [postgresqlProtection(options)]);
        const call = `CALL seqsvr_mark_protect(${protectArguments(dialect, options)})`;
        const next =
          'This migration protects no table yet. Apply it to a development database, and then print a second one:\n' +
          `  mysql DATABASE --raw -e "${call.replaceAll('"', '\\"')}" |\n` +
          `    seqctl mark migration --database mysql --for ${tool} --triggers -`;
        for (const line of next.split('\n')) output.talk(line);
        return print(`Installs seqsvr's mark.\n${next}`, MYSQL_INSTALLATION);
      },
    }),
  ],
});

async function readScript(file: string): Promise<string[]> {
  const name = file === '-' ? 'standard input' : file;
  return statementsOfScript(file === '-' ? decodeText(await buffer(process.stdin), name) : readTextFile(file), name);
}
