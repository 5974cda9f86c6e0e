import { systemClock as clock } from '../../base/clock.ts';
import { optional } from '../../base/errors.ts';
import { RefusedError } from '../../daemon/exit.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { ATTEMPT_LIMIT_MS, fetchTable } from '../../admin/cluster-search.ts';
import { type ConnectionArgs, dialFilesOf } from './connection.ts';
import type { Context } from './contexts.ts';
import { type SessionArgs, withSession } from './session.ts';

/** Lets a third endpoint of the context answer after two silent ones. */
const CONTEXT_LIMIT_MS = 4 * ATTEMPT_LIMIT_MS;

/** Throws RefusedError unless `args` lead to the context's cluster, or a SeqError if they lead nowhere. */
export async function requireClusterOf(
  context: Context & { readonly name: string },
  args: ConnectionArgs,
): Promise<void> {
  const endpoints = context.endpoints?.split(',').map((endpoint) => endpoint.trim()) ?? args.endpoints;
  if (args.endpoints.every((endpoint) => endpoints.includes(endpoint))) return;
  const found = await tableAt(args);
  // From outside a tunnel, the context's own addresses may not answer.
  const isListed = [...found.stores, ...found.allocs].some(({ address }) => endpoints.includes(address));
  const timeoutMs = Math.min(isListed ? ATTEMPT_LIMIT_MS : CONTEXT_LIMIT_MS, (args.leftMs?.() ?? Infinity) / 2);
  const own = { endpoints, skipsProbe: true, timeoutMs };
  // The credentials in the environment may be meant for either cluster.
  const withOwnFiles = async () => tableAt({ ...own, ...optional('tls', dialFilesOf(context)) });
  const meant = await Promise.any([withOwnFiles(), tableAt({ ...args, ...own })]).catch(() => undefined);
  if (meant ? meant.clusterId === found.clusterId && meant.foundingId === found.foundingId : isListed) return;
  throw new RefusedError(
    `nothing was done: SEQSVR_ENDPOINTS leads to cluster ${found.clusterId}, but context ${context.name} ` +
      `${meant ? 'leads to another' : 'does not answer, and may be another'}; ` +
      'unset SEQSVR_ENDPOINTS, or pass --endpoints',
  );
}

function tableAt(args: SessionArgs): Promise<RoutingTable> {
  const { endpoints, timeoutMs } = args;
  return withSession(args, ({ pool }) => fetchTable(endpoints, { pool, clock, timeoutMs, acceptsGateway: true }));
}
