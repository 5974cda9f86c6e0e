import { parseShard } from '../harness/shard.ts';
import { SHARD_VARIABLE } from './settings.ts';

/** Removes the cases of other shards before the first one runs. Mocha loads this file with `--require`. */
export const mochaHooks = {
  beforeAll(this: Mocha.Context): void {
    const isInShard = parseShard(process.env[SHARD_VARIABLE]);
    const tests: Mocha.Test[] = [];
    this.runnable().parent!.eachTest((test) => void tests.push(test));
    for (const [index, test] of tests.entries())
      if (!isInShard(index)) test.parent!.tests = test.parent!.tests.filter((other) => other !== test);
  },
};
