import { sleep, systemClock } from '../../base/clock.ts';
import { formatAge, formatDuration, parseDurationMs } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { parsePpm } from '../../config/fields.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { checkLeaseTerms, type LeaseTerms, waitMsOf } from '../../model/lease.ts';
import { checkWriteTimeout, stableAfterMsOf, writeTimeoutMsOf } from '../../model/stable.ts';
import { leaseTermsFromWire } from '../../rpc/codec/model.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import type { LeaseTerms as WireLease } from '../../rpc/gen/seqsvr/v1/store.ts';
import type { Inspection } from '../../admin/cluster-health.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  YES,
} from '../connect/connection.ts';
import { withSession, fetchArbiter, type ClusterSession } from '../connect/session.ts';
import { print } from '../print/output.ts';
import { type CommittedLease, leaseText } from '../print/placement-rows.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { type ChangeArgs, requireSome } from '../connect/change.ts';

/** How long a lowering of the write timeout counts plain numbers. */
const PLAIN_SAMPLE_MS = 500;

/** `seqctl lease ...` */
export const leaseCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 lease show': 'Show the current lease settings' },
  lookAt: 'lease show',
  seeAlso: ['arbiter status', 'policy show'],
  commands: [
    defineCommand({
      usage: 'show',
      summary: 'Show the lease settings and the wait before a failover',
      examples: { '$0 lease show': 'Show the committed settings; config files only apply at bootstrap' },
      run: (args, streams) => leaseShow(parseConnection(args), streams),
    }),
    defineCommand({
      usage: 'set',
      summary: 'Change the lease settings without a restart; omitted settings are kept',
      options: {
        lease: {
          type: 'string',
          describe: 'Lease duration, such as 5s; must be longer than two election rounds',
          requiresArg: true,
        },
        drift: { type: 'string', describe: 'Maximum clock rate error, such as 1%', requiresArg: true },
        margin: {
          type: 'string',
          describe: 'Extra wait before a failover, such as 100ms',
          requiresArg: true,
        },
        'write-timeout': {
          type: 'string',
          describe: 'Time that a writer has to store its record, such as 30s',
          requiresArg: true,
        },
        'allow-lower': {
          type: 'boolean',
          default: false,
          describe:
            'Confirm a lower --write-timeout: writers that use next or INCR store their records within it, ' +
            'or their counters have no readers',
        },
        yes: YES,
        'dry-run': DRY_RUN,
        reason: REASON,
      },
      examples: {
        '$0 lease set --lease 5s': 'Lengthen the lease, effective immediately',
        '$0 lease set --write-timeout 30s': 'Allow slower writers; readers wait longer for one that died',
        '$0 lease set --write-timeout 5s --allow-lower --dry-run':
          'Preview a lower write timeout, and show the plain numbers in use',
        '$0 lease set --lease 2s --dry-run':
          'Preview a shorter lease; failover gets faster once the old wait has elapsed',
      },
      isChange: true,
      run(args, streams) {
        const flags = {
          lease: args.lease,
          drift: args.drift,
          margin: args.margin,
          writeTimeout: args['write-timeout'],
          isLowerAllowed: args['allow-lower'],
        };
        return leaseSet(
          {
            ...parseConnection(args),
            ...flags,
            isDryRun: args['dry-run'],
            isConfirmed: args.yes,
            reason: args.reason,
          },
          streams,
        );
      },
    }),
  ],
});

/** Unparsed flag values. `undefined` keeps the current setting. */
export interface LeaseFlags {
  readonly lease: string | undefined;
  readonly drift: string | undefined;
  readonly margin: string | undefined;
}

interface WriteTimeoutFlags {
  readonly writeTimeout: string | undefined;
  readonly isLowerAllowed: boolean;
}

/** `seqctl lease show`. */
function leaseShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => printLease(streams, args, await fetchTiming(finder)));
}

/** `seqctl lease set` changes only the given settings. */
function leaseSet(args: ChangeArgs & LeaseFlags & WriteTimeoutFlags, streams: Streams): Promise<number> {
  const leaseFlags = [args.lease, args.drift, args.margin];
  requireSome(
    args,
    'lease set',
    ['--lease', '--drift', '--margin', '--write-timeout'],
    [...leaseFlags, args.writeTimeout],
  );
  const changesLease = leaseFlags.some((flag) => flag !== undefined);
  return withSession(args, async (session) => {
    const { finder } = session;
    const before = await fetchTiming(finder);
    const terms = changedLease(before.lease, args);
    let lease = { ...terms, waitMs: Math.max(before.lease.waitMs, waitMsOf(terms)) };
    const writeTimeoutMs = args.writeTimeout === undefined ? before.writeTimeoutMs : parseDurationMs(args.writeTimeout);
    checkWriteTimeout(writeTimeoutMs);
    const changesTimeout = writeTimeoutMs !== before.writeTimeoutMs;
    if (writeTimeoutMs < before.writeTimeoutMs) await checkLowering(session, before, args, streams);
    if (!changesLease && !changesTimeout) return printLease(streams, args, before);
    if (args.isDryRun) return printLease(streams, args, plannedTiming(before, { lease, writeTimeoutMs }));
    const leaseChange =
      'this changes how long every AllocSvr serves without renewing its lease, and so how long a failover takes:\n' +
      `  from  ${leaseText(before.lease)}
  to    ${leaseText({ ...terms, waitMs: waitMsOf(terms) })}`;
    const timeoutChange = `this changes how long a writer may take, and so how long readers wait for one that died:
  from  ${writeTimeoutText(before)}
  to    ${writeTimeoutText({ lease, writeTimeoutMs })}`;
    const consequence = [...(changesLease ? [leaseChange] : []), ...(changesTimeout ? [timeoutChange] : [])].join('\n');
    await confirm({ consequence, word: 'lease', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    if (changesLease) {
      const request = { lease, reason: reasonFor(leaseText(lease), args.reason) };
      lease = committed(
        (await finder.callLeader((channel, options) => channel.call(Placement.setLease, request, options))).lease,
      );
      if (changesTimeout) streams.output.talk('the lease settings are changed; changing the write timeout');
    }
    // This change comes last, because undoing a raise takes long.
    if (changesTimeout) {
      const reason = reasonFor(`write timeout ${formatDuration(writeTimeoutMs)}`, args.reason);
      const request = { writeTimeoutMs, reason, allowLower: args.isLowerAllowed };
      await finder.callLeader((channel, options) => channel.call(Placement.raiseWriteTimeout, request, options));
    }
    return printLease(streams, args, plannedTiming(before, { lease, writeTimeoutMs }));
  });
}

/** The settings that `seqctl lease` shows and changes. */
export interface Timing {
  readonly lease: CommittedLease;
  /** The time that new writers get. */
  readonly writeTimeoutMs: number;
  /** Set while readers still wait for writers with the longer timeout `fromMs`. */
  readonly lowering?: { readonly fromMs: number; readonly leftMs: number };
}

async function fetchTiming(finder: StoreFinder): Promise<Timing> {
  const { lease, writeTimeoutMs, grantMs, loweringLeftMs } = await fetchArbiter(finder);
  const timing = { lease: committed(lease), writeTimeoutMs: writeTimeoutMsOf({ writeTimeoutMs }) };
  return grantMs === 0
    ? timing
    : { ...timing, writeTimeoutMs: grantMs, lowering: { fromMs: timing.writeTimeoutMs, leftMs: loweringLeftMs } };
}

/** Adds the lowering that a change begins or continues, with the longest time that it may take under one leader. */
export function plannedTiming(before: Timing, wanted: Timing): Timing {
  const fromMs = before.lowering?.fromMs ?? before.writeTimeoutMs;
  const leftMs = wanted.lease.waitMs + stableAfterMsOf({ ...wanted.lease, writeTimeoutMs: fromMs });
  return wanted.writeTimeoutMs < fromMs ? { ...wanted, lowering: { fromMs, leftMs } } : wanted;
}

/** Shows the traffic that a lowering may break. Throws INVALID_ARGUMENT unless the operator vouches for it. */
async function checkLowering(
  session: ClusterSession,
  before: Timing,
  args: ConnectionArgs & WriteTimeoutFlags,
  { output }: Streams,
): Promise<void> {
  const first = await session.inspect();
  await sleep(systemClock, PLAIN_SAMPLE_MS);
  for (const line of plainTrafficOf(first, await session.inspect())) output.talk(line);
  if (args.isLowerAllowed) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    'the write timeout can only be raised without --allow-lower: ' +
      `it is ${formatDuration(before.writeTimeoutMs)}, got ${args.writeTimeout}. ` +
      "Writers that use plain numbers ('next' or 'advance') are not told of a shorter timeout, " +
      'and readers miss their records if they take longer',
  );
}

/** Describes the plain numbers of each AllocSvr, from two inspections. */
export function plainTrafficOf(first: Inspection, second: Inspection): string[] {
  return second.table.allocs.map(({ id, address }) => {
    const [earlier, status] = [first, second].map(
      ({ answers }) => answers.find((answer) => answer.address === address)?.status,
    );
    if (earlier?.role?.$case !== 'alloc' || status?.role?.$case !== 'alloc' || status.uptimeMs < earlier.uptimeMs)
      return `${id}: its plain numbers are unknown, because it did not answer twice`;
    const { plainCount } = status.role.value;
    const recent =
      `${plainCount - earlier.role.value.plainCount} plain numbers in the ` +
      `last ${formatDuration(Number(status.uptimeMs - earlier.uptimeMs))}`;
    return `${id}: ${recent}, and ${plainCount} since its start ${formatAge(Number(status.uptimeMs))} ago`;
  });
}

function writeTimeoutText({ lease, writeTimeoutMs }: Timing): string {
  return (
    `write timeout ${formatDuration(writeTimeoutMs)}: ` +
    `readers wait up to ${formatDuration(stableAfterMsOf({ ...lease, writeTimeoutMs }))} for a silent writer`
  );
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

function printLease({ output }: Streams, args: ConnectionArgs, timing: Timing): number {
  const { lease, lowering } = timing;
  const lines = [leaseText(lease), writeTimeoutText(timing)];
  if (lowering !== undefined) {
    const oldWait = formatDuration(stableAfterMsOf({ ...lease, writeTimeoutMs: lowering.fromMs }));
    lines.push(
      `lowering from ${formatDuration(lowering.fromMs)}: ` +
        `readers still wait up to ${oldWait}, for another ${formatAge(lowering.leftMs)}`,
    );
  }
  print(output, args.output, { kind: 'Lease', body: timing, table: `${lines.join('\n')}\n` });
  const laterMs = waitMsOf(lease);
  if (laterMs < lease.waitMs) {
    output.talk(
      'leases of the old length may still be active: the failover wait stays ' +
        `${formatDuration(lease.waitMs)} until they expire, and then becomes ${formatDuration(laterMs)}`,
    );
  }
  return EXIT.ok;
}

function committed(lease: WireLease | undefined): CommittedLease {
  return { ...leaseTermsFromWire(lease), waitMs: lease?.waitMs ?? 0 };
}
