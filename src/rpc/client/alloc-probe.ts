import { refusalOf, SeqError } from '../../base/errors.ts';
import { identityOf } from '../../model/identity.ts';
import type { RoutingTable } from '../../model/routing.ts';
import { versionToWire } from '../codec/model.ts';
import { HealthCheckResponse_ServingStatus as Health, HealthService } from '../gen/grpc/health/v1/health.ts';
import { RouteServiceService } from '../gen/seqsvr/v1/seq.ts';
import type { Transport } from '../transport.ts';
import type { ChannelCallOptions, DialOptions } from './channel.ts';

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
