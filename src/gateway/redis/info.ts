import { type NodeIdentity, nodeIdentityOf } from '../../model/identity.ts';
import { NO_FOUNDING_ID } from '../../model/sets.ts';
import { unreadinessOf } from '../port.ts';
import type { Words } from './words.ts';
import { bulk, type Reply } from './reply.ts';
import type { Session } from './session.ts';

/** Clients choose their handshake by this version. It is the first with RESP3 and CLIENT SETINFO. */
export const REDIS_VERSION = '7.2.0';

/** Answers INFO with all sections, whichever were requested. The libraries choose and verify their node by it. */
export function info(_words: Words, { host: { backend, drain } }: Session): Reply {
  const table = backend?.table();
  const identity = backend && table && nodeIdentityOf(table, backend.setMap());
  // The libraries cannot check a node without an identity, so it is not ready for them.
  const isReady = table !== undefined && unreadinessOf(backend, drain) === undefined;
  const isPrimary = isReady && backend?.isActive() === true;
  const cluster = identity === undefined ? [] : identityLines(identity);
  const health = [
    `seqsvr_ready:${Number(isReady)}`,
    `seqsvr_primary:${Number(isPrimary)}`,
    `seqsvr_draining:${Number(drain.isDraining)}`,
  ];
  const sections = [
    ['# Server', `redis_version:${REDIS_VERSION}`, 'redis_mode:standalone', 'server_name:seqsvr'],
    ['# Persistence', `loading:${Number(backend === undefined)}`],
    ['# Replication', 'role:master', 'connected_slaves:0'],
    ['# Seqsvr', ...health, ...cluster],
  ];
  return bulk(sections.map((lines) => `${lines.join('\r\n')}\r\n`).join('\r\n'));
}

function identityLines({ clusterId, foundingId, formerClusterIds = [], linked }: NodeIdentity): string[] {
  const sets = linked.map((set) => `${set.clusterId}/${set.foundingId ?? ''}/${set.formerClusterIds?.join(',') ?? ''}`);
  return [
    `seqsvr_cluster:${clusterId}`,
    `seqsvr_founding:${foundingId ?? NO_FOUNDING_ID}`,
    `seqsvr_former_clusters:${formerClusterIds.join(',')}`,
    `seqsvr_linked_sets:${sets.join(';')}`,
  ];
}
