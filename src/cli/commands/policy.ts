import type { Argv } from 'yargs';
import { formatDuration, parseDurationMs } from '../../base/duration.js';
import { optional, SeqError } from '../../base/errors.js';
import { parsePpm } from '../../config/fields.js';
import { EXIT } from '../../daemon/exit.js';
import { checkLeaseTerms, type LeaseTerms, waitMsOf } from '../../model/lease.js';
import { parsePolicy, type Policy } from '../../model/policy.js';
import { leaseTermsFromWire, policyFromWire } from '../../rpc/codec/model.js';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import type { LeaseTerms as WireLease } from '../../rpc/gen/seqsvr/v1/store.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, parseWhole, REASON, YES } from '../connection.js';
import { print } from '../output.js';
import { type CommittedLease, leaseText, policyText } from '../placement-rows.js';
import { askArbiter, reasonFor, setPolicy, withMembers } from '../session.js';
import { confirm, type Voices } from '../terminal.js';

/** What a command that changes a setting is told. */
interface ChangeArgs extends ConnectionArgs {
  /** Only show what it would be. */
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

/** As the command line has them; undefined: it stays. */
export interface PolicyFlags {
  readonly placement: string | undefined;
  readonly standby: string | undefined;
  readonly moves: string | undefined;
  readonly silentShare: string | undefined;
}

/** As the command line has them; undefined: it stays. */
export interface LeaseFlags {
  readonly lease: string | undefined;
  readonly drift: string | undefined;
  readonly margin: string | undefined;
}

/** `seqctl policy show`. */
export function policyShow(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => printPolicy(voices, args, policyFromWire((await askArbiter(finder)).policy)));
}

/** `seqctl policy set`: what is not named stays. */
export function policySet(args: ChangeArgs & PolicyFlags, voices: Voices): Promise<number> {
  requireSome(
    args,
    'policy set',
    ['--placement', '--standby', '--moves', '--silent-share'],
    [args.placement, args.standby, args.moves, args.silentShare],
  );
  return withMembers(args, voices, async ({ finder }) => {
    const before = policyFromWire((await askArbiter(finder)).policy);
    const wanted = changedPolicy(before, args);
    if (args.isDryRun) return printPolicy(voices, args, wanted);
    const consequence = `this changes where sections go, at once:\n  from  ${policyText(before)}\n  to    ${policyText(wanted)}`;
    await confirm({ consequence, word: 'policy', isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
    return printPolicy(voices, args, await setPolicy(finder, wanted, reasonFor(policyText(wanted), args.reason)));
  });
}

/** `seqctl lease show`. */
export function leaseShow(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => printLease(voices, args, committed((await askArbiter(finder)).lease)));
}

/** `seqctl lease set`: what is not named stays. */
export function leaseSet(args: ChangeArgs & LeaseFlags, voices: Voices): Promise<number> {
  requireSome(args, 'lease set', ['--lease', '--drift', '--margin'], [args.lease, args.drift, args.margin]);
  return withMembers(args, voices, async ({ finder }) => {
    const before = committed((await askArbiter(finder)).lease);
    const wanted = changedLease(before, args);
    const waitMs = Math.max(before.waitMs, waitMsOf(wanted));
    if (args.isDryRun) return printLease(voices, args, { ...wanted, waitMs });
    const consequence = `this changes how long every AllocSvr serves without a word from the leader, and so how long a dead one is waited for:
  from  ${leaseText(before)}
  to    ${leaseText({ ...wanted, waitMs: waitMsOf(wanted) })}`;
    await confirm({ consequence, word: 'lease', isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
    const request = { lease: { ...wanted, waitMs }, reason: reasonFor(leaseText({ ...wanted, waitMs }), args.reason) };
    const answer = await finder.callLeader((channel, options) => channel.call(Placement.setLease, request, options));
    return printLease(voices, args, committed(answer.lease));
  });
}

/** The policy with what the flags say. Throws INVALID_ARGUMENT with the value and the rule. Pure. */
export function changedPolicy(before: Policy, { placement = before.placement, standby, moves, silentShare }: PolicyFlags): Policy {
  // Standbys go with the placement that has them.
  const kept = placement === 'primary-standby' ? before.standbys : [];
  const standbys = standby === undefined ? kept : standby.split(',').map((name) => name.trim());
  const percent = silentShare?.replace(/%$/, '');
  return parsePolicy({
    ...before,
    placement,
    standbys,
    ...optional('movesInFlightMax', moves === undefined ? undefined : parseWhole('--moves', moves)),
    ...optional('silentShareMaxPercent', percent === undefined ? undefined : parseWhole('--silent-share', percent)),
  });
}

/** The lease with what the flags say. Throws INVALID_ARGUMENT with the value and the rule. Pure. */
export function changedLease(before: LeaseTerms, { lease, drift, margin }: LeaseFlags): LeaseTerms {
  const terms: LeaseTerms = {
    leaseMs: lease === undefined ? before.leaseMs : parseDurationMs(lease),
    driftPpm: drift === undefined ? before.driftPpm : parsePpm(drift),
    marginMs: margin === undefined ? before.marginMs : parseDurationMs(margin),
  };
  checkLeaseTerms(terms);
  return terms;
}

function requireSome(args: ChangeArgs, command: string, names: readonly string[], values: readonly (string | undefined)[]): void {
  if (values.some((value) => value !== undefined)) return;
  throw new SeqError('INVALID_ARGUMENT', `${command} needs one of ${names.join(', ')}${args.isDryRun ? ' to try' : ''}, got none`);
}

function printPolicy({ output }: Voices, args: ConnectionArgs, policy: Policy): number {
  print(output, args.output, { kind: 'Policy', body: { policy }, table: `${policyText(policy)}\n` });
  return EXIT.ok;
}

function printLease({ output }: Voices, args: ConnectionArgs, lease: CommittedLease): number {
  print(output, args.output, { kind: 'Lease', body: { lease }, table: `${leaseText(lease)}\n` });
  const laterMs = waitMsOf(lease);
  if (laterMs < lease.waitMs) {
    output.talk(
      `leases of the former length may be out still: one leader waits ${formatDuration(lease.waitMs)} once, and ${formatDuration(laterMs)} from then on`,
    );
  }
  return EXIT.ok;
}

function committed(lease: WireLease | undefined): CommittedLease {
  return { ...leaseTermsFromWire(lease), waitMs: lease?.waitMs ?? 0 };
}

/** `seqctl policy ...` */
export function addPolicy(program: Argv, voices: Voices, choose: Choose): void {
  program.command('policy', 'see and change by which rules sections are placed', (command) =>
    command
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('policy'))
      .command(
        'show',
        'the policy that counts',
        (leaf) => asLeaf(leaf).example('$0 policy show -o json', 'for a program'),
        (args) => choose(async () => policyShow(parseConnection(args), voices)),
      )
      .command(
        'set',
        'change it; what is not named stays',
        (leaf) =>
          asLeaf(leaf)
            .option('placement', { type: 'string', describe: 'balanced or primary-standby', requiresArg: true })
            .option('standby', {
              type: 'string',
              describe: 'AllocSvrs that idle until a primary is lost, with commas; what they have now goes with section rebalance',
              requiresArg: true,
            })
            .option('moves', {
              type: 'string',
              describe: 'sections on their way by planned moves at once; those of a planned stop come on top',
              requiresArg: true,
            })
            .option('silent-share', {
              type: 'string',
              describe: 'above this share of silent AllocSvrs, in percent, nothing is given away',
              requiresArg: true,
            })
            .options({ yes: YES, 'dry-run': DRY_RUN, reason: REASON })
            .example('$0 policy set --placement primary-standby --standby alloc-3', 'alloc-3 idles, and takes over all that a primary had')
            .example('$0 policy set --moves 64 --silent-share 30', 'slower, and more careful'),
        (args) =>
          choose(async () => {
            const flags = { placement: args.placement, standby: args.standby, moves: args.moves, silentShare: args['silent-share'] };
            return policySet({ ...parseConnection(args), ...flags, isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason }, voices);
          }),
      )
      .example('$0 policy show', 'in one line'),
  );
}

/** `seqctl lease ...` */
export function addLease(program: Argv, voices: Voices, choose: Choose): void {
  program.command('lease', 'see and change how long an AllocSvr may serve without a word from the leader', (command) =>
    command
      .options(CONNECTION_OPTIONS)
      .demandCommand(1, needOf('lease'))
      .command(
        'show',
        'the lease, and how long a silent AllocSvr is waited for',
        (leaf) => asLeaf(leaf).example('$0 lease show', 'the committed one; the files of the stores only found a cluster'),
        (args) => choose(async () => leaseShow(parseConnection(args), voices)),
      )
      .command(
        'set',
        'change it without a restart; what is not named stays',
        (leaf) =>
          asLeaf(leaf)
            .option('lease', { type: 'string', describe: 'such as 5s; it must outlast two election rounds', requiresArg: true })
            .option('drift', { type: 'string', describe: 'how far the rate of a clock may be off, such as 1%', requiresArg: true })
            .option('margin', { type: 'string', describe: 'added to the wait, such as 100ms', requiresArg: true })
            .options({ yes: YES, 'dry-run': DRY_RUN, reason: REASON })
            .example('$0 lease set --lease 5s', 'a longer one counts at once')
            .example('$0 lease set --lease 2s --dry-run', 'a shorter one shortens the wait one former wait later'),
        (args) =>
          choose(async () => {
            const flags = { lease: args.lease, drift: args.drift, margin: args.margin };
            return leaseSet({ ...parseConnection(args), ...flags, isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason }, voices);
          }),
      )
      .example('$0 lease show', 'in one line'),
  );
}
