import { NEWEST_RELEASE, type Release, RELEASES } from '../harness/releases/released.ts';
import {
  clientsJob,
  compatJobs,
  DATA_FILES,
  guardsJob,
  JEPSEN_SEED,
  proceduresJob,
  shards,
  timed,
  waiting,
} from './jobs.ts';
import { files, type Job, script, type Stage } from './stage.ts';

/** Each of these releases was the first to write some version of a format. */
const FORMAT_RELEASES = ['0.1.0', '0.2.0', '0.3.0'];
const KUBERNETES_CASES = ['installs a healthy', 'restores a scheduled', `upgrades from ${NEWEST_RELEASE}`];

const RUNNER_TEST: Job = { ...files('stages/main'), minutes: 0.5 };
const LONG_UNITS = timed(files, {
  'unit/store/storage/corruption-sweep': 1.5,
  'unit/store/storage/crash-sweep': 1.5,
  'live/dev': 1,
  'unit/daemon/heap': 1,
});
const SLOW_UNITS: Stage = {
  name: 'slow-units',
  parallel: [script('all-seeds', { minutes: 5 }), RUNNER_TEST, ...LONG_UNITS],
};

const LIVE: Stage = {
  name: 'live',
  serial: timed(files, {
    // These check limits on latency or CPU time.
    'live/outages': 1.8,
    'live/planned-stop': 0.5,
    'live/workers': 0.9,
    // These keep most of two cores busy.
    'live/primary': 1.6,
    'live/gateway-restart': 1.6,
    'live/import': 1,
    'jepsen/counters': 1.1,
    'live/backup': 0.8,
    'live/combined': 0.8,
    'live/operators': 0.7,
    'live/set-life-cycle': 0.5,
    'live/cancelled-calls': 0.8,
    'live/crowd': 0.2,
    'live/forwarded-order': 0.5,
    'live/full-port': 0.3,
  }),
  waiting: waiting(files, {
    'mark/rules': [12, 0.8],
    'mark/schema': [2.5, 1.5],
    'live/empty-disk': [4, 0.8],
    'live/creation': [1.5, 0.8],
    'live/restore': [3, 1],
    'live/certificates': [2, 0.7],
    'live/reused-addresses': [1.5, 1],
    'live/old-disks': [1.5, 1],
    'live/status-causes': [1, 1],
    'live/late-messages': [4, 0.7],
    'live/dead-set': [1.4, 0.6],
    'live/serve': [1.3, 1],
    'live/surroundings': [1, 1],
    'recipes/inbox-browser': [1.2, 0.9],
    'live/check-guarantees': [0.7, 1],
    'live/health': [0.7, 1],
    'live/replaced-stores': [0.7, 0.8],
    'live/tls-node': [0.5, 0.5],
    'live/histories': [0.5, 1],
    'recipes/inbox-sync': [0.6, 1.2],
    'live/identity': [0.5, 0.9],
    'live/local-subscribers': [0.5, 1],
    'live/name-servers': [0.5, 0.7],
    'live/adoption': [0.5, 1.1],
    'recipes/reader-recipes': [1.5, 0.4],
    'recipes/device': [0.7, 1],
    'recipes/whole-sync': [0.3, 1],
    'recipes/messenger': [0.8, 0.6],
    'recipes/chat-badges': [1, 0.7],
    'live/sets': [0.3, 1.1],
    'live/key-slots': [0.2, 1.1],
    'mark/primaries': [0.2, 1],
    'live/forgotten-connections': [0.2, 0.6],
    'live/unknown-grpc': [0.2, 1],
    'live/faulty-disk': [0.1, 1],
  }),
};

const SERVICES = 'services --except vanishes --except 2,000';

const CLIENTS: Stage = {
  name: 'clients',
  // The first builds with Maven. Beside other jobs, 2,000 streams exceed the timeouts of their services' pools.
  serial: timed(clientsJob, { clients: 3.3, 'services --only 2,000': 9 }),
  waiting: waiting(clientsJob, {
    [`${SERVICES} --only Spring`]: [13, 0.5],
    [`${SERVICES} --only Flask`]: [11, 0.4],
    [`${SERVICES} --only Django`]: [7, 0.4],
    [`${SERVICES} --only FastAPI`]: [7, 0.4],
    [`${SERVICES} --except Spring --except Flask --except Django --except FastAPI`]: [14, 0.3],
    'feed --only Python': [25, 0.3],
    'feed --only Java': [25, 0.3],
    'feed --only Go': [13, 0.3],
    'feed --only Node': [13, 0.2],
    python: [7, 0.5],
    java: [5, 0.5],
    go: [5, 1],
    'identity --only Go': [3, 0.7],
    stacks: [2.8, 0.7],
    'sync-clients': [3, 0.4],
    transactions: [2.5, 0.4],
    libraries: [2.3, 0.7],
    migrations: [1, 1],
    'migration-tools': [2, 1],
    primary: [0.6, 1],
    patterns: [0.4, 1],
    'java-recipes': [0.4, 1],
    node: [0.3, 1],
    differences: [0.1, 0.8],
  }),
};

const NEWEST_COMPAT = compatJobs(RELEASES.at(-1)!);

/** What runs before every release, besides the gate. `--list` prints its estimated time. */
export const RELEASE: readonly Stage[] = [
  SLOW_UNITS,
  { name: 'fuzz', parallel: timed(files, { 'fuzz/': 0.5 }) },
  {
    name: 'simulator',
    serial: [script('sim --seeds 300', { seed: { flag: '--first', offset: 0 }, isResumable: true, minutes: 6 })],
  },
  { name: 'security', serial: shards('security', 4, { isResumable: true, minutes: 5 }) },
  {
    name: 'guards',
    serial: timed(guardsJob, {
      'previous --rounds 9 --seconds 1': 8,
      'forwarded --seconds 0.5': 7,
      'connections,memory': 1,
    }),
    waiting: waiting(guardsJob, { chores: [4, 0.4] }),
  },
  { name: 'jepsen', serial: [script('jepsen --campaign 6', { seed: JEPSEN_SEED, minutes: 4.5 })] },
  { name: 'readers', serial: timed(script, { 'readers --only load,control': 2.5 }) },
  {
    name: 'machines',
    serial: timed(files, { 'machines/three-machines': 6.5, 'machines/second-year': 6, 'machines/image': 1.8 }),
  },
  {
    name: 'platforms',
    serial: timed(files, { 'platforms/macos': 0.8 }),
    waiting: [
      {
        ...files('platforms/windows: the quick start', 'platforms/windows'),
        only: 'quick start',
        minutes: 5,
        cores: 1,
      },
    ],
  },
  {
    name: 'usage',
    serial: timed(files, { 'package/': 7, 'console/': 0.8, 'bench/': 0.1 }),
    waiting: waiting(files, { 'cli/': [2.8, 1] }),
  },
  { name: 'site', serial: timed(files, { 'site/': 4 }) },
  {
    name: 'deploy',
    serial: timed(files, { 'deploy/backup': 0.1, 'deploy/procedures': 0.2, 'deploy/runbooks-live': 0.8 }),
  },
  {
    name: 'procedures',
    serial: timed(proceduresJob, {
      [String.raw`--grep ^\d+\.\d+\.\d+: --invert`]: 1.8,
      [`--fgrep ${NEWEST_RELEASE}:`]: 1.3,
    }),
  },
  {
    name: 'compat',
    serial: [
      ...NEWEST_COMPAT.serial,
      ...RELEASES.filter(({ version }) => FORMAT_RELEASES.includes(version)).flatMap(dataJobOf),
    ],
    waiting: NEWEST_COMPAT.waiting,
  },
  LIVE,
  CLIENTS,
  { name: 'databases', serial: timed(clientsJob, { databases: 3.3 }) },
  {
    name: 'kubernetes',
    waiting: [
      {
        ...script('kubernetes', { name: 'kubernetes: install, restore and upgrade', isResumable: true }),
        args: ['kubernetes', ...KUBERNETES_CASES.flatMap((text) => ['--only', text])],
        minutes: 7,
        cores: 1,
      },
    ],
  },
];

function dataJobOf(release: Release): Job[] {
  return compatJobs(release).serial.filter(({ name }) => name.endsWith(DATA_FILES));
}
