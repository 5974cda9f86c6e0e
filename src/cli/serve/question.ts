import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { NO_CLUSTER } from '../../model/no-cluster.ts';

const QUESTION =
  `\n${NO_CLUSTER}.\n` +
  'If a cluster has served from this directory before, a new one repeats its numbers: press Ctrl-C.\n' +
  'type create to create a new cluster now: ';

/**
 * Asks until the user types the word, and resolves to false if the input ends or the signal fires first. The terminal
 * stays in its usual mode, so that Ctrl-C stops the node as at any other time.
 */
export async function askToCreate(signal: AbortSignal): Promise<boolean> {
  if (signal.aborted || !isInForeground()) return false;
  const lines = createInterface({ input: process.stdin, terminal: false, signal });
  process.stderr.write(QUESTION);
  for await (const line of lines) {
    if (line.trim() === 'create') {
      lines.close();
      return true;
    }
    process.stderr.write(QUESTION);
  }
  return false;
}

/** The system suspends a background job that reads from its terminal. */
function isInForeground(): boolean {
  if (process.platform === 'win32') return true;
  if (!existsSync('/proc/self/stat')) {
    const { status, stdout } = spawnSync('ps', ['-o', 'stat=', '-p', `${process.pid}`], { encoding: 'utf8' });
    return status === 0 && stdout.includes('+');
  }
  const stat = readFileSync('/proc/self/stat', 'utf8');
  // The name in parentheses may contain any character.
  const [, , ownGroup, , , foregroundGroup] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return ownGroup === foregroundGroup;
}
