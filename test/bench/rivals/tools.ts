import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { projectRoot } from '../../project-root.js';
import type { ToolRun } from './results.js';
import type { Stage } from './stage.js';

const RUNS_PER_ROUND = 4;
const RUN_LIMIT_MS = 30_000;

/** Times whole commands in turns, from spawn to exit. One turn before them fills the file and compile caches. */
export async function measureTools(stage: Stage): Promise<ToolRun[]> {
  const ours = await stage.startOurs({ stores: 1 });
  const seqctl = join(projectRoot, 'bin', 'seqctl');
  const commands = [
    ['nodeMs', ['-e', '0']],
    ['versionMs', [seqctl, 'version']],
    ['nextMs', [seqctl, 'seq', 'next', '42', '--endpoints', ours.addressOf('alloc-1')]],
  ] as const;
  // The user's contexts and variables must not reach these commands.
  const options = { env: { HOME: stage.folder, TMPDIR: stage.folder }, timeout: RUN_LIMIT_MS };
  const runs: ToolRun[] = [];
  for (let turn = 0; turn <= stage.options.rounds * RUNS_PER_ROUND; turn += 1) {
    const run = { nodeMs: 0, versionMs: 0, nextMs: 0 };
    for (const [name, args] of turn % 2 === 0 ? commands : commands.toReversed()) {
      const startMs = performance.now();
      await promisify(execFile)(process.execPath, args, options);
      run[name] = performance.now() - startMs;
    }
    runs.push(run);
  }
  return runs.slice(1);
}
