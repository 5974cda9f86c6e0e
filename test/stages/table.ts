import { RELEASES } from '../harness/releases/released.js';
import { files, script, type Stage } from './stage.js';

/** The harness takes HAProxy's config and the steps of a rolling restart from these pages. */
const CLUSTER_PAGES = [
  'docs/gateway.md',
  'docs/redis.md',
  'docs/operations/changes.md',
  'docs/operations/scaling.md',
  'docs/operations/upgrade.md',
];
const JEPSEN_FILES = ['test/jepsen/', 'examples/', 'clients/go/', 'docs/migration.md', ...CLUSTER_PAGES];

const UNIT: Stage = {
  name: 'unit',
  parallel: [
    files('unit/cli/'),
    files('unit/store/'),
    files('unit/ (the rest)', 'unit/'),
    ...['rpc', 'alloc', 'gateway', 'daemon', 'client', 'contract', 'raft'].map((name) => files(`unit/${name}/`)),
    files(
      "the suites' own units",
      'harness/',
      'stages/',
      ...['compat', 'conformance', 'linearizability', 'mutants', 'security', 'sim'].map((suite) => `${suite}/unit/`),
    ),
    // Ending a CPU profile discards V8's precise coverage for the whole process, so these files run apart.
    files('units that take a CPU profile', 'unit/daemon/admin', 'unit/telemetry/debug-handler'),
  ],
};

const E2E: Stage = { name: 'e2e', serial: [files('jepsen/e2e')] };

const SLOW_UNITS: Stage = {
  name: 'slow-units',
  reads: ['test/unit/', 'test/stages/'],
  parallel: [
    files('unit/store/storage/corruption-sweep'),
    files('unit/store/storage/crash-sweep'),
    files('unit/cli/dev/dev'),
    files('unit/daemon/heap'),
    files('stages/main'),
  ],
};

const CHECK: Stage = {
  name: 'check',
  parallel: [
    files('clients/lint'),
    script('check'),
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
    script('compat --short', { suffix: '.compat.ts' }),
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
  reads: [...JEPSEN_FILES, 'deploy/docker/', 'docs/readers.md', 'docs/operations/one-node.md'],
  serial: [
    'backup',
    'combined',
    'crowd',
    'dead-set',
    'empty-disk',
    'faulty-disk',
    'fence',
    'forgotten-connections',
    'gateway-restart',
    'health',
    'histories',
    'identity',
    'import',
    'inbox-browser',
    'inbox-sync',
    'key-slots',
    'live',
    'local-subscribers',
    'name-servers',
    'operators',
    'outages',
    'primary',
    'planned-stop',
    'reader-recipes',
    'replaced-stores',
    'restore',
    'serve',
    'set-life-cycle',
    'sets',
    'slow-disks',
    'surroundings',
    'workers',
  ].map((name) => files(`jepsen/${name}`)),
};

/** What users install, type and open. */
const USAGE: Stage = {
  name: 'usage',
  serial: ['cli/', 'package/', 'console/', 'plain-grpc/', 'bench/'].map((folder) => files(folder)),
};

const DEPLOY: Stage = {
  name: 'deploy',
  serial: ['backup', 'procedures', 'runbooks-live'].map((name) => files(`deploy/${name}`)),
};

/** The manual's commands on machines with real systemd, and the real image. No container engine runs. */
const MACHINES: Stage = {
  name: 'machines',
  reads: ['test/machines/', 'deploy/', 'docs/operations/', 'docs/runbooks.md', 'SECURITY.md'],
  serial: [
    ...['one-node', 'three-machines', 'fleet', 'crash'].map((name) => files(`machines/${name}`)),
    files('machines/image (no container engine)', 'machines/image'),
  ],
};

const GATE = [CHECK, UNIT, E2E, GUARANTEES];

/** The tests that are too slow for the gate. */
const RELEASE: readonly Stage[] = [
  SLOW_UNITS,
  { name: 'fuzz', reads: ['test/fuzz/', 'deploy/config/'], parallel: [files('fuzz/')] },
  LIVE,
  USAGE,
  DEPLOY,
  MACHINES,
  {
    name: 'compat',
    reads: [
      'test/compat/',
      'clients/',
      'deploy/',
      'tools/',
      'docs/runbooks.md',
      'docs/openapi.json',
      'docs/reference/',
      ...CLUSTER_PAGES,
    ],
    serial: RELEASES.map(({ version }) => script(`compat --release ${version}`)),
  },
  {
    name: 'clients',
    reads: [
      'test/clients/',
      'clients/',
      'examples/',
      'clients/go/README.md',
      'clients/java/README.md',
      'clients/python/README.md',
      'docs/grpc.md',
      'docs/transactions.md',
      ...CLUSTER_PAGES,
    ],
    serial: [script('test:clients', { suffix: '.suite.ts', limitMinutes: 90 })],
  },
  {
    name: 'procedures',
    reads: ['test/deploy/', 'deploy/', 'docs/'],
    serial: [script('test:procedures', { suffix: '.long.ts', limitMinutes: 60 })],
  },
  {
    name: 'kubernetes',
    reads: ['test/kubernetes/', 'deploy/', 'docs/operations/kubernetes.md', ...CLUSTER_PAGES],
    serial: [script('test:kubernetes', { suffix: '.kube.ts', isResumable: true, limitMinutes: 90 })],
  },
  {
    name: 'security',
    reads: ['test/security/', ...CLUSTER_PAGES],
    serial: ['alloc', 'gateway'].map((role) => script(`test:security --node ${role}`, { isResumable: true })),
  },
  { name: 'matrix', serial: [20, 22, 24, 26].map((major) => script(`test:matrix ${major}`)) },
  {
    name: 'mutants',
    reads: ['test/', 'deploy/', 'examples/', 'docs/runbooks.md', 'docs/openapi.json'],
    serial: [script('mutants', { limitMinutes: 120 })],
  },
  {
    name: 'jepsen',
    reads: JEPSEN_FILES,
    serial: ['', ' --combined --seconds 10'].map((flags) =>
      script(`jepsen --campaign 23${flags}`, { limitMinutes: 60 }),
    ),
  },
  {
    name: 'readers',
    reads: JEPSEN_FILES,
    serial: ['table --load light', 'table --load full', 'load,control', 'trail,sends,chat,cost'].map((parts) =>
      script(`readers --only ${parts}`),
    ),
  },
  {
    name: 'scale',
    reads: ['test/scale/', 'deploy/systemd/', ...CLUSTER_PAGES],
    serial: [script('scale'), script('scale:sets', { limitMinutes: 60 })],
  },
  { name: 'guards', reads: ['test/bench/', ...CLUSTER_PAGES], serial: [script('bench --guards', { needs: 'wrk' })] },
  { name: 'model', reads: ['test/model-checker/'], serial: [script('model', { limitMinutes: 180 })] },
  {
    name: 'mistakes',
    reads: ['test/sim/'],
    serial: [script('sim --mistakes --seeds 500 --nightly', { isResumable: true, limitMinutes: 120 })],
  },
  {
    name: 'slow-seeds',
    reads: ['test/sim/'],
    serial: [script('sim --slow --seeds 300 --nightly', { isResumable: true, limitMinutes: 60 })],
  },
  {
    name: 'seeds',
    reads: ['test/sim/'],
    serial: [script('sim --seeds 2000 --nightly', { isResumable: true, limitMinutes: 360 })],
  },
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
} as const satisfies Record<string, readonly Stage[]>;

/** Returns the stage without its scripts, or nothing if it has only scripts. */
function withFilesOnly({ name, serial = [], parallel = [] }: Stage): Stage[] {
  const stage = {
    name,
    serial: serial.filter(({ type }) => type === 'files'),
    parallel: parallel.filter(({ type }) => type === 'files'),
  };
  return stage.serial.length + stage.parallel.length === 0 ? [] : [stage];
}
