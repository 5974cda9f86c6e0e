import { expect } from 'chai';
import { checksumOf } from '../../src/client/feed/position.ts';

/** The comparisons with the previous release that report their differences to expectOnlyIntended(). */
export const CHECKS = [
  'types',
  'packageTypes',
  'commands',
  'json',
  'transcript',
  'metrics',
  'events',
  'pages',
  'protocol',
  'libraries',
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

const NODE_FEED_PROGRAMS = ['user-program-feeds', 'user-program-sharing', 'user-program-many'];
/** Matches a call of sync or follow up to its cursor, in any language, if that is a variable or a number above 0. */
const CURSOR_ARGUMENT = new RegExp(
  String.raw`(\.(?:sync|syncAsync|follow)\((?:background, )?[\w'=]+, (?:cursor=)?)` +
    String.raw`(cursor(?=[,)])|["']?[1-9]\d*["']?)`,
  'gi',
);
const NODE_RESUMES = 'Array.from(cursors, ([id, cursor]) => [id, resumeAt(cursor)] as const)';
const PYTHON_RESUMES = '{id: seqsvr.resume_at(cursor) for id, cursor in cursors.items()}';
const PYTHON_BYTES_OF_ID = 'id if isinstance(id, bytes) else str(id).encode()';
const GO_SYNC_MANY = `feed.SyncMany(background, func(yield func(string, string) bool) {
  for id, cursor := range cursors { if !yield(id, must(seqsvr.ResumeAt(cursor))) { return } }
})`;
const GO_CHECKSUM = 'func checksumOf(id string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(id))) }';
const JAVA_SYNC_MANY = `var resumes = new HashMap<>(cursors);
  resumes.replaceAll((id, cursor) -> Feed.resumeAt(cursor));
  var result = feed.syncMany(resumes);`;
const JAVA_FIRST_PAGE = `var checksum = new java.util.zip.CRC32();
  checksum.update(inbox.getBytes());
  equal($1, new Feed.Page<>(List.of(), "0", "r0~%08x".formatted(checksum.getValue()), false));`;

/** Every intended break since the previous release. Empty this list when a release is added to RELEASES. */
export const BREAKS: readonly Break[] = [
  {
    step: 'Upgrade all nodes before the libraries',
    findings: { libraries: ['the current library refuses the released server'] },
  },
  { step: 'the event `grpcServedPlainly` is gone', findings: { events: ['process.grpcServedPlainly is gone'] } },
  {
    step: 'stop setting `shares_members`, `accepts_leaving` and `lists_keys`',
    findings: {
      protocol: [
        'Previously present field "3" with name "lists_keys" on message "RebalanceRequest" was deleted.',
        'Previously present field "13" with name "shares_members" on message "Hello" was deleted.',
        'Previously present field "4" with name "accepts_leaving" on message "WindowQuery" was deleted.',
      ],
    },
  },
  {
    step: 'If your scripts run `seqctl cluster jump`',
    findings: {
      commands: ['cluster jump is gone'],
      json: ['ClusterJump is gone'],
      transcript: [
        "seqctl cluster jump --yes exits with 0 and prints ClusterJump: error: unknown command 'jump'; " +
          "there are create, status, can-stop, info, version, level\nsee 'seqctl cluster --help'\n: " +
          'expected [ +0 ] to include 2',
      ],
      events: ['store.jumpWaiting is gone'],
      protocol: [
        'Previously present message "AgreeToJumpRequest" was deleted from file.',
        'Previously present message "AgreeToJumpResponse" was deleted from file.',
        'Previously present message "WaitingJump" was deleted from file.',
        'Previously present RPC "AgreeToJump" on service "AdminService" was deleted.',
        'Previously present field "40" with name "waiting_jump" on message "StoreStatus" was deleted.',
      ],
    },
  },
  {
    step: 'let your server pass that number through `resumeAt`',
    findings: {},
    edits: [
      { programs: NODE_FEED_PROGRAMS, from: /^import \{ SeqClient as SameClient/m, to: '$&, resumeAt' },
      { programs: ['user-program-feeds', 'user-program-sharing'], from: CURSOR_ARGUMENT, to: '$1resumeAt($2)' },
      { programs: ['user-program-many'], from: "idle: '1'", to: "idle: resumeAt('1')" },
      { programs: ['user-program-many'], from: 'syncMany(cursors);', to: `syncMany(${NODE_RESUMES});` },
      {
        programs: ['go/feeds/main.go', 'go/sharing/main.go'],
        from: CURSOR_ARGUMENT,
        to: '$1must(seqsvr.ResumeAt($2))',
      },
      { programs: ['go/many/main.go'], from: '"idle": "1"', to: '"idle": must(seqsvr.ResumeAt("1"))' },
      { programs: ['go/many/main.go'], from: 'feed.SyncMany(background, maps.All(cursors))', to: GO_SYNC_MANY },
      { programs: ['python/feeds.py', 'python/sharing.py'], from: CURSOR_ARGUMENT, to: '$1seqsvr.resume_at($2)' },
      { programs: ['python/many.py'], from: 'IDLE: "1"', to: 'IDLE: seqsvr.resume_at("1")' },
      { programs: ['python/many.py'], from: 'sync_many(cursors)', to: `sync_many(${PYTHON_RESUMES})` },
      { programs: ['java/Feeds.java', 'java/Sharing.java'], from: CURSOR_ARGUMENT, to: '$1Feed.resumeAt($2)' },
      { programs: ['java/Many.java'], from: '"idle", "1"', to: '"idle", Feed.resumeAt("1")' },
      { programs: ['java/Many.java'], from: 'var result = feed.syncMany(cursors);', to: JAVA_SYNC_MANY },
    ],
  },
  {
    step: 'If a test compares a whole page, expect a suffix in its `resume`',
    findings: {},
    edits: [
      { programs: NODE_FEED_PROGRAMS, from: 'JSON.stringify(value)', to: "$&.replaceAll(/~[\\w-]+/g, '')" },
      { programs: ['go/feeds/main.go'], from: /"resume":"r(\d)"/g, to: '"resume":"r$1~`+checksumOf(inbox)+`"' },
      { programs: ['go/feeds/main.go'], from: /"os"([^]*)/, to: `"hash/crc32"\n"os"$1${GO_CHECKSUM}` },
      { programs: ['go/many/main.go'], from: /"r1"/g, to: `"r1~${checksumOf('news')}"` },
      { programs: ['python/feeds.py', 'python/many.py'], from: 'import sys\n', to: '$&from zlib import crc32\n' },
      { programs: ['python/feeds.py'], from: '"r0"', to: 'f"r0~{crc32(inbox.encode()):08x}"' },
      { programs: ['python/feeds.py'], from: '"r1"', to: `f"r1~{crc32(${PYTHON_BYTES_OF_ID}):08x}"` },
      { programs: ['python/many.py'], from: '"r1"', to: 'f"r1~{crc32(str(NEWS).encode()):08x}"' },
      { programs: ['java/Feeds.java'], from: /equal\((feed.sync\(inbox, null\)), new .*\);/, to: JAVA_FIRST_PAGE },
      { programs: ['java/Many.java'], from: 'List.of(1L), "1",', to: `$& "r1~${checksumOf('news')}",` },
    ],
  },
  {
    step: 'If a test has its own `raiseMarks`, return one number for each entry of the batch',
    findings: {},
    edits: [
      {
        programs: ['user-program-feeds'],
        from: 'steps.add(batch)',
        to: `steps.add(batch.replace(/,\\[[^[]*"0"]/, ''))`,
      },
      {
        programs: ['user-program-feeds'],
        from: "() => Promise.resolve('1')",
        to: `(batch) => Promise.resolve(batch.endsWith('"0"]]') ? '1,0' : '1')`,
      },
      { programs: ['go/feeds/main.go'], from: /return "1", nil/g, to: 'return "1,0", nil' },
      { programs: ['go/feeds/main.go'], from: /`\[\[(.*),"1"\]\]`/g, to: '`[[$1,"1"],[$1,"0"]]`' },
      { programs: ['python/feeds.py'], from: 'lambda _: "1"', to: 'lambda _: "1,0"' },
      { programs: ['python/feeds.py'], from: '[encoded, "1"]', to: '$&, [encoded, "0"]' },
      { programs: ['java/Feeds.java'], from: 'return "1";', to: 'return "1,0";' },
      { programs: ['java/Feeds.java'], from: String.raw`\"1\"]]"`, to: String.raw`\"1\"],[" + encoded + ",\"0\"]]"` },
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
