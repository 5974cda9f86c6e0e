// Locates npm for the scripts. Uses only Node built-ins, because it runs before anything is installed.
import { basename } from 'node:path';

/** Prefers the npm that started this process. pnpm and yarn set the same variable and are ignored. */
export function npmCommand(args) {
  const starter = process.env['npm_execpath'] ?? '';
  if (/^npm-cli\.[cm]?js$/.test(basename(starter))) return { command: process.execPath, args: [starter, ...args], options: {} };
  return { command: 'npm', args, options: { shell: process.platform === 'win32' } };
}
