import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Argv } from 'yargs';
import { messageOf, SeqError } from '../../base/errors.js';
import { readTextFile } from '../../base/text-file.js';
import { examineConfig, type NodeConfig, refusalOf } from '../../config/config.js';
import { type ConfigProblem, formatProblem } from '../../config/document.js';
import { configJsonSchema, type Setting, settingsOf } from '../../config/reference.js';
import { EXIT } from '../../daemon/exit.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, parseFormat } from '../connection.js';
import { type Format, isForPeople, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';
import { addContexts } from './context.js';

const REDACT = { type: 'boolean', default: false, describe: 'hide paths, too: for a ticket (secrets are never shown)' } as const;

/** `seqsvr config ...`: config files of nodes, and the contexts of a user, without a cluster. */
export function addConfig(program: Argv, voices: Voices, choose: Choose): void {
  const { output } = voices;
  program.command('config', 'check config files of nodes, and say which cluster commands go to', (group) =>
    addContexts(group.demandCommand(1, needOf('config')), voices, choose)
      .command(
        'check <path>',
        'whether a node would start with a config file, or with each of a folder: problems with file, line, key, value, rule',
        (leaf) =>
          asLeaf(leaf)
            .positional('path', { type: 'string', demandOption: true, describe: 'a config file (YAML), or a folder of them' })
            .options({ output: CONNECTION_OPTIONS.output })
            .example('$0 config check store.yaml', 'exit code 0 when it is good, 2 otherwise')
            .example('$0 config check /etc/seqsvr', 'every .yaml file of the folder'),
        (args) => choose(async () => configCheck({ path: args.path, output: parseFormat(args.output) }, output)),
      )
      .command(
        'show <file>',
        'every setting in effect, and whether file, environment or default said so',
        (leaf) =>
          asLeaf(leaf)
            .positional('file', { type: 'string', demandOption: true, describe: 'a config file (YAML)' })
            .option('redact', REDACT)
            .options({ output: CONNECTION_OPTIONS.output })
            .example('$0 config show store.yaml', 'with the line of each key that the file has'),
        (args) =>
          choose(async () => {
            const options = { file: args.file, output: parseFormat(args.output), isRedacted: args.redact, environment: process.env };
            return configShow(options, output);
          }),
      )
      .command(
        'schema',
        'the JSON Schema of config files, for editors',
        (leaf) =>
          asLeaf(leaf)
            .option('role', { choices: ['store', 'alloc'] as const, describe: 'of one role only' })
            .example('$0 config schema > seqsvr.schema.json', 'then "# yaml-language-server: $schema=seqsvr.schema.json" in a file'),
        (args) => choose(async () => configSchema(args.role, output)),
      )
      .example('$0 config check store.yaml', 'before a node is restarted with it'),
  );
}

/** What a check found of one file. */
interface CheckedFile {
  readonly file: string;
  /** Undefined: it is not good. */
  readonly config: NodeConfig | undefined;
  readonly problems: readonly ConfigProblem[];
}

/** `seqsvr config check`: every problem of every file with its line. Exit code 2 when there is one. */
export function configCheck({ path, output }: { readonly path: string; readonly output: Format }, to: Output): number {
  const checked = filesAt(path).map(checkFile);
  const problems = checked.flatMap((file) => file.problems);
  const body = {
    ok: problems.length === 0,
    files: checked.map(({ file, config, problems: own }) => ({ file, role: config?.role, name: config?.name, ok: own.length === 0, problems: own })),
  };
  const good = checked.flatMap(({ file, config }) => (config === undefined ? [] : [`${file}: good: ${config.role} ${config.name}\n`]));
  print(to, output, { kind: 'ConfigCheck', body, table: good.join('') });
  // What is wrong is talk, as with every other command that gets such a file.
  if (isForPeople(output)) for (const problem of problems) to.talk(formatProblem(problem));
  return problems.length === 0 ? EXIT.ok : EXIT.usage;
}

/** `seqsvr config show`: what is in effect, and where each of it comes from. */
export function configShow(
  {
    file,
    output,
    isRedacted,
    environment,
  }: { readonly file: string; readonly output: Format; readonly isRedacted: boolean; readonly environment: NodeJS.ProcessEnv },
  to: Output,
): number {
  const { config, document, problems, doubts } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined) throw refusalOf(problems);
  for (const doubt of doubts) to.talk(`warning: ${formatProblem(doubt)}`);
  const settings = [...settingsOf(config, document, { isRedacted }), logLevelIn(environment)];
  const columns = [
    { title: 'KEY', cell: ({ key }: Setting) => key },
    { title: 'VALUE', cell: ({ value }: Setting) => (value === undefined ? '' : typeof value === 'string' ? value : JSON.stringify(value)) },
    { title: 'FROM', cell: ({ origin, line }: Setting) => (line === undefined ? origin : `${origin} line ${line}`) },
  ];
  print(to, output, { kind: 'ConfigSettings', body: { file, role: config.role, settings }, table: renderTable(columns, settings, output) });
  return EXIT.ok;
}

/** `seqsvr config schema`: as JSON Schema, which is JSON whatever is asked for. */
export function configSchema(role: 'store' | 'alloc' | undefined, to: Output): number {
  to.out(`${JSON.stringify(configJsonSchema(role), null, 2)}\n`);
  return EXIT.ok;
}

/** The file itself, or every YAML file of a folder. Throws INVALID_ARGUMENT when a folder has none. */
function filesAt(path: string): string[] {
  if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return [path];
  const names = readdirSync(path).filter((name) => /\.ya?ml$/.test(name));
  if (names.length === 0) throw new SeqError('INVALID_ARGUMENT', `the folder '${path}' has no file that ends in .yaml or .yml`);
  return names.sort().map((name) => join(path, name));
}

function checkFile(file: string): CheckedFile {
  let text: string;
  try {
    text = readTextFile(file);
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return { file, config: undefined, problems: [{ file, line: undefined, key: '', rule: `cannot be read: ${messageOf(error.cause)}` }] };
  }
  const { config, problems, doubts } = examineConfig(text, file);
  // A node that has data already would go on with doubtful values; who asks has the time to put them right.
  return doubts.length === 0 ? { file, config, problems } : { file, config: undefined, problems: [...problems, ...doubts] };
}

/** No key of the file, yet a setting of the process that reads it. */
function logLevelIn(environment: NodeJS.ProcessEnv): Setting {
  const given = environment['SEQSVR_LOG_LEVEL'];
  const isGiven = given !== undefined && given !== '';
  return { key: '--log-level', value: isGiven ? given : 'info', origin: isGiven ? 'env' : 'default', line: undefined };
}
