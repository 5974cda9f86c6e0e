import { isIP } from 'node:net';
import { checkServerIdentity, connect } from 'node:tls';
import { budgetOf, type Clock } from '../base/clock.ts';
import { SeqError } from '../base/errors.ts';
import { bareHostOf, splitAddress } from '../model/address.ts';
import type { RoutingTable } from '../model/routing.ts';
import { principalOfAltNames } from '../rpc/auth/access.ts';
import {
  fetchStatuses,
  type Inspection,
  misplacedNodesOf,
  type NodeAnswer,
  type QueryOptions,
} from './cluster-health.ts';
import { fetchSighting, withHistories } from './histories.ts';
import { ATTEMPT_LIMIT_MS, ClusterSearch, isDenied, type SearchOptions } from './cluster-search.ts';

/** Queries all nodes of the routing table concurrently, and then any further nodes that the stores report. */
export async function inspectCluster(endpoints: readonly string[], options: SearchOptions): Promise<Inspection> {
  const leftMs = budgetOf(options.timeoutMs, options.clock);
  // Reserve some time for the status calls, however long fetching the table takes.
  const reservedMs = Math.min(ATTEMPT_LIMIT_MS, options.timeoutMs / 2);
  const search = new ClusterSearch(endpoints, { ...options, timeoutMs: options.timeoutMs - reservedMs });
  const table = await search.table().catch(async (error: unknown) => {
    if (!SeqError.is(error, 'UNAVAILABLE')) throw error;
    // Stores on each other's machines never bootstrap their cluster.
    const misplaced = misplacedNodesOf(await identifyNodes(endpoints, { ...options, timeoutMs: leftMs() / 2 }));
    throw error.with({ message: [error.message, ...misplaced].join('\n') });
  });
  return inspectTable(table, { ...options, timeoutMs: leftMs() }, search.attemptMs);
}

/** Inspects a cluster, and also looks for other histories. Throws the errors of requireAccess. */
export async function inspectHistories(
  endpoints: readonly string[],
  options: QueryOptions,
  inspectFirst = (): Promise<Inspection> => inspectCluster(endpoints, { ...options, reportsOthers: true }),
): Promise<Inspection> {
  const { pool, clock, timeoutMs } = options;
  const leftMs = budgetOf(timeoutMs, clock);
  const first = requireAccess(await inspectFirst());
  // The first inspection shows how slow the network is. Each further step leaves time for the next.
  const attemptMs = Math.max(ATTEMPT_LIMIT_MS, timeoutMs - leftMs());
  const step = (): QueryOptions => ({ ...options, timeoutMs: Math.min(attemptMs, leftMs() / 2) });
  const inspection = await withHistories(first, {
    endpoints,
    inspect: (table) => inspectTable(table, { ...options, timeoutMs: leftMs() }, step().timeoutMs),
    sight: async (addresses) => {
      pool.setCluster(undefined);
      return (await Promise.all(addresses.map((address) => fetchSighting(address, step())))).flat();
    },
  });
  pool.setCluster(inspection.table.clusterId);
  return inspection;
}

async function inspectTable(table: RoutingTable, options: QueryOptions, attemptMs: number): Promise<Inspection> {
  const leftMs = budgetOf(options.timeoutMs, options.clock);
  options.pool.setCluster(table.clusterId);
  const named = new Set([...table.stores, ...table.allocs].map(({ address }) => address));
  const first = await identifyNodes([...named], { ...options, timeoutMs: Math.min(attemptMs, leftMs()) });
  const unlisted = membersOf(first).filter((address) => !named.has(address));
  const second = await fetchStatuses([...new Set(unlisted)], {
    ...options,
    timeoutMs: Math.min(attemptMs, leftMs()),
  });
  return { table, answers: [...first, ...second] };
}

/** Fetches the statuses. With TLS, a node on the wrong machine gives none, but its certificate names it. */
async function identifyNodes(addresses: readonly string[], options: QueryOptions): Promise<NodeAnswer[]> {
  const identify = async (answer: NodeAnswer): Promise<NodeAnswer> =>
    /altnames/.test(answer.error)
      ? { ...answer, certified: await certifiedNodeAt(answer.address, options.clock) }
      : answer;
  return Promise.all((await fetchStatuses(addresses, options)).map(identify));
}

/**
 * Throws PERMISSION_DENIED or UNAUTHENTICATED if no node returned a status and at least one denied access. Reporting
 * the nodes as unreachable would be misleading.
 */
export function requireAccess(inspection: Inspection): Inspection {
  const { answers } = inspection;
  const denied = answers.find(isDenied);
  if (denied?.code === undefined || answers.some(({ status }) => status !== undefined)) return inspection;
  throw new SeqError(denied.code, denied.error, { definite: true, endpoint: denied.address });
}

/** Returns the addresses of the nodes that the stores list. Another cluster may use that of a removed AllocSvr. */
export function membersOf(answers: readonly NodeAnswer[]): string[] {
  return answers.flatMap(({ status }) => {
    if (status?.role?.$case !== 'store') return [];
    const { allocs, members } = status.role.value;
    const expected = allocs.filter(({ isRemoved }) => !isRemoved);
    return [...expected, ...members].map(({ address }) => address).filter((address) => address !== '');
  });
}

/** Returns the node in the server's certificate, or `undefined` if no node certificate is presented. */
export function certifiedNodeAt(address: string, clock: Clock): Promise<NodeAnswer['certified']> {
  return new Promise((resolve) => {
    const { host, port } = splitAddress(address);
    // No data is sent, so the server does not need to be verified.
    const socket = connect({
      host: host.replace(/^\[(.*)\]$/, '$1'),
      port,
      rejectUnauthorized: false,
      ALPNProtocols: ['h2'],
    });
    let cancel = (): void => undefined;
    const startTimer = (): void => {
      cancel = clock.after(ATTEMPT_LIMIT_MS, () => socket.destroy());
    };
    if (isIP(bareHostOf(address)) === 0) socket.once('lookup', startTimer);
    else startTimer();
    socket.once('secureConnect', () => {
      const certificate = socket.getPeerCertificate();
      const isFor = (other: string): boolean =>
        splitAddress(other).port === port && checkServerIdentity(bareHostOf(other), certificate) === undefined;
      const principal = principalOfAltNames(certificate.subjectaltname);
      resolve(principal && { name: principal.name, isFor });
      socket.destroy();
    });
    // The `close` event follows and resolves the promise.
    socket.on('error', () => undefined);
    socket.once('close', () => {
      cancel();
      resolve(undefined);
    });
  });
}
