import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { COMMANDS } from '../interfaces/commands.ts';
import type { runProgram } from '../../../src/cli/program.ts';
import type { examineConfig } from '../../../src/config/config.ts';
import type { keysOf } from '../../../src/config/keys.ts';
import type { CONFIG_SCHEMAS } from '../../../src/config/schema.ts';
import type { JSON_SHAPES } from '../interfaces/json-shapes.ts';
import { projectRoot } from '../project-root.ts';

interface Said {
  readonly code: number;
  readonly out: string;
  readonly talk: string;
}

/** One version of the program, loaded into this process. */
export interface Version {
  readonly commands: typeof COMMANDS;
  readonly shapes: typeof JSON_SHAPES;
  readonly examineConfig: typeof examineConfig;
  readonly configSchemas: typeof CONFIG_SCHEMAS;
  readonly configKeysOf: typeof keysOf;
  /** Runs one command line, as seqctl. Never throws. */
  readonly run: (...args: readonly string[]) => Promise<Said>;
}

/** The modules that export what `Version` needs. */
const MODULES = [
  'test/harness/interfaces/commands',
  'test/harness/interfaces/json-shapes',
  'src/config/config',
  'src/config/schema',
  'src/config/keys',
];

interface Exports {
  readonly COMMANDS: typeof COMMANDS;
  readonly JSON_SHAPES: typeof JSON_SHAPES;
  readonly CONFIG_SCHEMAS: typeof CONFIG_SCHEMAS;
  readonly examineConfig: typeof examineConfig;
  readonly keysOf: typeof keysOf;
}

/** Loads the version in `root`: this project or the previous release. */
export async function loadVersion(root: string): Promise<Version> {
  const program: Exports = Object.assign({}, ...(await Promise.all(MODULES.map((name) => importFrom(root, name)))));
  return {
    commands: program.COMMANDS,
    shapes: program.JSON_SHAPES,
    examineConfig: program.examineConfig,
    configSchemas: program.CONFIG_SCHEMAS,
    configKeysOf: program.keysOf,
    run: await loadSeqctl(root),
  };
}

/** Loads only the command line, which every release has in the same module. */
export async function loadSeqctl(root: string): Promise<Version['run']> {
  const program = (await importFrom(root, 'src/cli/program')) as { readonly runProgram: typeof runProgram };
  return async (...args) => {
    let out = '';
    let talk = '';
    const output = {
      out: (text: string) => void (out += text),
      talk: (words: string) => void (talk += `${words}\n`),
    };
    const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
    const code = await program.runProgram(args, { name: 'seqctl', output, terminal });
    return { code, out, talk };
  };
}

function importFrom(root: string, name: string): Promise<unknown> {
  const file = root === projectRoot ? `${name}.ts` : `dist/${name}.js`;
  return import(pathToFileURL(join(root, file)).href);
}
