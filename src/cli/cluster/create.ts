import { dirname } from 'node:path';
import { systemClock } from '../../base/clock.ts';
import { formatDuration } from '../../base/duration.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { readLocalToken } from '../../daemon/local-token.ts';
import type { ChannelCallOptions } from '../../rpc/client/channel.ts';
import { AdminServiceService as Admin, type CreateClusterResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { leaderAddressIn } from '../../store/client/retry.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import { print } from '../print/output.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';

export const CREATE_WAIT_DEFAULT = '1m';
export const CREATE_CONSEQUENCE =
  'every counter of a new cluster starts at 1, so numbers repeat if one has served here before';

const RETRY_EVERY_MS = 100;
/** A store answers after one commit. The limit keeps a frozen endpoint from using up the command's time. */
const ATTEMPT_LIMIT_MS = 5_000;

/** `seqctl cluster create` can be repeated. The stores keep no permission, so none outlasts the command. */
export async function clusterCreate(
  args: ConnectionArgs & { readonly isConfirmed: boolean; readonly isDryRun: boolean },
  streams: Streams,
): Promise<number> {
  // The nodes have often been started a moment ago.
  const waiting = { ...args, skipsProbe: true };
  let result = await withSession(waiting, findCluster);
  if (args.isDryRun) {
    const change = result === undefined ? CREATE_CONSEQUENCE : `nothing changes: cluster ${result.clusterId} exists`;
    return printDryRun(streams, args, { command: 'cluster create', change });
  }
  if (result === undefined) {
    const { isConfirmed } = args;
    await confirm({ consequence: CREATE_CONSEQUENCE, word: 'create', isConfirmed, flag: '--yes' }, streams);
    result = await withSession(waiting, (session) => createCluster(session, args.timeoutMs));
  }
  const { clusterId, isCreated } = result;
  const table = isCreated ? `created cluster ${clusterId}\n` : `cluster ${clusterId} exists; nothing was changed\n`;
  print(streams.output, args.output, { kind: 'ClusterCreation', body: { clusterId, isCreated }, table });
  return EXIT.ok;
}

/**
 * Asks the stores to create their cluster until it exists. Throws TIMEOUT with the last reason, RefusedError, or an
 * endpoint's error if waiting cannot help at any of them.
 */
export async function createCluster(session: ClusterSession, timeoutMs: number): Promise<CreateClusterResponse> {
  const { finder, endpoints } = session;
  let leader: string | undefined;
  let mayHaveCreated = false;
  let why = 'no time was left';
  while (finder.leftMs > 0) {
    const found = await findCluster(session);
    if (found !== undefined) return { ...found, isCreated: mayHaveCreated };
    const errors: SeqError[] = [];
    for (const address of new Set([...(leader === undefined ? [] : [leader]), ...endpoints])) {
      const limit = { timeoutMs: Math.max(1, Math.min(ATTEMPT_LIMIT_MS, finder.leftMs)) };
      const reply = await askToCreate(session, address, limit).catch(refusalOf);
      if (!(reply instanceof SeqError)) return { ...reply, isCreated: reply.isCreated || mayHaveCreated };
      mayHaveCreated ||= !reply.definite && reply.connectionFault === undefined;
      leader = leaderAddressIn(reply) ?? leader;
      errors.push(reply);
    }
    const [first] = errors;
    if (first !== undefined && errors.every(({ retryable }) => !retryable)) throw first;
    // The last round may be cut short, which would hide the real reason.
    if (finder.leftMs > 0) why = [...new Set(errors.map(reasonOf))].join('; ');
    session.progress(why);
    await finder.pause(RETRY_EVERY_MS);
  }
  throw new SeqError('TIMEOUT', `no cluster was created within ${formatDuration(timeoutMs)}: ${why}`, {
    definite: !mayHaveCreated,
  });
}

/** A new `serve` names its directory, so that its first user gets the token of its loopback port without any setup. */
async function askToCreate(
  { finder, pool, wire }: ClusterSession,
  address: string,
  limit: ChannelCallOptions,
): Promise<CreateClusterResponse> {
  try {
    return await pool.to(address).call(Admin.createCluster, {}, limit);
  } catch (error) {
    const role = SeqError.is(error, 'UNAUTHENTICATED') ? (await finder.answerAt(address)).status?.role : undefined;
    const folder = role?.$case === 'store' ? role.value.emptyDir : undefined;
    const token = folder && readLocalToken(address, dirname(folder));
    if (!token) throw error;
    const channel = wire.channel({ address, clock: systemClock, token: () => token });
    return await channel.call(Admin.createCluster, {}, limit).finally(() => channel.close());
  }
}

/** One endpoint that knows a cluster is enough, because an empty store beside it must not create a second one. */
async function findCluster({ finder, endpoints }: ClusterSession): Promise<CreateClusterResponse | undefined> {
  const answers = await Promise.all(endpoints.map((address) => finder.answerAt(address)));
  const statuses = answers.flatMap(({ status }) => status ?? []);
  const member = statuses.find(({ role }) => role?.value.routingVersion?.generation);
  if (member !== undefined) return { clusterId: member.clusterId, isCreated: false };
  const damaged = statuses.find(({ role }) => role?.$case === 'store' && role.value.quarantine !== undefined);
  if (damaged !== undefined)
    throw new RefusedError(`nothing was done: ${damaged.name} has the damaged data of a cluster; restore a snapshot`);
  return undefined;
}

/** A store without a leader would advise this very command. */
function reasonOf({ code, message }: SeqError): string {
  return code === 'NOT_LEADER' ? 'the stores are electing a leader' : message;
}
