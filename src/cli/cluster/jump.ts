import { leaderOf } from '../../admin/store-finder.ts';
import { formatAge } from '../../base/duration.ts';
import { invalid, show } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { BUMP_MAX } from '../../model/jump.ts';
import { AdminServiceService as Admin, type WaitingJump } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { withSession } from '../connect/session.ts';
import { print } from '../print/output.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';

interface JumpArgs extends ConnectionArgs {
  /** Replaces the size of the waiting jump. */
  readonly by: bigint | undefined;
  readonly reason: string;
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
}

/** Runs `seqctl cluster jump`. The prompt lies between two sessions, so that it does not use up the timeout. */
export async function clusterJump(args: JumpArgs, streams: Streams): Promise<number> {
  const { by, isConfirmed } = args;
  const waiting = await withSession(args, async ({ finder }) => leaderOf(await finder.search())?.store.waitingJump);
  const consequence = consequenceOf(waiting, by);
  if (args.isDryRun)
    return printDryRun(streams, args, { command: 'cluster jump', change: `you would agree to this: ${consequence}` });
  await confirm({ consequence, word: 'jump', isConfirmed, flag: '--yes' }, streams);
  const request = { by, reason: reasonFor('agree to the jump', args.reason) };
  const { bump } = await withSession(args, ({ finder }) =>
    finder.callLeader((channel, options) => channel.call(Admin.agreeToJump, request, options)),
  );
  const lines = [
    bump > 0n ? `every counter has jumped by ${bump}` : 'no counter has jumped',
    ...(by === undefined ? ['later jumps may pass 2^31 without asking'] : []),
  ];
  const body = { bump, mayPassInt32: by === undefined };
  print(streams.output, args.output, { kind: 'ClusterJump', body, table: `${lines.join('; ')}\n` });
  return EXIT.ok;
}

/** Throws INVALID_ARGUMENT unless `text` is the size of a jump. */
export function parseJump(text: string): bigint {
  if (/^\d{1,19}$/.test(text) && BigInt(text) <= BUMP_MAX) return BigInt(text);
  throw invalid(`--by must be a whole number in [0, ${BUMP_MAX}], got ${show(text)}`);
}

function consequenceOf(waiting: WaitingJump | undefined, by: bigint | undefined): string {
  const age = waiting === undefined ? '' : `the data is ${formatAge(Number(waiting.ageMs))} old; `;
  if (by !== undefined)
    return `${age}if it is a copy, and a counter has grown by more than ${by} since, numbers repeat`;
  const what = waiting === undefined ? 'later jumps may take' : `a jump of ${waiting.bump} takes`;
  return `${age}${what} counters past 2^31, which a signed 32-bit column cannot hold`;
}
