import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { until } from '../harness/until.ts';
import { recordRest } from './rest.ts';
import { startCluster } from './servers/seqsvr.ts';
import type { Stage } from './stage.ts';

const START_LIMIT_MS = 60_000;

/** Measures `serve` beside `dev`, and three combined processes beside six separate ones. */
export async function measureLayouts(stage: Stage): Promise<void> {
  for (let round = 0; round < stage.options.rounds; round += 1) {
    for (const command of ['serve', 'dev']) {
      const { startMs } = await startEmpty(stage, command);
      stage.record(['start', command], { startMs });
      await stage.clear();
    }
  }
  const pidsOf = async (combined: boolean) => [...(await startCluster(stage, { allocs: 3, combined })).pids.keys()];
  await recordRest(stage, {
    separate: await pidsOf(false),
    combined: await pidsOf(true),
    dev: [(await startEmpty(stage, 'dev')).pid],
    serve: [(await startEmpty(stage, 'serve')).pid],
  });
}

/** Runs a command on a new directory, and resolves with its first number. */
async function startEmpty(stage: Stage, command: string): Promise<{ readonly pid: number; readonly startMs: number }> {
  const port = await freeServePort();
  const data = mkdtempSync(join(stage.folder, `${command}-`));
  const beganMs = performance.now();
  const { pid } = await stage.keep(new ServedNode([command, '--data', data, '--port', String(port)]));
  await until(`${command} hands out a number`, START_LIMIT_MS, async () => {
    const response = await fetch(`http://127.0.0.1:${port + SERVE_OFFSETS.http}/v1/uids/42:next`, { method: 'POST' });
    await response.text();
    return response.ok || undefined;
  });
  return { pid, startMs: performance.now() - beganMs };
}
