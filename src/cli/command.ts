import type { ArgumentsCamelCase, Argv, InferredOptionTypes, Options, PositionalOptions } from 'yargs';
import { type ConnectionFlags, fromEnv } from './connect/connection.ts';
import type { Streams } from './print/terminal.ts';

/** The definition of a command. Its help, its parsing and its completion all come from here. */
export interface CliCommand<Args = ParsedArgs> {
  readonly positionals?: Positionals;
  /** The help lists them in this order. Subcommands inherit those of their noun. */
  readonly options?: Flags;
  /** The arguments that collect their values. Any other that is repeated keeps its last value. */
  readonly repeatable?: readonly string[];
  /** Throws for a repeated flag whose earlier values must not be ignored. It needs `repeatable`. */
  checkRepeats?(args: Readonly<Record<string, unknown>>): void;
  /** The description of each command line. */
  readonly examples: Readonly<Record<string, string>>;
  readonly epilogue?: string;
  /** Whether it changes the cluster at its endpoints, or prepares a node for it. */
  readonly isChange?: boolean | ((args: ParsedArgs) => boolean);
  /** Whether it can repeat numbers. Only `--confirm CLUSTER_ID` then confirms it, never a script's general --yes. */
  readonly isConfirmedById?: boolean;
  /** Whether it supports `-o id`. */
  readonly hasIds?: boolean;
  /** The kind of name that the shell offers as its first argument. */
  readonly completes?: NameKind;
  /** Returns the exit code. It runs after parsing, so its failures are never reported as usage errors. */
  run?(this: void, args: Args, streams: Streams): number | Promise<number>;
}

/** A top-level command, which has either `run` or `commands`. Its name and summary are in command-tree.ts. */
export interface Noun<Args = ParsedArgs> extends CliCommand<Args> {
  /** The command that shows whether a change took effect when its reply was lost. */
  readonly lookAt?: string;
  /** Related commands of other nouns, listed at the end of the help. */
  readonly seeAlso: readonly string[];
  readonly commands?: readonly Subcommand[];
  /** The subcommands that errors and "See also" name before the others. */
  readonly suggestedFirst?: readonly string[];
  /** Subcommands that users of other databases expect, with the reason why each does not exist. */
  readonly absent?: Readonly<Record<string, string>>;
}

export interface Subcommand<Args = ParsedArgs> extends CliCommand<Args> {
  /** The name and the positionals, such as `add <name> [addr]`. */
  readonly usage: string;
  readonly summary: string;
}

/** What a command line names. */
export interface Located {
  /** A noun and its subcommand, such as `['member', 'add']`. Empty for the program itself. */
  readonly path: readonly string[];
  readonly noun?: Noun;
  readonly command?: Subcommand;
}

/** Kinds of names that must be looked up in a running cluster or in the user's contexts. */
export type NameKind = 'members' | 'allocs' | 'nodes' | 'sets' | 'contexts';

export type ParsedArgs = ConnectionFlags & { readonly 'tls-key'?: string; readonly [flag: string]: unknown };

/** With `hasVariable`, the flag's SEQSVR_ variable is its default. */
export type Flags = Readonly<Record<string, Options & { readonly hasVariable?: boolean }>>;
type Positionals = Readonly<Record<string, PositionalOptions>>;
type Declared<P, O> = { readonly positionals?: P; readonly options?: O };
type ArgsOf<P extends Positionals, O extends Flags> = ArgumentsCamelCase<InferredOptionTypes<P & O>> & ConnectionFlags;

/** Infers the arguments of `run` from the positionals and options. */
export function defineNoun<const P extends Positionals, const O extends Flags>(
  noun: Noun<ArgsOf<P, O>> & Declared<P, O>,
): Noun {
  return noun;
}

/** Infers the arguments of `run` from the positionals and options. */
export function defineCommand<const P extends Positionals, const O extends Flags>(
  command: Subcommand<ArgsOf<P, O>> & Declared<P, O>,
): Subcommand {
  return command;
}

/** Returns the names of a noun's subcommands, in the order in which they are suggested. */
export function subcommandsOf({ suggestedFirst = [], commands = [] }: Noun): string[] {
  return [...new Set([...suggestedFirst, ...commands.map(nameOf)])];
}

export function nameOf({ usage }: Subcommand): string {
  return usage.replace(/ .*/, '');
}

/** Declares a command to yargs, which calls `choose` if the command line names one of its subcommands. */
export function declare(
  parser: Argv,
  command: CliCommand & Pick<Noun, 'commands'>,
  choose: (command: CliCommand) => void,
): Argv {
  // An extra word after a command without subcommands is reported as an unknown argument.
  if (command.commands === undefined) parser.strictCommands(false);
  if (command.repeatable !== undefined)
    parser.parserConfiguration({ 'duplicate-arguments-array': true }).middleware(keepLastValues(command), true);
  for (const [name, positional] of Object.entries(command.positionals ?? {})) parser.positional(name, positional);
  for (const [name, flag] of Object.entries(command.options ?? {}))
    parser.option(name, flag.hasVariable ? fromEnv(name, flag) : flag);
  for (const [line, description] of Object.entries(command.examples)) parser.example(line, description);
  if (command.epilogue !== undefined) parser.epilogue(command.epilogue);
  for (const subcommand of command.commands ?? [])
    parser.command(
      subcommand.usage,
      subcommand.summary,
      (leaf) => declare(leaf, subcommand, choose),
      () => choose(subcommand),
    );
  return parser;
}

/** yargs collects repeated values for all arguments or for none, so this reduces the others to their last value. */
function keepLastValues(command: CliCommand): (args: Record<string, unknown>) => void {
  return (args) => {
    command.checkRepeats?.(args);
    for (const [name, value] of Object.entries(args))
      if (name !== '_' && !command.repeatable?.includes(name) && Array.isArray(value)) args[name] = value.at(-1);
  };
}
