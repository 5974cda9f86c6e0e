import { expect } from 'chai';

/** The comparisons with the previous release that report their differences to expectOnlyIntended(). */
export const CHECKS = [
  'types',
  'packageTypes',
  'commands',
  'json',
  'start',
  'transcript',
  'metrics',
  'events',
  'pages',
  'protocol',
] as const;
export type Check = (typeof CHECKS)[number];

/** A change that breaks some program written for the previous release, on purpose. */
export interface Break {
  /** Words from its entry under "Upgrade steps" in the newest section of CHANGELOG.md. */
  readonly step: string;
  /** The differences that it causes, exactly as each check reports them. */
  readonly findings: Readonly<Partial<Record<Check, readonly string[]>>>;
  /** The step, as it is done in frozen programs. Each must then print what it printed with the previous release. */
  readonly edits?: readonly ProgramEdit[];
}

interface ProgramEdit {
  /** Names of files in `surface` without their extension, or paths of files below `programs`. */
  readonly programs: readonly string[];
  readonly from: string | RegExp;
  readonly to: string;
  /** The step gives up what this code did, so it is removed for the previous release too. */
  readonly isRemoval?: boolean;
}

const PRINTS_JSON = `expected '{\\n  "apiVersion": "seqsvr/v1",\\n  "k…' to equal ''`;
const FEED_TYPES = ['ClosableFeed is gone', 'SyncManyFeed is gone'];

/** Every intended break since the previous release. Empty this list when a release is added to RELEASES. */
export const BREAKS: readonly Break[] = [
  {
    step: 'replace the types `ClosableFeed` and `SyncManyFeed`',
    findings: { types: FEED_TYPES, packageTypes: FEED_TYPES },
  },
  {
    step: 'replace `seqsvr_alloc_advances_total`',
    findings: { metrics: ['an AllocSvr: counter seqsvr_alloc_advances_total'] },
  },
  {
    step: 'add `--combined`',
    findings: { events: ['process.combinedImplied is gone', 'process.configIgnored is gone'] },
  },
  {
    step: 'give applications `SEQSVR_URL`',
    findings: { events: ['process.portFromVariable is gone', 'process.portVariableDoubted is gone'] },
  },
  {
    step: 'expect a gap after a stop of over two minutes',
    findings: {
      commands: [`serve: --jump-rate is no longer 'default: "10"'`],
      events: ['countersJumped', 'dataAgeDoubted', 'jumpRateExceeded', 'timeNotSaved'].map(
        (event) => `process.${event} is gone`,
      ),
    },
  },
  {
    step: 'the event `nodeJsVulnerable` is gone',
    findings: { events: ['process.nodeJsVulnerable is gone'] },
  },
  {
    step: 'run `seqctl cluster create`',
    findings: { start: ['serve logs noCluster'], events: ['process.clusterCreated is gone'] },
  },
  {
    step: 'The alarm `FOUNDER` is gone',
    findings: {
      metrics: ['the stores', 'an AllocSvr', 'a gateway'].map(
        (role) => `${role}: gauge seqsvr_alarm_active{kind="FOUNDER"}`,
      ),
      pages: ['the stores: /debug/status.foundingFile was of type string, and is undefined'],
      protocol: [
        'Previously present field "12" with name "founder_alarm" on message "GetStatusResponse" was deleted.',
        'Previously present field "13" with name "founding_file" on message "GetStatusResponse" was deleted.',
      ],
    },
  },
  {
    step: 'check the exit code instead of an empty stdout',
    findings: {
      transcript: [
        'member add store-4 127.0.0.1:1 --timeout 2s',
        'host add 127.0.0.1:9 --timeout 2s',
        'set add west --seeds 127.0.0.1:1',
        'leader show',
      ].map((line) => `seqctl ${line} exits with 3 and prints no result: ${PRINTS_JSON}`),
    },
  },
  {
    step: 'replace the field `counter` with `uid` or `keySlot`',
    findings: { events: ['alloc.largeAdvance.counter is gone'] },
  },
  {
    step: 'run their callback once',
    findings: {},
    edits: [
      {
        programs: ['user-program-batches'],
        from: 'server.skipWriteTimeout();\n  }',
        to: '$&, { repeatable: true }',
      },
      { programs: ['go/main.go'], from: 'writeLate(client sequences)', to: 'writeLate(client *seqsvr.Client)' },
      { programs: ['go/main.go'], from: 'Write(ctx, uid(6)', to: 'WriteRepeatable(ctx, uid(6)' },
      { programs: ['python/program.py'], from: 'write(UID + 6, store', to: '$&, repeatable=True' },
      { programs: ['java/Program.java'], from: 'write(uid(6)', to: 'repeatable().$&' },
    ],
  },
  {
    step: "return nothing from a write's callback",
    findings: {},
    edits: [
      { programs: ['user-program-callbacks'], from: 'return result;', to: 'void result;' },
      { programs: ['python/callbacks.py'], from: 'return results.pop()', to: 'results.pop()' },
    ],
  },
  {
    step: 'set `trustSettles`',
    findings: {},
    edits: [
      { programs: ['user-program-feeds', 'user-program-sharing'], from: /\.feed\(\{/g, to: '$& trustSettles: true,' },
      { programs: ['go/feeds/main.go'], from: 'Concurrency: 4', to: '$&, TrustSettles: true' },
      { programs: ['python/feeds.py'], from: 'concurrency=4', to: '$&, trust_settles=True' },
      { programs: ['java/Feeds.java'], from: '.concurrency(4)', to: '$&.trustSettles(true)' },
      { programs: ['go/sharing/main.go'], from: 'after, 1)\n\t}', to: '$&, TrustSettles: true' },
      { programs: ['python/sharing.py'], from: 'read(id, after, 1)', to: '$&, trust_settles=True' },
      { programs: ['java/Sharing.java'], from: 'read(id, after, 1))', to: '$&.trustSettles(true)' },
    ],
  },
  {
    step: 'A row above its counter fails the read',
    findings: {},
    edits: [{ programs: ['user-program-feeds'], from: /^await readFixedRows.*$/m, to: '', isRemoval: true }],
  },
  {
    step: 'Fix a `read` that ignores `after`, also in test doubles',
    findings: {},
    edits: [
      { programs: ['go/feeds/main.go', 'java/Feeds.java'], from: /^\s+readFixedRows\(.*$/m, to: '' },
      { programs: ['python/feeds.py'], from: /^ +read_fixed_rows\(.*$/m, to: '' },
      { programs: ['python/feeds.py'], from: /^ +assert .*feed\(read_fixed\).*$/m, to: '' },
    ],
  },
  {
    step: 'Pages gain `resume`',
    findings: {},
    edits: [
      {
        programs: ['go/feeds/main.go', 'go/many/main.go', 'python/feeds.py', 'python/many.py'],
        from: /"cursor": ?"(\d)",/g,
        to: '$&"resume":"r$1",',
      },
      { programs: ['go/many/main.go'], from: 'Cursor: "1"', to: '$&, Resume: "r1"' },
    ],
  },
  {
    step: 'remove `context` from a `shared` feed',
    findings: {},
    edits: [
      { programs: ['java/Sharing.java'], from: '.shared(true).context(Sharing::withCaller)', to: '.shared(true)' },
    ],
  },
];

/** Returns the source of a frozen program after the upgrade steps. Fails if a step no longer finds its place. */
export function withUpgradeSteps(program: string, source: string, { isUpgraded }: { isUpgraded: boolean }): string {
  let edited = source;
  for (const { programs, from, to, isRemoval = false } of BREAKS.flatMap(({ edits = [] }) => edits)) {
    if (!programs.includes(program) || !(isUpgraded || isRemoval)) continue;
    expect(edited.replace(from, to), `${program} has ${String(from)}`).not.to.equal(edited);
    edited = edited.replace(from, to);
  }
  return edited;
}

/** Returns the names of all frozen programs that an upgrade step changes. */
export function editedPrograms(): string[] {
  return [...new Set(BREAKS.flatMap(({ edits = [] }) => edits).flatMap(({ programs }) => programs))];
}

/** Fails if a check has found a difference that no break lists, or has not found one that is listed. */
export function expectOnlyIntended(check: Check, found: readonly string[], breaks = BREAKS): void {
  const intended = breaks.flatMap(({ findings }) => findings[check] ?? []);
  const unintended = found.filter((finding) => !intended.includes(finding));
  const stale = intended.filter((finding) => !found.includes(finding));
  const advice = `restore the behaviour, or correct the findings of '${check}' in test/compat/breaks.ts`;
  expect({ unintended, stale }, advice).to.deep.equal({ unintended: [], stale: [] });
}
