import { createConnection } from 'node:net';
import { connect } from 'node:tls';
import { type Clock, sleep } from '../base/clock.js';
import { formatDuration } from '../base/duration.js';
import { type ErrorCode, SeqError } from '../base/errors.js';
import { splitAddress } from '../model/address.js';
import type { RoutingTable } from '../model/routing.js';
import { principalOfAltNames } from '../rpc/auth/access.js';
import { ChannelPool } from '../rpc/client/channel-pool.js';
import { tableFromWire } from '../rpc/codec/model.js';
import { AdminServiceService, type GetStatusResponse } from '../rpc/gen/seqsvr/v1/admin.js';
import { RouteServiceService } from '../rpc/gen/seqsvr/v1/seq.js';
import { budgetOf, type ConnectionArgs, type DialFiles } from './connection.js';
import { wireOf } from './dial.js';

/** For one question to one node, in ms: a dead node must not use up the whole command's time. */
export const ATTEMPT_LIMIT_MS = 1_000;
/** Between two rounds over all endpoints, in ms. */
const ROUND_PAUSE_MS = 100;

/** What one node said of itself, or why it said nothing. */
export interface NodeAnswer {
  readonly address: string;
  readonly status: GetStatusResponse | undefined;
  /** '' when it answered. */
  readonly error: string;
  /** Of that error. */
  readonly code?: ErrorCode;
}

/** A cluster as its nodes tell it: the table that one of them had, and each node's own answer. */
export interface Inspection {
  readonly table: RoutingTable;
  readonly answers: readonly NodeAnswer[];
}

export interface AskOptions {
  readonly pool: ChannelPool;
  readonly clock: Clock;
  /** For the whole question, in ms. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

/**
 * The routing table of the first endpoint that has one, asked in turn until the time is up.
 * Throws UNAVAILABLE when none had it in time, ABORTED by its signal, and what an endpoint said when no retry can help.
 */
export async function fetchTable(endpoints: readonly string[], { pool, clock, timeoutMs, signal }: AskOptions): Promise<RoutingTable> {
  for (const endpoint of endpoints) splitAddress(endpoint);
  const endMs = clock.nowMs() + timeoutMs;
  let last = new SeqError('UNAVAILABLE', 'no time was left');
  while (clock.nowMs() < endMs) {
    let isHopeless = true;
    for (const endpoint of endpoints) {
      const attemptMs = Math.min(ATTEMPT_LIMIT_MS, endMs - clock.nowMs());
      if (attemptMs <= 0) break;
      try {
        const { routing } = await pool.to(endpoint).call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: attemptMs, signal });
        if (routing !== undefined) return tableFromWire(routing);
        last = new SeqError('UNAVAILABLE', `${endpoint} knows no routing table yet`);
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        last = error;
      }
      isHopeless &&= !last.retryable;
    }
    if (isHopeless) throw last;
    await sleep(clock, Math.min(ROUND_PAUSE_MS, Math.max(0, endMs - clock.nowMs())), signal);
  }
  const message = `no routing table from ${endpoints.join(', ')} within ${formatDuration(Math.round(timeoutMs))}: ${last.message}`;
  throw new SeqError('UNAVAILABLE', message, { definite: true, cause: last });
}

/** Asks every store and AllocSvr of the table, and every AllocSvr that the stores know of besides, all at once. */
export async function inspectCluster(endpoints: readonly string[], options: AskOptions): Promise<Inspection> {
  const leftMs = budgetOf(options.timeoutMs, options.clock);
  // Some of the time is kept for the nodes, however long the table takes: an answer beats a guess.
  const keptMs = Math.min(ATTEMPT_LIMIT_MS, options.timeoutMs / 2);
  const table = await fetchTable(endpoints, { ...options, timeoutMs: options.timeoutMs - keptMs });
  options.pool.means(table.clusterId);
  const named = new Set([...table.stores, ...table.allocs].map(({ address }) => address));
  const first = await askAll([...named], { ...options, timeoutMs: Math.min(ATTEMPT_LIMIT_MS, leftMs()) });
  const besides = membersOf(first).filter((address) => !named.has(address));
  const second = await askAll([...new Set(besides)], { ...options, timeoutMs: Math.min(ATTEMPT_LIMIT_MS, leftMs()) });
  return { table, answers: [...first, ...second] };
}

/**
 * Throws PERMISSION_DENIED or UNAUTHENTICATED when no node said anything, and one because its caller may not ask: then nobody knows how
 * they are, and "it does not answer" would be wrong.
 */
export function requireTold(inspection: Inspection): Inspection {
  const { answers } = inspection;
  const denied = answers.find(({ code }) => code === 'PERMISSION_DENIED' || code === 'UNAUTHENTICATED');
  if (denied?.code === undefined || answers.some(({ status }) => status !== undefined)) return inspection;
  throw new SeqError(denied.code, denied.error, { definite: true, endpoint: denied.address });
}

export function askAll(addresses: readonly string[], options: AskOptions): Promise<NodeAnswer[]> {
  return Promise.all(
    addresses.map(async (address) => {
      try {
        const status = await options.pool
          .to(address)
          .call(AdminServiceService.getStatus, {}, { timeoutMs: options.timeoutMs, signal: options.signal });
        return { address, status, error: '' };
      } catch (error) {
        if (!SeqError.is(error)) throw error;
        return { address, status: undefined, error: error.message, code: error.code };
      }
    }),
  );
}

function membersOf(answers: readonly NodeAnswer[]): string[] {
  return answers.flatMap(({ status }) => {
    if (status?.role?.$case !== 'store') return [];
    const { allocs, members } = status.role.value;
    return [...allocs, ...members].map(({ address }) => address).filter((address) => address !== '');
  });
}

/** How long every endpoint may refuse, in ms, before a command says so: a cluster that is just being started gets this much. */
export const REFUSED_LIMIT_MS = 1_000;
const PAUSE_MS = 100;
/** Whoever neither accepts nor refuses within this time, in ms, is left to the call itself. */
const ANSWER_LIMIT_MS = 300;

/**
 * Resolves as soon as one endpoint does anything but refuse a connection. Throws UNAVAILABLE after REFUSED_LIMIT_MS of
 * nothing but refusals: nobody listens there, so the rest of the command's time would be spent in vain. Does nothing
 * when the user gave a timeout, for that is how long they want to wait.
 */
export async function knock({ endpoints, isTimeoutGiven }: Pick<ConnectionArgs, 'endpoints' | 'isTimeoutGiven'>, clock: Clock): Promise<void> {
  if (isTimeoutGiven) return;
  const endMs = clock.nowMs() + REFUSED_LIMIT_MS;
  while (!(await isAnyoneThere(endpoints, clock))) {
    if (clock.nowMs() >= endMs) {
      throw new SeqError('UNAVAILABLE', `nobody listens at ${endpoints.join(', ')} (connection refused)`, { definite: true });
    }
    await sleep(clock, PAUSE_MS);
  }
}

function isAnyoneThere(endpoints: readonly string[], clock: Clock): Promise<boolean> {
  return Promise.any(endpoints.map((endpoint) => unlessRefused(endpoint, clock))).then(
    () => true,
    () => false,
  );
}

/** Rejects when the connection is refused. Resolves when it is not, whatever else becomes of it. */
function unlessRefused(endpoint: string, clock: Clock): Promise<void> {
  const { host, port } = splitAddress(endpoint);
  return new Promise((resolve, reject) => {
    const socket = createConnection({ host, port });
    const cancel = clock.after(ANSWER_LIMIT_MS, () => socket.destroy());
    socket.once('connect', () => socket.destroy());
    socket.once('error', (error: Error & { readonly code?: string }) => (error.code === 'ECONNREFUSED' ? reject(error) : resolve()));
    socket.once('close', () => {
      cancel();
      resolve();
    });
  });
}

export interface LivingOptions {
  readonly clusterId: string;
  /** For nodes with TLS. Undefined, or of other roots: such a node does not say which cluster it is of, and counts as one of this. */
  readonly tls: DialFiles | undefined;
  readonly clock: Clock;
}

/** `NAME at ADDRESS` of every node among `addresses` that lives and is of the cluster, or may be. */
export async function livingNodes(addresses: readonly string[], { clusterId, tls, clock }: LivingOptions): Promise<string[]> {
  const plain = new ChannelPool({ clock });
  const secure = tls && new ChannelPool({ clock, wire: wireOf({ tls }) });
  const look = async (address: string): Promise<string[]> => {
    // Its certificate says first how to ask: whoever speaks plain to a port with TLS only breaks the protocol there.
    const certified = await certifiedNameAt(address, clock);
    const pool = certified === undefined ? plain : secure;
    const [answer] = pool === undefined ? [] : await askAll([address], { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    const name = answer?.status?.name ?? certified;
    const isOther = answer?.status !== undefined && answer.status.clusterId !== clusterId;
    return name === undefined || isOther ? [] : [`${name} at ${address}`];
  };
  try {
    return (await Promise.all(addresses.map(look))).flat();
  } finally {
    plain.close();
    secure?.close();
  }
}

/** The name in the certificate that a node shows to everybody who connects. Undefined: nobody is there, or nobody with such a certificate. */
function certifiedNameAt(address: string, clock: Clock): Promise<string | undefined> {
  return new Promise((resolve) => {
    const { host, port } = splitAddress(address);
    // Nothing is told to the other side, so it need not be believed.
    const socket = connect({ host: host.replace(/^\[(.*)\]$/, '$1'), port, rejectUnauthorized: false, ALPNProtocols: ['h2'] });
    const cancel = clock.after(ATTEMPT_LIMIT_MS, () => socket.destroy());
    socket.once('secureConnect', () => {
      resolve(principalOfAltNames(socket.getPeerCertificate().subjectaltname)?.name);
      socket.destroy();
    });
    // `close` follows, and says the same.
    socket.on('error', () => undefined);
    socket.once('close', () => {
      cancel();
      resolve(undefined);
    });
  });
}
