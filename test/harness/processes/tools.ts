import { spawnSync } from 'node:child_process';
import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { Context } from 'mocha';
import { IS_WINDOWS } from '../platform.ts';
import { projectRoot } from '../project-root.ts';
import { skip } from '../skip.ts';

const COMMAND_LIMIT_MS = 60_000;

export interface Said {
  readonly code: number;
  /** The tool's stdout, followed by its stderr. */
  readonly text: string;
}

/** Skips the test and prints the reason if the tool is not in PATH. `.ci/install` installs all required tools. */
export function need(context: Context, tool: string): void {
  if (hasTool(tool)) return;
  skip(context, `${tool} is not installed`);
}

export function hasTool(tool: string): boolean {
  return (process.env['PATH'] ?? '').split(delimiter).some((folder) => {
    try {
      accessSync(join(folder, IS_WINDOWS ? `${tool}.exe` : tool), constants.X_OK);
      return true;
    } catch (error) {
      if (error instanceof Error) return false;
      throw error;
    }
  });
}

/** Runs a tool in the project's root folder. A nonzero exit code does not make it throw. */
export function run(tool: string, args: readonly string[], env: Readonly<Record<string, string>> = {}): Said {
  const { status, stdout, stderr, error } = spawnSync(tool, args, {
    cwd: projectRoot,
    encoding: 'utf8',
    timeout: COMMAND_LIMIT_MS,
    env: { ...process.env, ...env },
  });
  if (error !== undefined) throw error;
  return { code: status ?? 1, text: `${stdout}${stderr}` };
}
