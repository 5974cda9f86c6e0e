import { RELEASES } from '../harness/releases/released.ts';
import { clientsJob, compatJobs, guardsJob, JEPSEN_SEED, shards, simulation, timed, waiting } from './jobs.ts';
import { RELEASE } from './release-stages.ts';
import { files, filterJobs, jobsOf, script, type Stage } from './stage.ts';

const DOCKER_FILES = [
  '.dockerignore',
  'deploy/docker',
  'deploy/compose',
  ...['docker.test.ts', 'engine.ts', 'make-engine.sh'].map((name) => `test/machines/${name}`),
];
const MARK_FILES = [
  ...['mysql', 'postgresql'].flatMap((name) => ['sql', 'json'].map((type) => `mark/mark-${name}.${type}`)),
  'test/mark/versions.test.ts',
];
const OLDER_RELEASES = RELEASES.slice(0, -1).toReversed();
const OLDER_COMPAT = OLDER_RELEASES.map(compatJobs);

const STAGES: readonly Stage[] = [
  {
    name: 'live',
    serial: timed(files, {
      'live/slow-disks': 3,
      'mark/delays': 3,
      'mark/mistakes-postgresql': 1.5,
      'mark/mistakes-mysql': 2.5,
      'mark/mistakes-mariadb': 2,
      'readers/sql-designs': 0.3,
    }),
    waiting: [
      { ...files('mark/versions'), minutes: 20, cores: 0.9, watches: MARK_FILES },
      ...waiting(files, { 'live/firewalls': [3.5, 0.8], 'live/returning-machines': [3, 0.9], 'mark/bulk': [2, 1.2] }),
    ],
  },
  {
    name: 'machines',
    serial: timed(files, { 'machines/one-node': 6.5, 'machines/fleet': 1.6, 'machines/crash': 1.2 }),
  },
  {
    name: 'platforms',
    serial: [
      script('docker --fgrep (long) --invert', { paths: ['machines/docker'], minutes: 35, watches: DOCKER_FILES }),
    ],
    waiting: waiting(files, { 'platforms/windows': [12, 1] }),
  },
  {
    name: 'compat',
    serial: OLDER_COMPAT.flatMap((jobs) => jobs.serial),
    waiting: OLDER_COMPAT.flatMap((jobs) => jobs.waiting),
  },
  {
    name: 'clients',
    serial: timed(clientsJob, {
      applications: 13,
      'several-nodes': 3,
      batches: 3,
      burst: 5,
      'feed-cost': 9,
      'feed-clusters': 4,
      'feed-traffic': 8,
      'forgotten-transactions': 3,
      'connections --only Python': 7,
      'connections --only Node': 0.8,
      'connections --only Java': 2.5,
      'connections --only Go': 2.7,
    }),
    waiting: waiting(clientsJob, {
      'services --only vanishes': [14, 0.4],
      'identity --only Python': [6, 1],
      'identity --only Node': [4, 1],
      'identity --only Java': [4, 1],
    }),
  },
  { name: 'databases', serial: timed(clientsJob, { 'database-sends': 4 }) },
  {
    name: 'kubernetes',
    waiting: shards('kubernetes', 12, {
      paths: ['kubernetes/chart.kube.ts', 'kubernetes/kustomize.kube.ts'],
      isResumable: true,
      minutes: 5,
      // The average is 0.7, but a rollout needs more, and starved pods fail calls.
    }).map((job) => ({ ...job, cores: 1 })),
  },
  { name: 'mutants', serial: shards('mutants', 4, { minutes: 5 }) },
  {
    name: 'jepsen',
    serial: [
      ...shards('jepsen --campaign 24', 4, { seed: JEPSEN_SEED, minutes: 4.5 }),
      ...shards('jepsen --campaign 24 --combined --seconds 10', 2, { seed: JEPSEN_SEED, minutes: 5 }),
      ...shards('jepsen --campaign 20 --allocs 0', 4, { seed: JEPSEN_SEED, minutes: 4 }),
    ],
  },
  {
    name: 'readers',
    serial: timed((parts) => script(`readers --only ${parts}`), {
      'table --load light': 2,
      'table --load full': 2.2,
      'trail,cost': 0.7,
      'sends --seconds 3': 11,
      chat: 10,
    }),
  },
  { name: 'scale', serial: timed(script, { scale: 0.2, 'two-sets': 10 }) },
  {
    name: 'guards',
    serial: timed(guardsJob, {
      rest: 2,
      '1x1,50x1,1x256,write': 5,
      'redis,http': 4,
      'go,asyncio,pipelines --rounds 7 --seconds 1': 5,
      growth: 5.5,
      'online,online-redis': 9,
      'online-turns': 17,
    }),
  },
  {
    name: 'model',
    parallel: timed((flags) => script(`model ${flags}`), {
      '--scope leases': 4,
      '--scope moves': 4,
      '--scope handoffs': 3.5,
      '--scope returns': 3,
      '--ceilings': 2.5,
      '--scope settings': 2.5,
      '--scope takeovers': 2,
      '--scope stops': 1,
      '--scope raises': 1,
      '--scope runs': 0.5,
      '--mutants': 0.3,
    }),
  },
  // Each of these stages fails if a situation arose in none of its jobs.
  { name: 'mistakes', serial: simulation('sim --mistakes', { jobCount: 4, seedCount: 125, minutes: 2 }) },
  { name: 'slow-seeds', serial: simulation('sim --slow', { jobCount: 1, seedCount: 300, minutes: 1.5 }) },
  { name: 'seeds', serial: simulation('sim', { jobCount: 10, seedCount: 200, minutes: 4 }) },
];

const IN_RELEASE = new Set(RELEASE.flatMap(jobsOf).map(({ name }) => name));

/** All jobs that neither the gate nor every release runs. */
export const SOAK: readonly Stage[] = filterJobs(STAGES, ({ name }) => !IN_RELEASE.has(name));
