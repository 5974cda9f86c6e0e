// A bundle's installer runs this with its restore-ID directory and the dataDir that it is about to replace. It can only
// refuse, because all stores must start from the same state.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { invalid } from '../base/errors.ts';
import { exitCodeOf, headline, RefusedError } from '../daemon/exit.ts';
import { inspectReplaced, readCopy } from './snapshot/replaced-data.ts';

try {
  const [restore = '', dataDir = ''] = process.argv.slice(2);
  const state = await readCopy(join(restore, 'data'));
  if (state === undefined) throw invalid(`${restore} must hold restored data`);
  const { cluster, leastBump = 0n, report } = (await inspectReplaced(dataDir, state)) ?? {};
  const { neededBump = leastBump, generation = 0 } = cluster ?? {};
  const bundleBump = BigInt(readFileSync(join(restore, 'bump'), 'utf8'));
  console.error(
    report === undefined
      ? `${dataDir} has no data to compare the jump with`
      : `after this bundle's jump of ${bundleBump}: ${report}`,
  );
  const bump = bundleBump + neededBump;
  const kept = `${dataDir} was kept, because it is ahead of this bundle: stop every machine, and restore again`;
  if (neededBump > 0n) throw new RefusedError(`${kept} with --bump ${bump} or more`);
  if (generation >= state.version.generation)
    throw new RefusedError(`${kept} with --bump ${bump}, under a clock that is past the Unix time ${generation}`);
} catch (error) {
  console.error(headline(error));
  process.exitCode = exitCodeOf(error);
}
