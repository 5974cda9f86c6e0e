import { refusalOf, SeqError } from '../../base/errors.js';
import { identityOf } from '../../model/identity.js';
import type { RoutingTable } from '../../model/routing.js';
import { versionToWire } from '../codec/model.js';
import { HealthCheckResponse_ServingStatus as Health, HealthService } from '../gen/grpc/health/v1/health.js';
import { RouteServiceService } from '../gen/seqsvr/v1/seq.js';
import type { Transport } from '../transport.js';
import type { ChannelCallOptions, DialOptions } from './channel.js';

interface ProbeOptions extends Pick<DialOptions, 'address' | 'via' | 'clock'> {
  readonly id: string;
  readonly table: RoutingTable;
  readonly wire: Pick<Transport, 'channel'>;
}

/** Whether AllocSvr `id` of the table's cluster serves at an address. `undefined` if it does not answer there. */
export async function probeAlloc(
  { id, table, wire, ...dial }: ProbeOptions,
  limit: ChannelCallOptions,
): Promise<boolean | undefined> {
  const target = { cluster: table.clusterId, founding: identityOf(table), node: id };
  const channel = wire.channel({ ...dial, target: () => target });
  const request = { routingVersion: versionToWire(table.version), setsVersion: 0n };
  const replies = await Promise.all([
    channel.call(HealthService.check, { service: '' }, limit),
    // Unlike a health check, this fails at any other node or cluster.
    channel.call(RouteServiceService.getRoute, request, limit),
  ])
    .catch(refusalOf)
    .finally(() => channel.close());
  return replies instanceof SeqError ? undefined : replies[0].status === Health.SERVING;
}
