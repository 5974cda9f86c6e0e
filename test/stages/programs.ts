/** Mocha, with the reporter whose last line gives a stage its counts. */
export const MOCHA = ['node_modules/mocha/bin/mocha.js', '--reporter', './test/harness/reporter.ts', '--fail-zero'];

/** These files run only some of their seeds in the gate; see seedCountOf(). */
export const SEEDED_FILES = [
  'sim/mistakes',
  'sim/sim',
  'unit/alloc/readers/stability',
  'unit/client/feed/feed',
  'unit/raft/random',
].map((name) => `test/${name}.test.ts`);

/** The arguments of `node` that start each program that a job can name. */
export const PROGRAMS: Readonly<Record<string, readonly string[]>> = {
  'all-seeds': [...MOCHA, '--require', './test/stages/all-seeds.ts', ...SEEDED_FILES],
  bench: ['test/bench/main.ts'],
  check: ['scripts/tool.ts', 'check'],
  clients: ['test/clients/main.ts'],
  compat: ['test/compat/main.ts'],
  docker: [...MOCHA, 'test/machines/docker.test.ts'],
  jepsen: ['test/jepsen/main.ts'],
  kubernetes: ['test/kubernetes/main.ts'],
  model: ['--max-old-space-size=8192', 'test/model-checker/main.ts'],
  mutants: ['test/mutants/main.ts'],
  procedures: [...MOCHA, 'test/deploy/procedures.long.ts'],
  readers: ['test/readers/main.ts'],
  scale: ['test/scale/main.ts'],
  security: ['test/security/main.ts'],
  sim: ['test/sim/main.ts'],
  'two-sets': ['test/scale/two-sets.ts'],
};
