import { existsSync } from 'node:fs';
import { basename, join } from 'node:path';
import yargs, { type Argv, type Options } from 'yargs';
import { systemClock } from '../base/clock.ts';
import { unknownCommand, unknownFlag } from '../base/did-you-mean.ts';
import { messageOf, SeqError } from '../base/errors.ts';
import { systemRandom } from '../base/random.ts';
import { EXIT, exitCodeOf, explain } from '../daemon/exit.ts';
import { packageFolder, programVersion } from '../daemon/version.ts';
import { indexOfNoun, LoadError, loadNoun, locate, NOUNS, seeAlso } from './command-tree.ts';
import { type CliCommand, declare, type Flags, type Located, type ParsedArgs, subcommandsOf } from './command.ts';
import {
  type CallLog,
  CONNECTION_OPTIONS,
  parseConnection,
  parseCounterArgs,
  parseFormat,
} from './connect/connection.ts';
import { Settings } from './connect/contexts.ts';
import { flagsIn, helpPage, LINE_WIDTH_MAX } from './print/help-page.ts';
import { FORMATS, type Output, printOutage, processOutput } from './print/output.ts';
import { processTerminal, type Terminal, type Streams } from './print/terminal.ts';

/** The length of a request ID in hex digits, short enough to read aloud. */
const REQUEST_DIGITS = 12;

/** The hidden command that the completion scripts call. */
const COMPLETE = '__complete';

type ProgramStreams = Streams & { readonly calls?: CallLog };

interface ProgramOptions {
  readonly name: 'seqsvr' | 'seqctl';
  readonly output: Output;
  /** Defaults to the terminal of the process. */
  readonly terminal?: Terminal;
}

/** Runs the command line of this process, and then ends the process. */
export async function runAndExit(args: readonly string[]): Promise<void> {
  // seqctl and seqsvr are the same program. The name only affects help and messages.
  const name = basename(process.argv[1] ?? '').startsWith('seqctl') ? 'seqctl' : 'seqsvr';

  // A service only prints logs, so a full disk or a closed terminal must not stop it.
  const isService = ['start', 'serve', 'dev'].includes(args[indexOfNoun(args)] ?? '') && !args.includes('--help');

  /** Fails the command if its result cannot be written. */
  function onLostOutput(error: Error & { readonly code?: string }): void {
    // A reader that closes the pipe early (`| head`) is not an error.
    if (error.code === 'EPIPE' || isService) return;
    processOutput.talk(`error: cannot write the output: ${error.message}`);
    process.exit(EXIT.failed);
  }
  process.stdout.on('error', onLostOutput);
  // An error on stderr cannot be reported anywhere.
  process.stderr.on('error', () => undefined);

  const code = await runProgram(args, { name, output: processOutput });
  // Exit only AFTER stdout is flushed. Exit explicitly, because a failed command may have left handles open.
  process.stdout.write('', (error) => {
    if (error) onLostOutput(error);
    process.exit(code);
  });
}

/** Runs one command line and returns its exit code. Errors are printed to stderr, not thrown. */
export async function runProgram(
  args: readonly string[],
  { name, output, terminal = processTerminal }: ProgramOptions,
): Promise<number> {
  if (args[0] === COMPLETE) return complete(args.slice(1), name, { output, terminal });
  const request = systemRandom.id128().slice(0, REQUEST_DIGITS);
  let devCommand: string | undefined;
  const commandOutput = args.includes('--quiet') ? { ...output, talk: () => undefined } : output;
  let located: Located = { path: [] };
  let mayNameContext = true;
  const warnings = new Set<string>();
  let startMs: number | undefined;
  const ask = (question: string): Promise<string> => terminal.ask(question).finally(() => (startMs = undefined));
  const calls: CallLog = {
    request,
    spentMs() {
      const nowMs = systemClock.nowMs();
      startMs ??= nowMs;
      return nowMs - startMs;
    },
    log: args.includes('--verbose') ? (line) => output.talk(line) : undefined,
    onDefaultEndpoints: () => {
      // Only a checkout has the script of `npm start`.
      devCommand = existsSync(join(packageFolder(), 'scripts', 'run.mjs')) ? 'npm start' : 'seqsvr dev';
    },
    onContext: (line, { isFlagOverridden }) => {
      // Scripts take and read numbers in loops, so those commands name only a context that does not apply.
      const isTerse = located.path[0] === 'seq' && located.path[1] !== 'advance';
      if (mayNameContext && (isFlagOverridden || !isTerse)) commandOutput.talk(line);
      mayNameContext = false;
    },
    onWarning: (warning) => {
      if (!warnings.has(warning)) commandOutput.talk(`warning: ${warning}`);
      warnings.add(warning);
    },
    onProgress: (message) => {
      if (terminal.isWatched) commandOutput.talk(message);
    },
  };
  let chosen: (() => number | Promise<number>) | undefined;
  try {
    located = await locate(args);
    chosen = await chooseCommand(args, name, { output: commandOutput, terminal: { ...terminal, ask }, calls });
  } catch (error) {
    if (error instanceof LoadError) {
      output.talk(`error: ${error.message}`);
      return EXIT.failed;
    }
    output.talk(`error: ${messageOf(error)}\nsee '${[name, ...located.path].join(' ')} --help'`);
    return EXIT.usage;
  }
  // --help or --version was printed.
  if (chosen === undefined) return EXIT.ok;
  try {
    return await chosen();
  } catch (error) {
    const command = { changes: unknownOutcomeAdvice(located), isSingleNode: located.path[0] === 'serve' };
    const isStatus = located.path.join(' ') === 'cluster status';
    output.talk(explain(error, { ...command, isStatus, debug: args.includes('--debug'), request, devCommand }));
    return exitCodeOf(error);
  }
}

/** Prints the completions for the last word, one per line. A failed lookup prints nothing. */
async function complete(words: readonly string[], name: string, streams: Streams): Promise<number> {
  const { completionsFor, liveNames } = await import('./completion/command.ts');
  const found = await completionsFor(words, {
    nouns: Object.keys(NOUNS),
    locate,
    help: async (path) => (await parse([...path, '--help'], name, streams)).shown,
    names: liveNames,
  });
  streams.output.out(found.map((word) => `${word}\n`).join(''));
  return EXIT.ok;
}

/**
 * Parses a command line and returns its action, or `undefined` if help or the version was printed. Throws
 * INVALID_ARGUMENT for a usage error.
 */
export async function chooseCommand(
  args: readonly string[],
  name: string,
  streams: ProgramStreams,
): Promise<(() => number | Promise<number>) | undefined> {
  const located = await locate(args);
  const { path } = located;
  const related = seeAlso(located).map((command) => `${name} ${command}`);
  try {
    const { chosen, shown, flags } = await parseWithCommonFlags(withoutDashes(args), name, streams);
    if (chosen !== undefined && flags['output'] === 'id' && !chosen.hasIds)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `${path.join(' ')} does not support -o id; use one of ${FORMATS.join(', ')}`,
      );
    const everyday = path.length === 0 ? Object.keys(NOUNS).filter((word) => NOUNS[word]?.isEveryday) : undefined;
    if (shown !== '')
      streams.output.out(args.includes('--version') ? `${shown}\n` : helpPage(shown, related, everyday));
    const run = chosen?.run;
    return run && (() => runCommand(run, { located, flags, streams }));
  } catch (cause) {
    if (cause instanceof LoadError) throw cause;
    // yargs stores positionals under `_`, and throws a TypeError if a flag has that name.
    if (cause instanceof TypeError) throw new SeqError('INVALID_ARGUMENT', 'invalid flag name', { cause });
    const page = async (): Promise<string> =>
      helpPage((await parse([...path, '--help'], name, streams)).shown, related);
    throw new SeqError('INVALID_ARGUMENT', await usageMessage(messageOf(cause), args, page), { cause });
  }
}

/** Runs a parsed command. If the cluster does not answer, a program gets that as the result. */
async function runCommand(
  run: NonNullable<CliCommand['run']>,
  { located, flags, streams }: { readonly located: Located; readonly flags: ParsedArgs; readonly streams: Streams },
): Promise<number> {
  let hasResult = false;
  const out = (text: string): void => {
    hasResult = true;
    streams.output.out(text);
  };
  try {
    await checkContext(located, flags);
    return await run(flags, { ...streams, output: { ...streams.output, out } });
  } catch (error) {
    const hasFormats = (located.command?.options?.['output'] ?? located.noun?.options?.['output']) !== undefined;
    if (hasFormats && !hasResult && SeqError.is(error) && exitCodeOf(error) === EXIT.unreachable)
      printOutage(streams.output, parseFormat(flags.output, flags.context), error);
    throw error;
  }
}

/**
 * Every command accepts --yes and the connection flags, so that a script can pass the same flags to all. A command that
 * does not use a connection flag warns of it, because the user may believe that it takes effect.
 */
async function parseWithCommonFlags(
  args: readonly string[],
  name: string,
  streams: ProgramStreams,
): ReturnType<typeof parse> {
  // The help lists only the flags that its command uses.
  const hasYes = !args.includes('--help') && args.some((arg) => /^--(?:no-)?yes(?:=|$)/.test(arg));
  const yes: Flags = hasYes ? { yes: { type: 'boolean' } } : {};
  let unused: Flags = {};
  const parsed = await parse(args, name, streams, yes).catch((error: unknown) => {
    const unknown = /^Unknown arguments?: (.+)/.exec(messageOf(error))?.[1]?.split(', ') ?? [];
    const common = Object.entries<Options>(CONNECTION_OPTIONS).filter(([flag, { alias }]) =>
      unknown.some((each) => each === flag || each === alias),
    );
    if (common.length === 0) throw error;
    unused = Object.fromEntries(common);
    return parse(args, name, streams, { ...yes, ...unused });
  });
  const command = (await locate(args)).path.join(' ');
  const ignored = Object.keys(unused).map((flag) => `--${flag}`);
  if (ignored.length > 0) streams.output.talk(`warning: '${command}' does not use ${ignored.join(', ')}`);
  if (hasYes && parsed.chosen?.isConfirmedById)
    streams.output.talk(`warning: --yes does not confirm '${command}'; only --confirm does`);
  return parsed;
}

/** `shown` is the help or version text from yargs. It is empty if a command was chosen. */
async function parse(args: readonly string[], name: string, streams: ProgramStreams, moreFlags: Flags = {}) {
  let chosen: CliCommand | undefined;
  let shown = '';
  const program = buildProgram(args, name, streams, (command) => {
    chosen = command;
  });
  const flags: ParsedArgs = await program.options(moreFlags).parseAsync([...args], {}, (_error, _parsed, text) => {
    shown = text;
  });
  return { chosen: shown === '' ? chosen : undefined, shown, flags };
}

/** Keeps a command from changing another cluster than that of its named context. */
async function checkContext({ path, noun, command }: Located, flags: ParsedArgs): Promise<void> {
  const { isChange: rule } = command ?? noun ?? {};
  const isChange = (typeof rule === 'function' ? rule(flags) : rule) && flags['dry-run'] !== true;
  if (!isChange || flags.endpoints !== undefined || !process.env['SEQSVR_ENDPOINTS']) return;
  const { named } = new Settings(flags.context);
  if (named === undefined) return;
  const takesCounter = path[0] === 'seq' && path[1] !== 'next-many';
  const connection = takesCounter
    ? parseCounterArgs(flags)
    : parseConnection({ ...flags, key: flags['tls-key'] ?? flags.key });
  await (await import('./connect/context-check.ts')).requireClusterOf(named, connection);
}

function buildProgram(
  args: readonly string[],
  name: string,
  streams: ProgramStreams,
  choose: (command: CliCommand) => void,
): Argv {
  const program = yargs([...args])
    .scriptName(name)
    .usage('$0 <command>\n\nA replicated sequence service: every uid or key has a 64-bit number that only ever grows.')
    // Global flags come last, under their own heading.
    .group(['help', 'quiet', 'verbose', 'debug', 'version'], 'General:')
    .option('quiet', { type: 'boolean', default: false, describe: 'Print only results and errors' })
    .option('verbose', { type: 'boolean', default: false, describe: 'Log each call with its target and duration' })
    .option('debug', { type: 'boolean', default: false, describe: 'Print stack traces for errors' })
    // Users cannot set `calls`. parseConnection() passes it on to the transport.
    .middleware((flags) => {
      flags['calls'] = streams.calls;
    })
    .version(programVersion())
    // No other output is translated, and usageMessage() parses the English messages.
    .locale('en')
    .strict()
    .strictCommands()
    .demandCommand(1, `${name} needs a command: ${Object.keys(NOUNS).join(', ')}`)
    .exitProcess(false)
    .fail(false)
    .wrap(Math.min(LINE_WIDTH_MAX, process.stdout.columns ?? LINE_WIDTH_MAX))
    .parserConfiguration({ 'duplicate-arguments-array': false })
    .example('$0 dev', 'Start a local cluster')
    .example('$0 seq next 42', 'Allocate a number for uid 42')
    .example('$0 cluster status', 'Check the health of the cluster')
    .epilogue(
      'Exit codes: 0 ok, 1 failed, 2 usage, 3 unreachable or timed out, 4 unhealthy, 5 refused for safety,\n' +
        '6 denied, 130 interrupted.',
    );
  // yargs calls only the builder of the noun on the command line, so no other module is loaded.
  for (const [word, { summary }] of Object.entries(NOUNS)) {
    const build = async (parser: Argv): Promise<Argv> => {
      const noun = await loadNoun(word);
      if (noun.commands === undefined) choose(noun);
      else parser.demandCommand(1, `${word} needs a command: ${subcommandsOf(noun).join(' or ')}`);
      return declare(parser, noun, choose);
    };
    program.command(word, summary, build);
  }
  skipUnusedHelp(program);
  return program;
}

/**
 * yargs lays out the help page after every command, in case the handler asks for it later. None of ours does, and the
 * layout takes longer than Node takes to start. yargs has no option for this, so this replaces an internal method.
 */
function skipUnusedHelp(
  program: Argv & { getInternalMethods?(): { getUsageInstance?(): { cacheHelpMessage(): void } } },
): void {
  const usage = program.getInternalMethods?.().getUsageInstance?.();
  if (usage !== undefined) usage.cacheHelpMessage = () => undefined;
}

/** Returns the advice to print if an administrative change has an unknown outcome. */
function unknownOutcomeAdvice({ noun }: Located): string | undefined {
  const lookAt = noun?.lookAt;
  return lookAt === undefined ? undefined : `the change may have been applied; check with 'seqctl ${lookAt}'`;
}

/** Adds a suggestion to yargs' error for an unknown command or flag. `page` returns the command's help. */
async function usageMessage(message: string, args: readonly string[], page: () => Promise<string>): Promise<string> {
  const word = /^Unknown commands?: ([^,]+)/.exec(message)?.[1];
  if (word !== undefined) {
    const { path, noun } = await locate(args.slice(0, args.indexOf(word)));
    const reason = Object.entries(noun?.absent ?? {}).find(([absent]) => absent === word)?.[1];
    if (reason !== undefined) return `unknown command '${path[0]} ${word}': ${reason}`;
    return unknownCommand(word, noun === undefined ? Object.keys(NOUNS) : subcommandsOf(noun));
  }
  const flag = /^Unknown arguments?: ([^,]+)/.exec(message)?.[1];
  const isFlag = args.some((arg) => arg.replace(/=.*/, '') === `--${flag}`);
  return flag !== undefined && isFlag ? unknownFlag(flag, flagsIn(await page())) : message;
}

/**
 * Removes `--`, because yargs does not fill positionals from what follows it. This is safe for `-- -1`, since yargs
 * does not treat a negative number as a flag. If flags follow, the line is left unchanged and is rejected.
 */
function withoutDashes(args: readonly string[]): readonly string[] {
  const at = args.indexOf('--');
  if (at === -1 || args.slice(at + 1).some((arg) => /^-[^\d]/.test(arg))) return args;
  return args.toSpliced(at, 1);
}
