import type { Clock } from '../base/clock.js';
import { refusalOf, SeqError } from '../base/errors.js';
import { identityOf } from '../model/identity.js';
import { versionToWire } from '../rpc/codec/model.js';
import { HealthCheckResponse_ServingStatus as Health, HealthService } from '../rpc/gen/grpc/health/v1/health.js';
import { RouteServiceService } from '../rpc/gen/seqsvr/v1/seq.js';
import type { Transport } from '../rpc/transport.js';
import type { StoreClient } from '../store/client/client.js';
import type { StoreCall } from '../store/client/retry.js';
import { NameInUseError } from './registration.js';

/** Without an answer in this time, the address counts as this process's own. */
const ASK_LIMIT_MS = 1_000;

interface NamesakeOptions {
  readonly id: string;
  /** The advertised `host:port`. */
  readonly address: string;
  readonly store: Pick<StoreClient, 'route'>;
  readonly clock: Clock;
  readonly wire: Pick<Transport, 'channel'>;
}

/**
 * Asks whether another incarnation of this AllocSvr answers at its advertised address, as the original of a cloned
 * machine does. Throws NameInUseError if that one serves, UNAVAILABLE if it drains or lacks a lease, or the errors of
 * the stores. Call it BEFORE registering: until then, this process answers no call that names a cluster.
 */
export async function requireNoNamesake(
  { id, address, store, clock, wire }: NamesakeOptions,
  call: StoreCall,
): Promise<void> {
  // Silence at the address means nothing until the network works.
  const table = await store.route(call);
  const founding = table && identityOf(table);
  if (founding === undefined || !table?.allocs.some((alloc) => alloc.id === id)) return;
  const channel = wire.channel({ address, clock, target: () => ({ cluster: founding.clusterId, founding, node: id }) });
  const limit = { timeoutMs: ASK_LIMIT_MS, signal: call.signal };
  const replies = await Promise.all([
    channel.call(HealthService.check, { service: '' }, limit),
    // Unlike a health check, this fails at any other node or cluster.
    channel.call(
      RouteServiceService.getRoute,
      { routingVersion: versionToWire(table.version), setsVersion: 0n },
      limit,
    ),
  ])
    .catch(refusalOf)
    .finally(() => channel.close());
  if (replies instanceof SeqError) return;
  if (replies[0].status === Health.SERVING) throw new NameInUseError(`another ${id} already serves at ${address}`);
  throw new SeqError('UNAVAILABLE', `waiting for another ${id} at ${address} to stop`, { definite: true });
}
