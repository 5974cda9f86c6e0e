import { optional } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { parsePolicy, type Policy } from '../../model/policy.ts';
import { policyFromWire } from '../../rpc/codec/model.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  parseInteger,
  REASON,
  YES,
} from '../connect/connection.ts';
import { withSession, fetchArbiter, setPolicy } from '../connect/session.ts';
import { print } from '../print/output.ts';
import { policyText } from '../print/placement-rows.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { type ChangeArgs, requireSome } from '../connect/change.ts';

/** `seqctl policy ...` */
export const policyCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 policy show': 'Show the current policy' },
  lookAt: 'policy show',
  seeAlso: ['arbiter status', 'section rebalance'],
  commands: [
    defineCommand({
      usage: 'show',
      summary: 'Show the current placement policy',
      examples: { '$0 policy show -o json': 'Print the policy as JSON' },
      run: (args, streams) => policyShow(parseConnection(args), streams),
    }),
    defineCommand({
      usage: 'set',
      summary: 'Change the placement policy; omitted settings are kept',
      options: {
        placement: {
          type: 'string',
          describe: 'Placement mode: balanced or primary-standby',
          requiresArg: true,
        },
        standby: {
          type: 'string',
          describe:
            'Comma-separated AllocSvrs that stay idle until a primary fails; ' +
            "run 'section rebalance' to move their current sections away",
          requiresArg: true,
        },
        moves: {
          type: 'string',
          describe: 'Maximum number of sections moving at once, not counting graceful shutdowns',
          requiresArg: true,
        },
        'silent-share': {
          type: 'string',
          describe: 'Stop reassigning sections if more than this percentage of AllocSvrs is unresponsive',
          requiresArg: true,
        },
        yes: YES,
        'dry-run': DRY_RUN,
        reason: REASON,
      },
      examples: {
        '$0 policy set --placement primary-standby --standby alloc-3':
          'Keep alloc-3 idle until it takes over from a failed primary',
        '$0 policy set --moves 64 --silent-share 30': 'Move sections more slowly and cautiously',
      },
      isChange: true,
      run(args, streams) {
        const flags = {
          placement: args.placement,
          standby: args.standby,
          moves: args.moves,
          silentShare: args['silent-share'],
        };
        return policySet(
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
export interface PolicyFlags {
  readonly placement: string | undefined;
  readonly standby: string | undefined;
  readonly moves: string | undefined;
  readonly silentShare: string | undefined;
}

/** `seqctl policy show`. */
function policyShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) =>
    printPolicy(streams, args, policyFromWire((await fetchArbiter(finder)).policy)),
  );
}

/** `seqctl policy set` changes only the given settings. */
function policySet(args: ChangeArgs & PolicyFlags, streams: Streams): Promise<number> {
  requireSome(
    args,
    'policy set',
    ['--placement', '--standby', '--moves', '--silent-share'],
    [args.placement, args.standby, args.moves, args.silentShare],
  );
  return withSession(args, async ({ finder }) => {
    const before = policyFromWire((await fetchArbiter(finder)).policy);
    const wanted = changedPolicy(before, args);
    if (args.isDryRun) return printPolicy(streams, args, wanted);
    const change = `  from  ${policyText(before)}\n  to    ${policyText(wanted)}`;
    const consequence = `this changes where sections go, immediately:\n${change}`;
    await confirm({ consequence, word: 'policy', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    return printPolicy(streams, args, await setPolicy(finder, wanted, reasonFor(policyText(wanted), args.reason)));
  });
}

/** Applies the flags to a policy. Throws INVALID_ARGUMENT. */
export function changedPolicy(
  before: Policy,
  { placement = before.placement, standby, moves, silentShare }: PolicyFlags,
): Policy {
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

function printPolicy({ output }: Streams, args: ConnectionArgs, policy: Policy): number {
  print(output, args.output, { kind: 'Policy', body: { policy }, table: `${policyText(policy)}\n` });
  return EXIT.ok;
}
