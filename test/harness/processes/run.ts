import { execFile } from 'node:child_process';
import { messageOf } from '../../../src/base/errors.ts';
import { projectRoot } from '../project-root.ts';

const STEP_LIMIT_MS = 600_000;

export type Command = readonly [program: string, ...args: string[]];
export type Env = Readonly<Record<string, string>>;

/** Runs a program to its end and returns its output. Throws with that output unless it exits with 0. */
export function run(
  [program, ...args]: Command,
  options: { cwd?: string; env?: Env; limitMs?: number } = {},
): Promise<string> {
  const { cwd = projectRoot, env = {}, limitMs = STEP_LIMIT_MS } = options;
  return new Promise((resolve, reject) => {
    execFile(program, args, { cwd, env: { ...process.env, ...env }, timeout: limitMs }, (error, stdout, stderr) => {
      if (error === null) resolve(stdout);
      else
        reject(
          new Error(
            error.code === 'ENOENT'
              ? `${program} is not installed`
              : `${program} failed: ${stdout + stderr || messageOf(error)}`,
          ),
        );
    });
  });
}
