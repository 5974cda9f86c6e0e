import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { COMMANDS } from '../../../src/cli/command-tree.js';
import type { runProgram } from '../../../src/cli/program.js';
import type { examineConfig } from '../../../src/config/config.js';
import type { keysOf } from '../../../src/config/keys.js';
import type { CONFIG_SCHEMAS } from '../../../src/config/schema.js';
import type { JSON_SHAPES } from '../../cli/json-shapes.js';

interface Said {
  readonly code: number;
  readonly out: string;
  readonly talk: string;
}

/** One version of the program, in this very process. */
export interface Version {
  readonly commands: typeof COMMANDS;
  readonly shapes: typeof JSON_SHAPES;
  readonly examineConfig: typeof examineConfig;
  readonly configSchemas: typeof CONFIG_SCHEMAS;
  readonly configKeysOf: typeof keysOf;
  /** Runs one command line, as seqctl. Never throws. */
  readonly run: (...args: readonly string[]) => Promise<Said>;
}

/** The version that is built in `root`. The released one has these modules, and this one goes by its own types. */
export async function loadVersion(root: string): Promise<Version> {
  const load = async (path: string): Promise<unknown> => import(pathToFileURL(join(root, 'dist', 'src', 'cli', path)).href);
  const tree = (await load('command-tree.js')) as { readonly COMMANDS: typeof COMMANDS };
  const { JSON_SHAPES: shapes } = (await load('json-shapes.js')) as { readonly JSON_SHAPES: typeof JSON_SHAPES };
  const config = (await load('config.js')) as { readonly CONFIG_SCHEMAS: typeof CONFIG_SCHEMAS; readonly examineConfig: typeof examineConfig };
  const keys = (await load('config-keys.js')) as { readonly keysOf: typeof keysOf };
  const program = (await load('program.js')) as { readonly runProgram: typeof runProgram };
  return {
    commands: tree.COMMANDS,
    shapes,
    examineConfig: config.examineConfig,
    configSchemas: config.CONFIG_SCHEMAS,
    configKeysOf: keys.keysOf,
    run: async (...args) => {
      let out = '';
      let talk = '';
      const output = { out: (text: string) => void (out += text), talk: (words: string) => void (talk += `${words}\n`) };
      const terminal = { isInteractive: false, isWatched: false, ask: () => Promise.resolve('') };
      const code = await program.runProgram(args, { name: 'seqctl', output, terminal });
      return { code, out, talk };
    },
  };
}
