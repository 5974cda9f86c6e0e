import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { COMMANDS } from '../interfaces/commands.js';
import type { runProgram } from '../../../src/cli/program.js';
import type { examineConfig } from '../../../src/config/config.js';
import type { keysOf } from '../../../src/config/keys.js';
import type { CONFIG_SCHEMAS } from '../../../src/config/schema.js';
import type { JSON_SHAPES } from '../interfaces/json-shapes.js';
import type { Release } from './released.js';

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

/** The modules that export what `Version` needs, below `dist`. */
const MODULES = [
  'test/harness/interfaces/commands',
  'test/harness/interfaces/json-shapes',
  'src/config/config',
  'src/config/schema',
  'src/config/keys',
  'src/cli/program',
];

interface Exports {
  readonly COMMANDS: typeof COMMANDS;
  readonly JSON_SHAPES: typeof JSON_SHAPES;
  readonly CONFIG_SCHEMAS: typeof CONFIG_SCHEMAS;
  readonly examineConfig: typeof examineConfig;
  readonly keysOf: typeof keysOf;
  readonly runProgram: typeof runProgram;
}

/** Loads the version that is built in `root`. That is `release`, or this project if `release` is absent. */
export async function loadVersion(root: string, release?: Release): Promise<Version> {
  const paths = (release?.modules ?? MODULES).map((name) => pathToFileURL(join(root, 'dist', `${name}.js`)).href);
  const program: Exports = Object.assign({}, ...(await Promise.all(paths.map((path) => import(path)))));
  return {
    commands: program.COMMANDS,
    shapes: program.JSON_SHAPES,
    examineConfig: program.examineConfig,
    configSchemas: program.CONFIG_SCHEMAS,
    configKeysOf: program.keysOf,
    run: async (...args) => {
      let out = '';
      let talk = '';
      const output = {
        out: (text: string) => void (out += text),
        talk: (words: string) => void (talk += `${words}\n`),
      };
      const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
      const code = await program.runProgram(args, { name: 'seqctl', output, terminal });
      return { code, out, talk };
    },
  };
}
