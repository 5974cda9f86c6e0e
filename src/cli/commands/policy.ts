import { formatDuration, parseDurationMs } from '../../base/duration.js';
import { optional, SeqError } from '../../base/errors.js';
import { parsePpm } from '../../config/fields.js';
import { EXIT } from '../../daemon/exit.js';
import { KEYS_LEVEL } from '../../model/cluster-level.js';
import { checkLeaseTerms, type LeaseTerms, waitMsOf } from '../../model/lease.js';
import { parsePolicy, type Policy } from '../../model/policy.js';
import { checkWriteTimeout, stableAfterMsOf, writeTimeoutMsOf } from '../../model/stable.js';
import { leaseTermsFromWire, policyFromWire } from '../../rpc/codec/model.js';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import type { LeaseTerms as WireLease } from '../../rpc/gen/seqsvr/v1/store.js';
import { asLeaf, type Choose, type Command, defineCommand } from '../command.js';
import { CONNECTION_OPTIONS, type ConnectionArgs, DRY_RUN, parseConnection, parseInteger, REASON, YES } from '../connection.js';
import { print } from '../output.js';
import { type CommittedLease, leaseText, policyText } from '../placement-rows.js';
import { fetchArbiter, reasonFor, requireStoresKnow, setPolicy, withSession } from '../session.js';
import type { StoreFinder } from '../store-finder.js';
import { confirm, type Streams } from '../terminal.js';

/** `seqctl policy ...` */
export function policyCommand(streams: Streams, choose: Choose): Command {
  return defineCommand((command) =>
    command
      .options(CONNECTION_OPTIONS)
      .command(
        'show',
        'Show the current placement policy',
        (leaf) => asLeaf(leaf).example('$0 policy show -o json', 'Print the policy as JSON'),
        (args) => choose(async () => policyShow(parseConnection(args), streams)),
      )
      .command(
        'set',
        'Change the placement policy; omitted settings are kept',
        (leaf) =>
          asLeaf(leaf)
            .option('placement', { type: 'string', describe: 'Placement mode: balanced or primary-standby', requiresArg: true })
            .option('standby', {
              type: 'string',
              describe: "Comma-separated AllocSvrs that stay idle until a primary fails; 'section rebalance' moves their current sections",
              requiresArg: true,
            })
            .option('moves', {
              type: 'string',
              describe: 'Maximum number of sections moving at once, not counting graceful shutdowns',
              requiresArg: true,
            })
            .option('silent-share', {
              type: 'string',
              describe: 'Stop reassigning sections if more than this percentage of AllocSvrs is unresponsive',
              requiresArg: true,
            })
            .options({ yes: YES, 'dry-run': DRY_RUN, reason: REASON })
            .example('$0 policy set --placement primary-standby --standby alloc-3', 'Keep alloc-3 idle until it takes over from a failed primary')
            .example('$0 policy set --moves 64 --silent-share 30', 'Move sections more slowly and cautiously'),
        (args) =>
          choose(async () => {
            const flags = { placement: args.placement, standby: args.standby, moves: args.moves, silentShare: args['silent-share'] };
            return policySet({ ...parseConnection(args), ...flags, isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason }, streams);
          }),
      )
      .example('$0 policy show', 'Show the current policy'),
  );
}

/** `seqctl lease ...` */
export function leaseCommand(streams: Streams, choose: Choose): Command {
  return defineCommand((command) =>
    command
      .options(CONNECTION_OPTIONS)
      .command(
        'show',
        'Show the lease settings and the wait before a failover',
        (leaf) => asLeaf(leaf).example('$0 lease show', 'Show the committed settings; config files only apply at bootstrap'),
        (args) => choose(async () => leaseShow(parseConnection(args), streams)),
      )
      .command(
        'set',
        'Change the lease settings without a restart; omitted settings are kept',
        (leaf) =>
          asLeaf(leaf)
            .option('lease', { type: 'string', describe: 'Lease duration, such as 5s; must be longer than two election rounds', requiresArg: true })
            .option('drift', { type: 'string', describe: 'Maximum clock rate error, such as 1%', requiresArg: true })
            .option('margin', { type: 'string', describe: 'Extra wait before a failover, such as 100ms', requiresArg: true })
            .option('write-timeout', {
              type: 'string',
              describe: 'Time that a writer has to store its record, such as 30s; can only be raised',
              requiresArg: true,
            })
            .options({ yes: YES, 'dry-run': DRY_RUN, reason: REASON })
            .example('$0 lease set --lease 5s', 'Lengthen the lease, effective immediately')
            .example('$0 lease set --write-timeout 30s', 'Allow slower writers; readers wait longer for one that died')
            .example('$0 lease set --lease 2s --dry-run', 'Preview a shorter lease; failover gets faster once the old wait has elapsed'),
        (args) =>
          choose(async () => {
            const flags = { lease: args.lease, drift: args.drift, margin: args.margin, writeTimeout: args['write-timeout'] };
            return leaseSet({ ...parseConnection(args), ...flags, isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason }, streams);
          }),
      )
      .example('$0 lease show', 'Show the current lease settings'),
  );
}

/** The arguments shared by `policy set` and `lease set`. */
interface ChangeArgs extends ConnectionArgs {
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

/** Unparsed flag values. `undefined` keeps the current setting. */
export interface PolicyFlags {
  readonly placement: string | undefined;
  readonly standby: string | undefined;
  readonly moves: string | undefined;
  readonly silentShare: string | undefined;
}

/** Unparsed flag values. `undefined` keeps the current setting. */
export interface LeaseFlags {
  readonly lease: string | undefined;
  readonly drift: string | undefined;
  readonly margin: string | undefined;
}

/** `seqctl policy show`. */
function policyShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, streams, async ({ finder }) => printPolicy(streams, args, policyFromWire((await fetchArbiter(finder)).policy)));
}

/** `seqctl policy set` changes only the given settings. */
function policySet(args: ChangeArgs & PolicyFlags, streams: Streams): Promise<number> {
  requireSome(
    args,
    'policy set',
    ['--placement', '--standby', '--moves', '--silent-share'],
    [args.placement, args.standby, args.moves, args.silentShare],
  );
  return withSession(args, streams, async ({ finder }) => {
    const before = policyFromWire((await fetchArbiter(finder)).policy);
    const wanted = changedPolicy(before, args);
    if (args.isDryRun) return printPolicy(streams, args, wanted);
    const consequence = `this changes where sections go, at once:\n  from  ${policyText(before)}\n  to    ${policyText(wanted)}`;
    await confirm({ consequence, word: 'policy', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    return printPolicy(streams, args, await setPolicy(finder, wanted, reasonFor(policyText(wanted), args.reason)));
  });
}

/** `seqctl lease show`. */
function leaseShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, streams, async ({ finder }) => printLease(streams, args, await fetchTiming(finder)));
}

/** `seqctl lease set` changes only the given settings. */
function leaseSet(args: ChangeArgs & LeaseFlags & { readonly writeTimeout: string | undefined }, streams: Streams): Promise<number> {
  const leaseFlags = [args.lease, args.drift, args.margin];
  requireSome(args, 'lease set', ['--lease', '--drift', '--margin', '--write-timeout'], [...leaseFlags, args.writeTimeout]);
  const changesLease = leaseFlags.some((flag) => flag !== undefined);
  return withSession(args, streams, async ({ finder }) => {
    const before = await fetchTiming(finder);
    const terms = changedLease(before.lease, args);
    let lease = { ...terms, waitMs: Math.max(before.lease.waitMs, waitMsOf(terms)) };
    const writeTimeoutMs = raisedWriteTimeout(before.writeTimeoutMs, args.writeTimeout);
    const raisesTimeout = writeTimeoutMs > before.writeTimeoutMs;
    if (raisesTimeout) await requireStoresKnow(finder, KEYS_LEVEL, 'changing the write timeout');
    if (args.isDryRun || (!changesLease && !raisesTimeout)) return printLease(streams, args, { lease, writeTimeoutMs });
    const leaseChange = `this changes how long every AllocSvr serves without renewing its lease, and so how long a failover takes:
  from  ${leaseText(before.lease)}
  to    ${leaseText({ ...terms, waitMs: waitMsOf(terms) })}`;
    const timeoutChange = `this raises the write timeout, which can never be lowered again:
  from  ${writeTimeoutText(before)}
  to    ${writeTimeoutText({ lease, writeTimeoutMs })}`;
    const consequence = [...(changesLease ? [leaseChange] : []), ...(raisesTimeout ? [timeoutChange] : [])].join('\n');
    await confirm({ consequence, word: 'lease', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    if (changesLease) {
      const request = { lease, reason: reasonFor(leaseText(lease), args.reason) };
      lease = committed((await finder.callLeader((channel, options) => channel.call(Placement.setLease, request, options))).lease);
      if (raisesTimeout) streams.output.talk('the lease settings are changed; raising the write timeout');
    }
    // This change comes last, because it cannot be undone.
    if (raisesTimeout) {
      const request = { writeTimeoutMs, reason: reasonFor(`write timeout ${formatDuration(writeTimeoutMs)}`, args.reason) };
      await finder.callLeader((channel, options) => channel.call(Placement.raiseWriteTimeout, request, options));
    }
    return printLease(streams, args, { lease, writeTimeoutMs });
  });
}

/** The settings that `seqctl lease` shows and changes. */
interface Timing {
  readonly lease: CommittedLease;
  readonly writeTimeoutMs: number;
}

async function fetchTiming(finder: StoreFinder): Promise<Timing> {
  const arbiter = await fetchArbiter(finder);
  return { lease: committed(arbiter.lease), writeTimeoutMs: writeTimeoutMsOf(arbiter) };
}

/** Applies the flag to the write timeout. Throws INVALID_ARGUMENT if it is out of range or lower. */
export function raisedWriteTimeout(beforeMs: number, flag: string | undefined): number {
  const wantedMs = flag === undefined ? beforeMs : parseDurationMs(flag);
  checkWriteTimeout(wantedMs);
  if (wantedMs < beforeMs)
    throw new SeqError('INVALID_ARGUMENT', `the write timeout can only be raised: it is ${formatDuration(beforeMs)}, got ${flag}`);
  return wantedMs;
}

function writeTimeoutText({ lease, writeTimeoutMs }: Timing): string {
  return `write timeout ${formatDuration(writeTimeoutMs)}: readers wait up to ${formatDuration(stableAfterMsOf({ ...lease, writeTimeoutMs }))} for a silent writer`;
}

/** Applies the flags to a policy. Throws INVALID_ARGUMENT. */
export function changedPolicy(before: Policy, { placement = before.placement, standby, moves, silentShare }: PolicyFlags): Policy {
  // Only primary-standby placement has standbys.
  const kept = placement === 'primary-standby' ? before.standbys : [];
  const standbys = standby === undefined ? kept : standby.split(',').map((name) => name.trim());
  const percent = silentShare?.replace(/%$/, '');
  return parsePolicy({
    ...before,
    placement,
    standbys,
    ...optional('movesInFlightMax', moves === undefined ? undefined : parseInteger('--moves', moves)),
    ...optional('silentShareMaxPercent', percent === undefined ? undefined : parseInteger('--silent-share', percent)),
  });
}

/** Applies the flags to the lease terms. Throws INVALID_ARGUMENT. */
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

function printPolicy({ output }: Streams, args: ConnectionArgs, policy: Policy): number {
  print(output, args.output, { kind: 'Policy', body: { policy }, table: `${policyText(policy)}\n` });
  return EXIT.ok;
}

function printLease({ output }: Streams, args: ConnectionArgs, timing: Timing): number {
  const { lease } = timing;
  print(output, args.output, { kind: 'Lease', body: timing, table: `${leaseText(lease)}\n${writeTimeoutText(timing)}\n` });
  const laterMs = waitMsOf(lease);
  if (laterMs < lease.waitMs) {
    output.talk(
      `leases of the old length may still be active: the failover wait stays ${formatDuration(lease.waitMs)} until they expire, and then becomes ${formatDuration(laterMs)}`,
    );
  }
  return EXIT.ok;
}

function committed(lease: WireLease | undefined): CommittedLease {
  return { ...leaseTermsFromWire(lease), waitMs: lease?.waitMs ?? 0 };
}
