import { systemClock } from '../../base/clock.ts';
import { ERRORS, optional, SeqError, refusalOf } from '../../base/errors.ts';
import { memberNamed } from '../../model/member-checks.ts';
import type { Policy } from '../../model/policy.ts';
import { NO_SETS, type SetMap } from '../../model/sets.ts';
import { policyFromWire, policyToWire, setMapFromWire } from '../../rpc/codec/model.ts';
import {
  AdminServiceService as Admin,
  type GetStatusResponse,
  type ListMembersResponse,
  type StoreMember,
} from '../../rpc/gen/seqsvr/v1/admin.ts';
import {
  type GetArbiterResponse,
  type ListSectionsResponse,
  PlacementServiceService as Placement,
} from '../../rpc/gen/seqsvr/v1/placement.ts';
import { type ConnectionArgs, type CounterName, type DialFiles, withinTimeout } from './connection.ts';
import { bestOf, StoreFinder, type FinderOptions } from '../../admin/store-finder.ts';
import { chooseCluster } from '../../admin/cluster-choice.ts';
import type { Inspection } from '../../admin/cluster-health.ts';
import { fetchSighting } from '../../admin/histories.ts';
import { systemRandom } from '../../base/random.ts';
import type { Counter, SeqClient, SeqClientOptions } from '../../client/client.ts';
import type { ClientCore } from '../../client/core.ts';
import { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { quietGrpc, type Transport } from '../../rpc/transport.ts';
import { transportOf } from './dial.ts';
import { inspectCluster, requireAccess } from '../../admin/inspection.ts';
import { withLocalStore } from './local-store.ts';
import { probe } from './probe.ts';

const POLL_EVERY_MS = 250;
/** Without --timeout, a store may take this long to start. A mistyped address should not block for five minutes. */
const START_WAIT_DEFAULT_MS = 15_000;

/** How long a silent endpoint can delay a client, only for the sake of a warning. */
const WARNING_LIMIT_MS = 500;

export interface SessionArgs
  extends Pick<ConnectionArgs, 'endpoints' | 'timeoutMs' | 'leftMs' | 'calls' | 'clusterId'> {
  readonly tls?: DialFiles | undefined;
  readonly isTimeoutGiven?: boolean;
  /** Set by a command that reports or awaits endpoints at which nothing listens. */
  readonly skipsProbe?: boolean;
}

/**
 * Connects a command to its cluster, runs `work`, and closes all connections. A default timeout starts here, and a
 * given one covers all sessions. Throws UNAVAILABLE early if nothing listens at the endpoints.
 */
export async function withSession<Result>(
  args: SessionArgs,
  work: (session: ClusterSession) => Promise<Result>,
): Promise<Result> {
  if (args.skipsProbe !== true) await probe(args, systemClock);
  await using session = new ClusterSession({ ...args, timeoutMs: withinTimeout(args, args.timeoutMs) });
  return await work(session);
}

/** A command's access to the nodes, the leader and the counters of a cluster. Connections open on first use. */
export class ClusterSession {
  readonly endpoints: readonly string[];
  /** Carries the command's credentials, request ID and call log. */
  readonly wire: Transport;
  /** Also leads from the main port of a local `serve` to its store. */
  readonly pool: ChannelPool;
  /** Calls the stores within the command's timeout. */
  readonly finder: StoreFinder;
  readonly #args: SessionArgs;
  readonly #clients: { close(): Promise<void> }[] = [];
  #lastMessage = '';

  /** Throws INVALID_ARGUMENT for unreadable or invalid credentials. */
  constructor(args: SessionArgs) {
    quietGrpc();
    this.#args = args;
    this.endpoints = args.endpoints;
    this.wire = transportOf(args);
    const plain = transportOf({ ...args, tls: undefined });
    this.pool = new ChannelPool({ clock: systemClock, wire: withLocalStore({ wire: this.wire, plain }) });
    this.finder = this.newFinder();
  }

  /** The rest of the command's timeout, in whole milliseconds and at least 1. */
  get leftMs(): number {
    return Math.max(1, Math.floor(this.finder.leftMs));
  }

  /** Returns a finder whose timeout starts now. One for another set needs a branch of the pool. */
  newFinder(options: Partial<Pick<FinderOptions, 'endpoints' | 'timeoutMs' | 'pool'>> = {}): StoreFinder {
    return new StoreFinder({ ...this.#args, pool: this.pool, clock: systemClock, random: systemRandom, ...options });
  }

  /** Queries every node. Throws UNAVAILABLE, or a node's error if the caller lacks permission. */
  async inspect(): Promise<Inspection> {
    const options = { ...this.#args, pool: this.pool, clock: systemClock };
    return requireAccess(await inspectCluster(this.#args.endpoints, options));
  }

  /** Connects a new client, and warns of endpoints that belong to another history. Rejects like SeqClient.connect(). */
  async newClient(options: Pick<SeqClientOptions, 'timeoutMs' | 'strict'> = {}): Promise<SeqClient> {
    // Loaded on demand, because most commands call only the stores.
    const { SeqClient } = await import('../../client/client.ts');
    return this.#connect((defaults) => SeqClient.connect({ ...defaults, ...options }));
  }

  /** Does newClient() for a command that also calls the owners of counters itself. */
  async newClientCore(): Promise<ClientCore> {
    const { connectCore } = await import('./client-core.ts');
    return this.#connect(connectCore);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async close(): Promise<void> {
    this.pool.close();
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  /** Returns the ID of the endpoints' cluster. Throws UNAVAILABLE if no responding store is a member. */
  async clusterId(): Promise<string> {
    const clusterId = bestOf(await this.finder.search())?.status.clusterId;
    if (clusterId === undefined)
      throw new SeqError('UNAVAILABLE', 'no store that answers is a member of a cluster', { definite: true });
    return clusterId;
  }

  /** Lists the members with a quorum read, so the result includes all earlier changes. */
  list(): Promise<ListMembersResponse> {
    return this.finder.callLeader((channel, options) => channel.call(Admin.listMembers, { confirm: true }, options));
  }

  /** Finds a member by name, preferring the old member to its replacement. Throws INVALID_ARGUMENT if there is none. */
  async member(name: string): Promise<StoreMember> {
    return memberNamed((await this.list()).members, name);
  }

  /**
   * Waits for the status of a store that may still be starting, or whose name may not resolve yet. Throws UNAVAILABLE,
   * with the message that `describe` makes, at the timeout or after an error that waiting cannot cure.
   */
  async awaitStatus(address: string, describe: (reason: string) => string): Promise<GetStatusResponse> {
    const startWaitMs = this.#args.isTimeoutGiven ? this.#args.timeoutMs : START_WAIT_DEFAULT_MS;
    // An attempt that is cut short would hide the real error behind a timeout.
    const reservedMs = Math.max(2 * POLL_EVERY_MS, this.finder.leftMs - startWaitMs);
    for (;;) {
      const { status, error, code = 'UNAVAILABLE', connectionFault } = await this.finder.answerAt(address);
      if (status !== undefined) return status;
      if (!ERRORS[code].retryable || this.finder.leftMs <= reservedMs)
        throw new SeqError('UNAVAILABLE', describe(error), {
          definite: true,
          ...optional('connectionFault', connectionFault),
        });
      this.progress(`waiting for a store at ${address}`);
      await this.finder.pause(POLL_EVERY_MS);
    }
  }

  /**
   * Sends a change to the leader. If the reply is lost, `isDone` checks the confirmed member list, and a change that
   * was not applied is retried. Throws the leader's error, or the original error if retrying is not possible.
   */
  async change(
    send: Parameters<StoreFinder['callLeader']>[0],
    isDone: (members: readonly StoreMember[]) => boolean,
  ): Promise<void> {
    for (;;) {
      try {
        await this.finder.callLeader(send);
        return;
      } catch (error) {
        if (!SeqError.is(error) || error.definite || this.finder.leftMs === 0) throw error;
        const isApplied = await this.list().then(
          ({ members }) => isDone(members),
          // If the list is unavailable too, report the original error.
          () => undefined,
        );
        if (isApplied === true) return;
        if (isApplied === undefined) throw error;
        if (!error.retryable) throw error;
        await this.finder.pause(POLL_EVERY_MS);
      }
    }
  }

  /** Polls the confirmed member list until `state` returns `undefined`. See pollUntil(). */
  until(goal: string, state: (members: readonly StoreMember[]) => string | undefined): Promise<void> {
    return this.pollUntil(goal, async () => state((await this.list()).members));
  }

  /**
   * Calls `poll` until it returns `undefined`, and shows its other results as progress. Throws TIMEOUT with the last
   * result. That error is definite, because the change has already been accepted.
   */
  async pollUntil(goal: string, poll: () => Promise<string | undefined>, everyMs = POLL_EVERY_MS): Promise<void> {
    let message = 'no response yet';
    while (this.finder.leftMs > 0) {
      try {
        const now = await poll();
        if (now === undefined) return;
        message = now;
        this.progress(now);
      } catch (error) {
        // Keep waiting through a leader change, which happens when the leader itself is removed.
        if (!SeqError.is(error) || !error.retryable) throw error;
        message = error.message;
      }
      await this.finder.pause(everyMs);
    }
    throw new SeqError(
      'TIMEOUT',
      `the change was made, but ${goal} did not finish in time: ${message}; it continues in the background`,
      {
        definite: true,
      },
    );
  }

  /** Shows a progress message if it is new. */
  progress(message: string): void {
    if (message !== this.#lastMessage) this.#args.calls?.onProgress?.(message);
    this.#lastMessage = message;
  }

  async #connect<Client extends { close(): Promise<void> }>(
    open: (options: SeqClientOptions) => Promise<Client>,
  ): Promise<Client> {
    const { endpoints, timeoutMs } = this.#args;
    const [client] = await Promise.all([
      open({ endpoints, timeoutMs, wire: this.wire }),
      // The client waits longer for a majority, and reports it if there is none.
      this.#clients.length === 0 && this.#warnOfOtherHistories().catch(refusalOf),
    ]);
    this.#clients.push(client);
    return client;
  }

  async #warnOfOtherHistories(): Promise<void> {
    const { endpoints, timeoutMs } = this.#args;
    if (endpoints.length < 2) return;
    const options = { pool: this.pool.branch(), clock: systemClock, timeoutMs: Math.min(WARNING_LIMIT_MS, timeoutMs) };
    const sightings = await Promise.all(endpoints.map((endpoint) => fetchSighting(endpoint, options)));
    chooseCluster(sightings.flat(), this.#args);
  }
}

/** Runs a session that only queries every node. See ClusterSession.inspect(). */
export function inspect(args: SessionArgs): Promise<Inspection> {
  return withSession(args, (session) => session.inspect());
}

export function counterOf(client: SeqClient, name: CounterName): Counter {
  return name.key === undefined ? client.uid(name.uid) : client.key(name.key);
}

export function fetchArbiter(finder: StoreFinder): Promise<GetArbiterResponse> {
  return finder.callLeader((channel, options) => channel.call(Placement.getArbiter, {}, options));
}

/**
 * Lists the sections of one AllocSvr, or by default all sections. A long list is read in pages, and has the last one's
 * version.
 */
export async function fetchSections(finder: StoreFinder, allocId = ''): Promise<ListSectionsResponse> {
  const pages: ListSectionsResponse['sections'][] = [];
  for (let firstSection = 0; ;) {
    const request = { allocId, firstSection };
    const { nextSection = 0, ...page } = await finder.callLeader((channel, options) =>
      channel.call(Placement.listSections, request, options),
    );
    pages.push(page.sections);
    if (nextSection <= firstSection) return { ...page, sections: pages.flat() };
    firstSection = nextSection;
  }
}

/** Returns the committed policy. */
export async function setPolicy(finder: StoreFinder, policy: Policy, reason: string): Promise<Policy> {
  const request = { policy: policyToWire(policy), reason };
  const answer = await finder.callLeader((channel, options) => channel.call(Placement.setPolicy, request, options));
  return policyFromWire(answer.policy);
}

/** Fetches the set map from the leader. Version 0 means that there is no map. */
export async function fetchSetMap(finder: StoreFinder): Promise<SetMap> {
  const { sets } = await finder.callLeader((channel, options) => channel.call(Placement.getSets, {}, options));
  return sets === undefined || sets.version === 0n ? NO_SETS : setMapFromWire(sets);
}
