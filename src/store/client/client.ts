import { assert } from '../../base/assert.ts';
import type { Clock } from '../../base/clock.ts';
import { optional, SeqError } from '../../base/errors.ts';
import type { Random } from '../../base/random.ts';
import type { UnderWay } from '../../base/under-way.ts';
import { isDialable, splitAddress } from '../../model/address.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import type { Founding } from '../../model/identity.ts';
import type { ProbeReport } from '../../model/probes.ts';
import type { RoutingTable } from '../../model/routing.ts';
import type { Version } from '../../model/version.ts';
import { ChannelPool } from '../../rpc/client/channel-pool.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import { leaseTermsFromWire, tableFromWire, versionToWire } from '../../rpc/codec/model.ts';
import { RouteServiceService } from '../../rpc/gen/seqsvr/v1/seq.ts';
import {
  type Assignment as WireAssignment,
  type RegisterResponse,
  StoreServiceService,
  type WatchRequest,
  type WindowQuery,
} from '../../rpc/gen/seqsvr/v1/store.ts';
import { RAISES_PER_REQUEST_MAX, RELEASES_PER_REQUEST_MAX } from '../../rpc/limits.ts';
import type { Transport } from '../../rpc/transport.ts';
import type { Caller, RaiseItem, ReleasedRange } from '../state/command.ts';
import { AssignmentCache } from './assignment-cache.ts';
import {
  CallBudget,
  callLeader,
  isRetryable,
  LeaderFinder,
  leaderAddressIn,
  type LeaderSearch,
  type Send,
  type StoreCall,
} from './retry.ts';
import {
  type Assignment,
  type Draining,
  outcomesFromWire,
  type OwnedSection,
  type RaiseAnswer,
  raisesToWire,
  type Registration,
  registrationFromWire,
  type ReleaseOutcome,
  releasesToWire,
  type Renewal,
  type RenewalLoad,
} from './types.ts';

export type { StoreCall } from './retry.ts';
export type {
  Assignment,
  Draining,
  OwnedSection,
  RaiseAnswer,
  Registration,
  ReleaseOutcome,
  Renewal,
  RenewalLoad,
} from './types.ts';
export type { Caller, RaiseItem, ReleasedRange as ReleasedRun } from '../state/command.ts';

/** Limits what a dead or paused store costs one attempt, because grpc-js has no connect timeout. */
const ATTEMPT_TIMEOUT_MS = 250;
/** When a renewal reports its connection as silent. A new connection must replace a dropped one within the lease. */
const RENEWAL_SILENT_MS = 1_000;
/** A store that sends retry hints stays the target for this long after its last reply as the leader. */
const BUSY_LEADER_MS = 1_500;
/** Total timeout for one further page of windows. It outlasts an election. */
const PAGE_TIMEOUT_MS = 3_000;

/** The time limits of one renewal. */
export interface RenewCall extends StoreCall {
  /** After this long the next call tries another StoreSvr, while this one keeps waiting. Less than `timeoutMs`. */
  readonly moveOnAfterMs: number;
}

/** The cluster that a client works with, and where its stores are. */
export interface KnownStores extends Founding {
  /** `host:port` of each store. */
  readonly stores: readonly string[];
}

export interface WatchHandlers {
  onAssignment(assignment: Assignment): void;
  /** Called once at the end, unless the watch was cancelled; open a new one then. NOT_LEADER becomes UNAVAILABLE. */
  onEnd(error: SeqError): void;
}

/**
 * The client for the StoreSvrs of one set, used by AllocSvrs and tools. It finds the leader and retries within the
 * caller's budget. Repeating register, raise, release or load is harmless.
 *
 * Methods reject with a SeqError, which is `definite` only if no attempt can have taken effect. NOT_LEADER is reported
 * as UNAVAILABLE.
 */
export class StoreClient {
  /** The stores of the newest routing table, followed by the seeds. */
  #endpoints: readonly string[];
  readonly #seeds: readonly string[];
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #attemptTimeoutMs: number;
  readonly #pool: ChannelPool;
  readonly #leader: LeaderFinder;
  readonly #search: LeaderSearch;
  readonly #watches: OpenWatches;
  #cache: { readonly incarnation: string; readonly assignments: AssignmentCache } | undefined;
  #renewalReplyCount = 0n;
  /** Store names by address, from the newest routing table. */
  readonly #names = new Map<string, string>();
  /** `undefined` until it is configured or learnt from the first store that replies. */
  #clusterId: string | undefined;
  /** `undefined` until it is given or learnt from a routing table. */
  #founding: Founding | undefined;
  readonly #onStores: ((known: KnownStores) => void) | undefined;

  /** `endpoints` needs at least one `host:port` of a StoreSvr. Throws INVALID_ARGUMENT for an invalid address. */
  constructor(options: {
    readonly endpoints: readonly string[];
    readonly clock: Clock;
    readonly random: Random;
    readonly attemptTimeoutMs?: number;
    /** Defaults to gRPC. */
    readonly wire?: Transport | undefined;
    /**
     * The expected cluster, 32 hex digits. Nodes of other clusters count as unreachable. Defaults to the first that
     * replies.
     */
    readonly clusterId?: string | undefined;
    /** The founding that the caller has worked with. Stores that were founded anew count as unreachable. */
    readonly founding?: Founding | undefined;
    /** Called with the first routing table, and whenever the stores or the cluster id change. */
    readonly onStores?: ((known: KnownStores) => void) | undefined;
  }) {
    const { endpoints, clock, random } = options;
    if (endpoints.length === 0)
      throw new SeqError('INVALID_ARGUMENT', 'at least one StoreSvr address must be given, got none');
    for (const endpoint of endpoints) splitAddress(endpoint);
    this.#seeds = [...endpoints];
    this.#endpoints = this.#seeds;
    this.#clock = clock;
    this.#random = random;
    this.#attemptTimeoutMs = options.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS;
    this.#clusterId = options.clusterId;
    this.#founding = options.founding;
    this.#onStores = options.onStores;
    const meantAt = (address: string) => ({
      cluster: this.#clusterId,
      founding: this.#founding,
      node: this.#names.get(address),
    });
    this.#pool = new ChannelPool({ clock, wire: options.wire, targetAt: meantAt });
    // Start at random, so that the clients of a set do not all try the same StoreSvr first.
    this.#leader = new LeaderFinder({ endpoints: this.#endpoints, start: random.below(endpoints.length) });
    this.#watches = new OpenWatches({
      onEnd: (address, error) => this.#recordFailure(address, error, Number.NEGATIVE_INFINITY),
    });
    this.#search = {
      target: () => this.#leader.target,
      onReply: (address) => this.#confirm(address),
      onError: (address, error, sentAtMs) => this.#recordFailure(address, error, sentAtMs),
      mayRetry: isRetryable,
    };
  }

  /** Registers an incarnation, which supersedes any earlier one. An empty `clusterId` accepts the cluster it finds. */
  async register(
    args: Caller & { readonly address: string; readonly zone: string; readonly clusterId: string },
    call: StoreCall,
  ): Promise<Registration> {
    const { allocId, incarnation, address, zone } = args;
    const clusterId = args.clusterId === '' ? (this.#clusterId ?? '') : args.clusterId;
    const request = { allocId, incarnation, address, zone, clusterId, knownLevel: NEWEST_LEVEL };
    const send: Send<RegisterResponse> = (channel, options) =>
      channel.call(StoreServiceService.register, request, options);
    const registration = registrationFromWire(await this.#retry('register', send, call));
    this.#clusterId = registration.clusterId;
    return registration;
  }

  /**
   * Makes ONE attempt and sends it before returning, so the caller can count the lease from the time of this call
   * (allocation rule 18). The outcome guides the next attempt. Silence is recorded BEFORE the deadline, so a leader
   * with a slow disk can still reply while a paused one does not cost the lease.
   */
  async renewOnce(
    args: Caller & {
      readonly routingVersion: Version | undefined;
      readonly loads?: readonly RenewalLoad[];
      readonly unusedCount?: bigint;
      readonly probes?: ProbeReport | undefined;
    },
    call: RenewCall,
  ): Promise<Renewal> {
    const { allocId, incarnation, loads = [], unusedCount = 0n } = args;
    const routingVersion = wireVersion(args.routingVersion);
    const cache = this.#cacheOf(args);
    const request = {
      allocId,
      incarnation,
      routingVersion,
      loads: [...loads],
      unusedCount,
      callCount: args.probes?.callCount,
      probeResults: [...(args.probes?.results ?? [])],
      replyCount: this.#renewalReplyCount,
      knownLevel: NEWEST_LEVEL,
      windowQuery: cache.query,
    };
    const address = this.#leader.target;
    const sentAtMs = this.#clock.nowMs();
    let hasMovedOn = false;
    const cancelMoveOn = this.#clock.after(call.moveOnAfterMs, () => {
      hasMovedOn = true;
      this.#leader.silent(address, sentAtMs);
    });
    try {
      const channel = this.#pool.to(address);
      const reply = channel.call(StoreServiceService.renew, request, call);
      const reportSilence = (): void => channel.unanswered(sentAtMs, sentAtMs + RENEWAL_SILENT_MS);
      const response = await reply.finally(this.#clock.after(RENEWAL_SILENT_MS, reportSilence));
      this.#confirm(address);
      // The leader has answered, however long the remaining pages take.
      this.#renewalReplyCount += 1n;
      cancelMoveOn();
      const lease = leaseTermsFromWire(response.lease);
      const assignment = response.assignment && this.#learnStores(await cache.complete(response.assignment));
      const { probeAddresses, mustRelease = false } = response;
      return { lease, assignment, probeAddresses, mustRelease, ...optional('keepsTogether', response.keepsTogether) };
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      // The timer has already recorded the silence, and another call may have reached this StoreSvr since.
      if (!hasMovedOn || error.code !== 'TIMEOUT') this.#recordFailure(address, error, sentAtMs);
      if (error.code !== 'NOT_LEADER') throw error;
      throw new SeqError('UNAVAILABLE', error.message, {
        cause: error,
        definite: error.definite,
        endpoint: address,
        attempts: 1,
      });
    } finally {
      cancelMoveOn();
    }
  }

  /**
   * Sends at most RAISES_PER_REQUEST_MAX raises in one request. Resolves after the commit with one outcome each, in
   * order. Batching is up to the caller.
   */
  async raise(
    args: Caller & { readonly raises: readonly RaiseItem[] },
    call: StoreCall,
  ): Promise<readonly RaiseAnswer[]> {
    const { allocId, incarnation, raises } = args;
    assert(raises.length <= RAISES_PER_REQUEST_MAX, 'a raise request is within its limit');
    const request = { allocId, incarnation, raises: raisesToWire(raises) };
    const send: Send<RaiseAnswer[]> = async (channel, options) =>
      outcomesFromWire(await channel.call(StoreServiceService.raise, request, options), raises.length);
    return this.#retry('raise', send, call);
  }

  /** Releases at most RELEASES_PER_REQUEST_MAX ranges and resolves after the commit. A repeated release is refused. */
  async release(
    args: Caller & { readonly generation: number; readonly releases: readonly ReleasedRange[] },
    call: StoreCall,
  ): Promise<ReleaseOutcome> {
    const { allocId, incarnation, generation, releases } = args;
    assert(releases.length <= RELEASES_PER_REQUEST_MAX, 'a release request is within its limit');
    const request = { allocId, incarnation, generation: BigInt(generation), releases: releasesToWire(releases) };
    return this.#retry(
      'release',
      (channel, options) => channel.call(StoreServiceService.release, request, options),
      call,
    );
  }

  /** Marks the caller as draining, so it gets no more sections. Returns what it still owns; call again to poll. */
  async drain({ allocId, incarnation }: Caller, call: StoreCall): Promise<Draining> {
    const cache = this.#cacheOf({ allocId, incarnation });
    const request = { allocId, incarnation, windowQuery: cache.query };
    const response = await this.#retry(
      'drain',
      (channel, options) => channel.call(StoreServiceService.drain, request, options),
      call,
    );
    return {
      assignment: this.#learnStores(await cache.complete(response.assignment)),
      successorCount: response.successorCount,
    };
  }

  /**
   * Returns whether the caller still owns each section, in order, confirmed by a quorum round that started after the
   * leader received the request. Takes at most RAISES_PER_REQUEST_MAX sections.
   */
  async confirm(
    { allocId, incarnation, sections }: Caller & { readonly sections: readonly OwnedSection[] },
    call: StoreCall,
  ): Promise<readonly boolean[]> {
    assert(sections.length <= RAISES_PER_REQUEST_MAX, 'a confirm request is within its limit');
    const request = {
      allocId,
      incarnation,
      sections: sections.map(({ section, epoch }) => ({ section, epoch: BigInt(epoch) })),
    };
    const { owned } = await this.#retry(
      'confirm',
      (channel, options) => channel.call(StoreServiceService.confirm, request, options),
      call,
    );
    if (owned.length !== sections.length)
      throw new SeqError('PROTOCOL', `${sections.length} sections asked, ${owned.length} answered`);
    return owned;
  }

  /**
   * Skips the incarnation's lease wait, so the caller must have proof that its process has exited. Resolves after the
   * commit.
   */
  async reportDeath(
    { allocId, incarnation, reason }: Caller & { readonly reason: string },
    call: StoreCall,
  ): Promise<void> {
    const request = { allocId, incarnation, reason };
    await this.#retry(
      'reportDeath',
      (channel, options) => channel.call(StoreServiceService.reportDeath, request, options),
      call,
    );
  }

  /** The newest table and the caller's windows, confirmed by a quorum. A window's maxSeq may lack later raises. */
  async load(caller: Caller, call: StoreCall): Promise<Assignment> {
    const cache = this.#cacheOf(caller);
    return this.#learnStores(await cache.complete(await this.#loadPage(caller, cache.query, call)));
  }

  /** The routing table of any store, which may be stale. The caller need not be registered. */
  async route(call: StoreCall): Promise<RoutingTable | undefined> {
    const { routing } = await this.#retry(
      'route',
      (channel, options) => channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, options),
      call,
    );
    return routing && tableFromWire(routing);
  }

  /** Opens a stream of routing tables from the presumed leader. The returned function cancels it without `onEnd`. */
  watch(args: Caller & { readonly routingVersion: Version | undefined }, handlers: WatchHandlers): () => void {
    const { allocId, incarnation } = args;
    const cache = this.#cacheOf(args);
    const request = {
      allocId,
      incarnation,
      routingVersion: wireVersion(args.routingVersion),
      windowQuery: cache.query,
    };
    const onAssignment = (assignment: Assignment): void => handlers.onAssignment(this.#learnStores(assignment));
    return this.#watches.open(this.#pool.to(this.#leader.target), request, cache, {
      onAssignment,
      onEnd: (error) => handlers.onEnd(error),
    });
  }

  get underWay(): UnderWay {
    return this.#pool.underWay;
  }

  /** Calls in flight and later ones end with CLOSED or UNAVAILABLE. */
  close(): void {
    this.#watches.close();
    this.#pool.close();
  }

  /** Windows belong to one incarnation. An AllocSvr has only one, so one cache suffices. */
  #cacheOf({ allocId, incarnation }: Caller): AssignmentCache {
    const load = (query: WindowQuery) =>
      this.#loadPage({ allocId, incarnation }, query, { timeoutMs: PAGE_TIMEOUT_MS });
    if (this.#cache?.incarnation !== incarnation)
      this.#cache = { incarnation, assignments: new AssignmentCache(this.#clock, load) };
    return this.#cache.assignments;
  }

  async #loadPage(
    { allocId, incarnation }: Caller,
    windowQuery: WindowQuery,
    call: StoreCall,
  ): Promise<WireAssignment | undefined> {
    const request = { allocId, incarnation, windowQuery };
    const response = await this.#retry(
      'load',
      (channel, options) => channel.call(StoreServiceService.load, request, options),
      call,
    );
    return response.assignment;
  }

  #retry<Response>(what: string, send: Send<Response>, call: StoreCall): Promise<Response> {
    const { signal } = call;
    const options = { what, clock: this.#clock, random: this.#random, call, attemptTimeoutMs: this.#attemptTimeoutMs };
    // Allow one extra attempt per round for a redirect.
    const budget = new CallBudget({ ...options, triesPerRound: this.#endpoints.length + 1 });
    return callLeader(this.#search, budget, (address, timeoutMs) =>
      send(this.#pool.to(address), { timeoutMs, signal }),
    );
  }

  /** Updates the endpoints from a routing table, because all seeds may eventually be replaced. */
  #learnStores<Known extends Assignment | undefined>(assignment: Known): Known {
    const known = assignment?.table.stores.filter(({ address }) => isDialable(address)) ?? [];
    if (known.length === 0) return assignment;
    const hasChanged =
      known.length !== this.#names.size || known.some(({ name, address }) => this.#names.get(address) !== name);
    const { clusterId = this.#clusterId, foundingId } = assignment?.table ?? {};
    if (!hasChanged && clusterId === this.#founding?.clusterId) return assignment;
    this.#clusterId = clusterId;
    this.#founding = clusterId === undefined ? undefined : { clusterId, ...optional('foundingId', foundingId) };
    this.#names.clear();
    for (const { name, address } of known) this.#names.set(address, name);
    const stores = [...this.#names.keys()];
    this.#endpoints = [...new Set([...stores, ...this.#seeds])];
    this.#leader.learn(this.#endpoints);
    if (this.#founding !== undefined) this.#onStores?.({ ...this.#founding, stores });
    return assignment;
  }

  #confirm(address: string): void {
    if (!this.#leader.confirm(address, this.#clock.nowMs())) return;
    this.#watches.endAllBut(address);
    this.#pool.keepOnly(new Set([...this.#endpoints, address]));
  }

  /** Updates the presumed leader after the request sent at `askedMs` failed. */
  #recordFailure(address: string, error: SeqError, sentAtMs: number): void {
    const to = leaderAddressIn(error);
    if (to !== undefined) {
      this.#leader.redirect({ from: address, to, sentAtMs });
    } else if (error.code === 'TIMEOUT') {
      this.#leader.silent(address, sentAtMs);
    } else if (error.retryAfterMs !== undefined) {
      // A busy leader stays the target. A store that waits to join sends hints too, for any length of time.
      this.#leader.silent(address, sentAtMs - BUSY_LEADER_MS);
    } else if (isRetryable(error)) {
      this.#leader.fail(address);
    }
  }
}

function wireVersion(version: Version | undefined) {
  return version === undefined ? undefined : versionToWire(version);
}

interface OpenWatch {
  readonly address: string;
  end(error: SeqError): void;
}

/** The open Watch streams. */
class OpenWatches {
  readonly #open = new Set<OpenWatch>();
  /** Called with the store's address and the error when a stream ends. */
  readonly #onEnd: (address: string, error: SeqError) => void;

  constructor(options: { readonly onEnd: (address: string, error: SeqError) => void }) {
    this.#onEnd = options.onEnd;
  }

  /** The returned function cancels the watch without calling `onEnd`. */
  open(channel: Channel, request: WatchRequest, cache: AssignmentCache, handlers: WatchHandlers): () => void {
    const stream = channel.serverStream(StoreServiceService.watch, request);
    const { address } = channel;
    const watch: OpenWatch = {
      address,
      end: (error) => {
        if (!this.#open.delete(watch)) return;
        stream.cancel();
        this.#onEnd(address, error);
        handlers.onEnd(
          error.code === 'NOT_LEADER'
            ? new SeqError('UNAVAILABLE', error.message, { cause: error, endpoint: address })
            : error,
        );
      },
    };
    this.#open.add(watch);
    const receive = async (reply: WireAssignment | undefined): Promise<void> => {
      const assignment = await parse(() => cache.complete(reply));
      if (assignment instanceof SeqError) watch.end(assignment);
      else if (this.#open.has(watch)) handlers.onAssignment(assignment);
    };
    stream.on('data', (response) => {
      if (this.#open.has(watch)) void receive(response.assignment);
    });
    // A cancelled stream still emits 'error'; with no listener that would end the process.
    stream.on('error', (error) => watch.end(channel.errorOf(error as Parameters<Channel['errorOf']>[0])));
    stream.on('end', () => watch.end(new SeqError('UNAVAILABLE', `${address} ended the watch`, { endpoint: address })));
    return () => {
      if (this.#open.delete(watch)) stream.cancel();
    };
  }

  /** Ends the watches on former leaders, which may push stale tables or, if paused, none at all. */
  endAllBut(leader: string): void {
    for (const watch of this.#open) {
      if (watch.address !== leader)
        watch.end(
          new SeqError('UNAVAILABLE', `${watch.address} no longer leads, ${leader} does`, { endpoint: leader }),
        );
    }
  }

  close(): void {
    for (const watch of this.#open) watch.end(new SeqError('CLOSED', 'the store client was closed'));
  }
}

async function parse<Value>(read: () => Value | Promise<Value>): Promise<Value | SeqError> {
  try {
    return await read();
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}
