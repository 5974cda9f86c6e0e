import { hasKeys, isAtLeast, isNewestOfLevel, type Release, RELEASES } from '../harness/releases/released.js';
import { files, type Job, jobsOf, script, type ScriptJob, type Stage } from './stage.js';

const JEPSEN_FILES = ['test/jepsen/', 'examples/chat/', 'examples/fence/', 'examples/inbox-sync/', 'clients/go/'];
const SUITES_WITH_UNITS = ['compat', 'conformance', 'linearizability', 'security', 'sim'];

/** These units read pages or source files as text, so any edit can affect them. */
const TEXT_UNITS = [
  files(
    'units that read pages and sources',
    ...['docs', 'docs-commands', 'version', 'layers', 'line-width', 'console/overview', 'raft/tla-trace'].map(
      (name) => `unit/${name}`,
    ),
    'harness/layers',
    'harness/interfaces/shape',
    'compat/unit/formats',
    'mutants/unit/',
    'stages/',
  ),
  // Ending a CPU profile discards V8's precise coverage for the whole process, so these files run apart.
  files('units that take a CPU profile', 'unit/daemon/admin', 'unit/telemetry/debug-handler'),
];

const OTHER_UNITS = [
  files('unit/cli/'),
  files('unit/store/'),
  files('unit/ (the rest)', 'unit/'),
  ...['rpc', 'alloc', 'gateway', 'daemon', 'client', 'contract', 'raft'].map((name) => files(`unit/${name}/`)),
  files("the suites' own units", 'harness/', ...SUITES_WITH_UNITS.map((suite) => `${suite}/unit/`)),
];

const UNIT: Stage = { name: 'unit', readsSource: true, parallel: [...OTHER_UNITS, ...TEXT_UNITS] };

const E2E: Stage = { name: 'e2e', serial: [files('jepsen/e2e')] };

const LONG_UNITS = [
  files('unit/store/storage/corruption-sweep'),
  files('unit/store/storage/crash-sweep'),
  files('unit/cli/dev/dev'),
  files('unit/daemon/heap'),
];
const RUNNER_TEST: Job = { ...files('stages/main'), readsSource: true };
const SLOW_UNITS: Stage = {
  name: 'slow-units',
  reads: ['test/unit/', 'test/stages/'],
  parallel: [RUNNER_TEST, ...LONG_UNITS],
};

const CHECK: Stage = {
  name: 'check',
  readsSource: true,
  parallel: [
    files('clients/lint'),
    script('check'),
    files('machines/manual'),
    files(
      'deployment files',
      ...['chart', 'compose', 'hand-over', 'image', 'k8s', 'monitoring', 'systemd', 'text'].map(
        (name) => `deploy/${name}`,
      ),
    ),
  ],
};

/** Each guarantee is tested on real processes here, while the simulator and the model checker use the spare CPU. */
const GUARANTEES: Stage = {
  name: 'guarantees',
  serial: [
    files('jepsen/allocation'),
    files('jepsen/membership'),
    files('jepsen/moves'),
    files('jepsen/keys'),
    files('jepsen/readers'),
    files('security/neighbours/'),
    script('compat --short', { readsSource: true }),
  ],
  parallel: [
    files('sim/sim'),
    files('sim/scenarios'),
    files('sim/outages'),
    files('sim/mistakes'),
    files('model-checker/'),
  ],
};

const LIVE: Stage = {
  name: 'live',
  reads: [...JEPSEN_FILES, 'deploy/docker/'],
  serial: [
    // These check limits on latency or CPU time.
    'slow-disks',
    'outages',
    'dead-set',
    'workers',
    'planned-stop',
    'forgotten-connections',
    'mark-delays',
    // These keep most of two cores busy.
    'primary',
    'gateway-restart',
    'import',
    'live',
    'backup',
    'combined',
    'operators',
    'set-life-cycle',
    'crowd',
    'full-port',
    'mark-mistakes-postgresql',
    'mark-mistakes-mysql',
    'mark-mistakes-mariadb',
  ].map(liveJob),
  waiting: Object.entries({
    'empty-disk': 0.9,
    restore: 1.2,
    surroundings: 1.2,
    histories: 1.2,
    'inbox-sync': 1.3,
    sets: 1.2,
    'key-slots': 1.3,
    serve: 1.1,
    'inbox-browser': 0.9,
    health: 1.1,
    'replaced-stores': 0.9,
    identity: 0.9,
    'local-subscribers': 1.1,
    'name-servers': 0.7,
    'reader-recipes': 1.1,
    'faulty-disk': 1,
    fence: 0.9,
    adoption: 1.2,
    'mark-bulk': 1.2,
    'mark-rules': 1,
    'mark-versions': 1,
    'mark-primaries': 1,
    'old-disks': 1,
    'returning-machines': 0.8,
    firewalls: 0.8,
    certificates: 0.8,
  }).map(([name, cores]) => ({ ...liveJob(name), cores })),
};

/** What users install, type and open. */
const USAGE: Stage = {
  name: 'usage',
  serial: [
    { ...files('cli/'), reads: ['test/cli/', 'deploy/'] },
    { ...files('package/'), readsSource: true },
    // One test limits the size of the page's files.
    { ...files('console/'), reads: ['test/console/', 'docs/runbooks.md'], readsSource: true },
    { ...files('plain-grpc/'), reads: ['test/plain-grpc/', 'test/unit/'], readsSource: true },
    { ...files('bench/'), reads: ['test/bench/'] },
  ],
};

const DEPLOY: Stage = {
  name: 'deploy',
  reads: ['test/deploy/', 'deploy/'],
  serial: [
    files('deploy/backup'),
    files('deploy/procedures'),
    // It follows the links of the runbooks to other pages.
    { ...files('deploy/runbooks-live'), reads: ['test/deploy/', 'deploy/', 'docs/'], readsSource: true },
  ],
};

/** The manual's commands on machines with real systemd, and the real image. No container engine runs. */
const MACHINES: Stage = {
  name: 'machines',
  reads: ['test/machines/', 'deploy/', 'docs/operations/', 'docs/runbooks.md'],
  serial: [
    ...['one-node', 'three-machines', 'fleet', 'crash'].map((name) => files(`machines/${name}`)),
    files('machines/image (no container engine)', 'machines/image'),
  ],
};

/** Where developers first try the product: Docker in an emulated machine, Wine, and an imitation of macOS. */
const PLATFORMS: Stage = {
  name: 'platforms',
  serial: [
    script('test:docker --fgrep (long) --invert', {
      paths: ['machines/docker'],
      reads: ['test/machines/', 'deploy/', 'docs/operations/one-node.md'],
    }),
    // It times a takeover.
    { ...files('platforms/macos'), reads: ['test/platforms/', 'test/unit/', 'test/jepsen/'], readsSource: true },
  ],
  // The emulator uses one core, and its clock does not run while it waits for that core.
  parallel: [{ ...files('platforms/windows'), reads: ['test/platforms/', 'deploy/'] }],
};

const COMPAT: Stage = {
  name: 'compat',
  program: 'test/compat/main.ts',
  reads: ['test/compat/', 'deploy/', 'examples/fence/', 'tools/'],
  serial: RELEASES.toReversed().flatMap((release) => [
    { ...compatJob(release, 'surface-client,surface-nodes'), readsSource: true },
    compatJob(release, 'data,dev,keys'),
    ...(isNewestOfLevel(release) ? [compatJob(release, 'mixed,upgrade')] : []),
    // Three JVMs start at once. Beside other jobs, their first calls time out, and the programs expect no retry.
    ...(isAtLeast(release, '0.4.0')
      ? [{ ...compatJob(release, 'libraries'), reads: ['test/compat/', 'clients/'] }]
      : []),
  ]),
  waiting: RELEASES.toReversed().flatMap((release) => [
    { ...compatJob(release, 'surface-chart,surface-commands,surface-config'), cores: 1 },
    { ...compatJob(release, 'across,backup,hosts,mark'), cores: 1.1 },
  ]),
};

const CLIENTS: Stage = {
  name: 'clients',
  program: 'test/clients/main.ts',
  reads: ['test/clients/', 'clients/', 'examples/'],
  serial: [
    // It builds with Maven.
    clientsJob('clients'),
    // These compile recipes against the client's typings.
    ...['services', 'applications', 'stacks'].map((name) => ({ ...clientsJob(name), readsSource: true })),
    // These measure time.
    ...['several-nodes', 'burst', 'feed-cost'].map((name) => clientsJob(name)),
    ...['Python', 'Node', 'Java', 'Go'].map((name) => clientsJob('connections', '--only', name)),
  ],
  waiting: [
    ...['Python', 'Node', 'Java', 'Go'].map((name) => ({ ...clientsJob('identity', '--only', name), cores: 1 })),
    ...['Python', 'Node', 'Java', 'Go'].map((name) => ({ ...clientsJob('feed', '--only', name), cores: 0.7 })),
    ...Object.entries({
      python: 0.5,
      java: 0.5,
      go: 1,
      transactions: 0.5,
      libraries: 0.7,
      primary: 0.8,
      patterns: 0.8,
      node: 0.8,
      'java-recipes': 1.1,
      migrations: 1,
      differences: 0.8,
    }).map(([name, cores]) => ({ ...clientsJob(name), cores })),
  ],
};

const MATRIX: Stage = {
  name: 'matrix',
  serial: [20, 22, 24, 26].flatMap((major) => [
    script(`test:matrix ${major} --text`, { readsSource: true }),
    script(`test:matrix ${major} --no-text`, {
      paths: [...OTHER_UNITS, ...LONG_UNITS].flatMap(({ paths }) => paths),
      reads: [...['unit', ...SUITES_WITH_UNITS].map((suite) => `test/${suite}/`), 'deploy/', 'examples/'],
    }),
  ]),
};

const GATE = [CHECK, UNIT, E2E, GUARANTEES];

/** The tests that are too slow for the gate. Each job should take about five minutes at most. */
const RELEASE: readonly Stage[] = [
  SLOW_UNITS,
  { name: 'fuzz', reads: ['test/fuzz/', 'deploy/config/'], parallel: [files('fuzz/')] },
  LIVE,
  USAGE,
  DEPLOY,
  MACHINES,
  PLATFORMS,
  COMPAT,
  CLIENTS,
  {
    name: 'stores',
    program: 'test/clients/main.ts',
    reads: ['test/clients/', 'clients/'],
    // They compile recipes against the client's typings.
    serial: ['stores', 'store-sends'].map((name) => ({ ...clientsJob(name), readsSource: true })),
  },
  {
    name: 'procedures',
    reads: ['test/deploy/', 'deploy/'],
    serial: [
      String.raw`--grep ^\d+\.\d+\.\d+: --invert`,
      ...RELEASES.filter(hasKeys).map(({ version }) => `--fgrep ${version}:`),
    ].map((flags) => script(`test:procedures ${flags}`, { paths: ['deploy/procedures.long.ts'] })),
  },
  {
    name: 'kubernetes',
    program: 'test/kubernetes/main.ts',
    reads: ['test/kubernetes/', 'deploy/'],
    waiting: shards('test:kubernetes', 14).map((job) => ({
      ...job,
      paths: ['kubernetes/chart.kube.ts', 'kubernetes/kustomize.kube.ts'],
      isResumable: true,
      // The average is 0.7, but a rollout needs more, and starved pods fail calls.
      cores: 1,
    })),
  },
  {
    name: 'security',
    program: 'test/security/main.ts',
    reads: ['test/security/'],
    serial: shards('test:security', 4).map((job) => ({ ...job, isResumable: true })),
  },
  MATRIX,
  {
    name: 'mutants',
    program: 'test/mutants/main.ts',
    reads: ['test/', 'deploy/', 'examples/', 'docs/runbooks.md', 'docs/openapi.json'],
    readsSource: true,
    serial: shards('mutants', 4),
  },
  {
    name: 'jepsen',
    program: 'test/jepsen/main.ts',
    reads: JEPSEN_FILES,
    serial: [...shards('jepsen --campaign 23', 4), ...shards('jepsen --campaign 23 --combined --seconds 10', 2)],
  },
  {
    name: 'readers',
    program: 'test/jepsen/readers/main.ts',
    reads: JEPSEN_FILES,
    serial: ['table --load light', 'table --load full', 'load,control', 'trail,cost', 'sends --seconds 3', 'chat'].map(
      (parts) => script(`readers --only ${parts}`),
    ),
  },
  {
    name: 'scale',
    reads: ['test/scale/', 'deploy/systemd/'],
    serial: [
      script('scale', { program: 'test/scale/main.ts' }),
      script('scale:sets', { program: 'test/scale/two-sets.ts' }),
    ],
  },
  {
    name: 'guards',
    program: 'test/bench/main.ts',
    reads: ['test/bench/', 'clients/go/'],
    serial: ['rest,connections,memory', '1x1,50x1,1x256,write', 'redis,http', 'growth', 'chores', 'online-turns'].map(
      (parts) => script(`bench --guards --only ${parts}`, { needs: 'wrk' }),
    ),
  },
  {
    name: 'model',
    program: 'test/model-checker/main.ts',
    reads: [],
    isOneProcess: true,
    parallel: [
      ...['takeovers', 'moves', 'leases', 'handoffs', 'returns', 'raises', 'runs', 'stops', 'settings'].map((scope) =>
        script(`model --scope ${scope}`),
      ),
      script('model --ceilings'),
      script('model --mutants'),
    ],
  },
  simulation('mistakes', { command: 'sim --mistakes', seedCount: 500, seedsPerJob: 125 }),
  simulation('slow-seeds', { command: 'sim --slow', seedCount: 300, seedsPerJob: 300 }),
  simulation('seeds', { command: 'sim', seedCount: 2_000, seedsPerJob: 200 }),
];

/** Every stage once. Each test file belongs to one of their jobs. */
export const STAGES: readonly Stage[] = [...GATE, ...RELEASE];

/** The stages of each command, in the order in which they run. */
export const PLANS = {
  test: [UNIT, E2E],
  gate: GATE,
  release: RELEASE,
  /** All `*.test.ts` files that `npm test` leaves out. */
  full: STAGES.filter((stage) => stage !== UNIT && stage !== E2E).flatMap(withFilesOnly),
  /** What `test:matrix` runs on each version of Node. */
  units: [UNIT, SLOW_UNITS],
  textUnits: [{ name: 'unit', parallel: [RUNNER_TEST, ...TEXT_UNITS] }],
  otherUnits: [{ name: 'unit', parallel: [...LONG_UNITS, ...OTHER_UNITS] }],
} as const satisfies Record<string, readonly Stage[]>;

/** The recipes for readers are compiled against the client's typings. */
function liveJob(name: string): Job {
  return { ...files(`jepsen/${name}`), readsSource: name === 'reader-recipes' };
}

function compatJob({ version }: Release, names: string): Job {
  const paths = names.split(',').map((name) => `compat/${name}.compat.ts`);
  return script(`compat --release ${version} --files ${names}`, { paths });
}

function clientsJob(name: string, ...flags: string[]): Job {
  return script(['test:clients --suite', name, ...flags].join(' '), { paths: [`clients/${name}.suite.ts`] });
}

function shards(command: string, count: number): ScriptJob[] {
  return Array.from({ length: count }, (_, at) => script(`${command} --shard ${at + 1}/${count}`));
}

/** Each job uses all cores. The stage fails if a situation arose in none of them. */
function simulation(
  name: string,
  { command, seedCount, seedsPerJob }: { command: string; seedCount: number; seedsPerJob: number },
): Stage {
  const serial = Array.from({ length: Math.ceil(seedCount / seedsPerJob) }, (_, at) =>
    script(`${command} --first ${1 + at * seedsPerJob} --seeds ${seedsPerJob} --part`, { isResumable: true }),
  );
  return { name, program: 'test/sim/main.ts', reads: [], isOneProcess: true, serial };
}

/** Returns the stage without its scripts, or nothing if it has only scripts. */
function withFilesOnly({ name, serial = [], parallel = [], waiting = [] }: Stage): Stage[] {
  const isFiles = ({ type }: Job): boolean => type === 'files';
  const stage = {
    name,
    serial: serial.filter(isFiles),
    parallel: parallel.filter(isFiles),
    waiting: waiting.filter(isFiles),
  };
  return jobsOf(stage).length === 0 ? [] : [stage];
}
