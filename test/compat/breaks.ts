import { expect } from 'chai';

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

/** Every intended break since the previous release. Empty this list when a release is added to RELEASES. */
export const BREAKS: readonly Break[] = [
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
