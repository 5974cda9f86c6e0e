// Runs the programs that build the site and the API references, and installs those from PyPI on first use.
import { spawnSync, type SpawnSyncOptions } from 'node:child_process';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { npmCommand } from '../npm.ts';

const REQUIREMENTS = join('tools', 'site', 'requirements.txt');
const PYTHON_TOOLS = resolve('node_modules', '.cache', 'site-python');
const OUTPUT_BYTES_MAX = 64 * 2 ** 20;

interface Printed {
  readonly stdout: string;
  readonly stderr: string;
}

/** Returns what a program prints. Throws with that if it is missing or fails. */
export function run(command: string, args: string[], options: SpawnSyncOptions = {}): Printed {
  const result = spawnSync(command, args, { ...options, encoding: 'utf8', maxBuffer: OUTPUT_BYTES_MAX });
  if (result.error !== undefined) throw new Error(`${command} could not be started: ${result.error.message}`);
  const { status, stdout, stderr } = result;
  if (status !== 0) throw new Error(`${command} ${args.slice(0, 2).join(' ')} failed:\n${stdout}${stderr}`);
  return { stdout, stderr };
}

export function runNpm(npmArgs: string[]): Printed {
  const { command, args, options } = npmCommand(npmArgs);
  return run(command, args, options);
}

/** Runs Python with the packages of REQUIREMENTS, and with `folders` on its path. */
export function runPython(args: string[], folders: readonly string[] = []): Printed {
  const [stamp, wanted] = [join(PYTHON_TOOLS, '.stamp'), readFileSync(REQUIREMENTS, 'utf8')];
  if (!existsSync(stamp) || readFileSync(stamp, 'utf8') !== wanted) {
    rmSync(PYTHON_TOOLS, { recursive: true, force: true });
    run('python3', ['-m', 'pip', 'install', '--quiet', '--target', PYTHON_TOOLS, '-r', REQUIREMENTS]);
    writeFileSync(stamp, wanted);
  }
  const path = [PYTHON_TOOLS, ...folders].join(delimiter);
  return run('python3', args, { env: { ...process.env, PYTHONPATH: path, PYTHONDONTWRITEBYTECODE: '1' } });
}
