import { renameSync, writeFileSync } from 'node:fs';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { pause } from '../until.ts';

/** An object with a finalizer is freed only after several garbage collections. */
const COLLECTIONS = 5;
const COLLECT_EVERY_MS = 200;

/**
 * Tests preload this module with --import. On each SIGUSR2, it collects garbage and then writes the process's memory
 * usage to this file.
 */
const file = process.env['SEQSVR_BENCH_MEMORY'];
if (file !== undefined) {
  setFlagsFromString('--expose-gc');
  process.on('SIGUSR2', () => void tell(file));
}

async function tell(path: string): Promise<void> {
  for (let times = 0; times < COLLECTIONS; times += 1) {
    runInNewContext('gc()');
    await pause(COLLECT_EVERY_MS);
  }
  writeFileSync(`${path}.new`, JSON.stringify(process.memoryUsage()));
  renameSync(`${path}.new`, path);
}
