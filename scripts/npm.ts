// Locates npm for the scripts. Uses only Node built-ins, because it runs before anything is installed.
import { execFile } from 'node:child_process';
import { basename } from 'node:path';
import { promisify } from 'node:util';

interface Command {
  readonly command: string;
  readonly args: string[];
  readonly options: { readonly shell?: true };
}

/** Prefers the npm that started this process. pnpm and yarn set the same variable and are ignored. */
export function npmCommand(args: string[]): Command {
  const starter = process.env['npm_execpath'] ?? '';
  if (/^npm-cli\.[cm]?js$/.test(basename(starter)))
    return { command: process.execPath, args: [starter, ...args], options: {} };
  if (process.platform !== 'win32') return { command: 'npm', args, options: {} };
  // Only a shell can start npm.cmd, and Node does not quote the arguments for it.
  return { command: ['npm', ...args.map((arg) => `"${arg}"`)].join(' '), args: [], options: { shell: true } };
}

/** Runs npm in the folder `cwd` and resolves to its stdout. Rejects with its stderr if it fails. */
export async function npmOutput(npmArgs: string[], cwd: string): Promise<string> {
  const { command, args, options } = npmCommand(npmArgs);
  return (await promisify(execFile)(command, args, { ...options, cwd, maxBuffer: 64 * 2 ** 20 })).stdout;
}
