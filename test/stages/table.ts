import { RELEASE } from './release-stages.ts';
import { SOAK } from './soak-stages.ts';
import { files, filterJobs, script, type Stage } from './stage.ts';

const SUITES_WITH_UNITS = ['clients', 'compat', 'conformance', 'linearizability', 'security', 'sim'];

/** These units read pages or source files as text, or take a CPU profile. */
const TEXT_UNITS = [
  files(
    'units that read pages and sources',
    ...['docs', 'docs-commands', 'version', 'layers', 'line-width', 'console/overview'].map((name) => `unit/${name}`),
    'harness/layers',
    'harness/interfaces/shape',
    'compat/unit/breaks',
    'compat/unit/formats',
    'mutants/unit/',
    'stages/',
  ),
  // Ending a CPU profile discards V8's precise coverage for the whole process, so these files run apart.
  files('units that take a CPU profile', 'unit/daemon/admin', 'unit/telemetry/debug-handler'),
];

const OTHER_UNITS = [
  files('unit/cli/'),
  files('live/short/'),
  files('unit/store/'),
  files('unit/ (the rest)', 'unit/'),
  ...['rpc', 'alloc', 'gateway', 'daemon', 'client', 'contract', 'raft'].map((name) => files(`unit/${name}/`)),
  files("the suites' own units", 'harness/', ...SUITES_WITH_UNITS.map((suite) => `${suite}/unit/`)),
];

const UNIT: Stage = { name: 'unit', parallel: [...OTHER_UNITS, ...TEXT_UNITS] };

const E2E: Stage = { name: 'e2e', serial: [files('live/e2e')] };

/** These tests run scripts and probes with time limits, which would expire at the low priority of a parallel job. */
const DEPLOYMENT_FILES = files(
  'deployment files',
  ...['chart', 'compose', 'hand-over', 'image', 'k8s', 'monitoring', 'systemd', 'text'].map((name) => `deploy/${name}`),
);

/** The linters use the CPU time that the serial jobs leave. */
const CHECK: Stage = {
  name: 'check',
  serial: [script('compat --short'), DEPLOYMENT_FILES],
  parallel: [files('clients/lint'), script('check'), files('machines/manual')],
};

/** Each guarantee is tested on real processes here, while the simulator and the model checker use the spare CPU. */
const GUARANTEES: Stage = {
  name: 'guarantees',
  serial: [
    files('live/allocation'),
    files('live/membership'),
    files('jepsen/sections'),
    files('live/moves'),
    files('live/keys'),
    files('readers/readers'),
    files('security/neighbours/'),
  ],
  parallel: [
    files('sim/sim'),
    files('sim/scenarios'),
    files('sim/outages'),
    files('sim/mistakes'),
    files('sim/old-data'),
    files('model-checker/'),
  ],
};

const GATE = [CHECK, UNIT, E2E, GUARANTEES];

/** Every job once. Each test file belongs to one of them. The release and the soak have stages of the same name. */
export const STAGES: readonly Stage[] = [...GATE, ...RELEASE, ...SOAK];

/** The stages of each command, in the order in which they run. */
export const PLANS = {
  test: [UNIT, E2E],
  gate: GATE,
  release: RELEASE,
  soak: SOAK,
  /** All `*.test.ts` files that `npm test` leaves out. */
  full: filterJobs(
    STAGES,
    (job, stage) => job.type === 'files' && job.only === undefined && stage !== UNIT && stage !== E2E,
  ),
} as const satisfies Record<string, readonly Stage[]>;
