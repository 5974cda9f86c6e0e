import { assert } from '../../base/assert.js';
import { type Clock, sleep } from '../../base/clock.js';
import { SeqError } from '../../base/errors.js';
import type { Random } from '../../base/random.js';
import { sumUnderWay, type UnderWay } from '../../base/under-way.js';
import { isDialable, splitAddress } from '../../model/address.js';
import { NEWEST_LEVEL } from '../../model/cluster-level.js';
import type { Version } from '../../model/version.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import type { CallOptions, Channel } from '../../rpc/client/channel.js';
import { versionToWire } from '../../rpc/codec/model.js';
import { type RegisterResponse, StoreServiceService, type WatchRequest } from '../../rpc/gen/seqsvr/v1/store.js';
import { RAISES_PER_REQUEST_MAX, RELEASES_PER_REQUEST_MAX } from '../../rpc/limits.js';
import { misdirected } from '../../rpc/misdirected.js';
import type { Wire } from '../../rpc/transport.js';
import type { Caller, RaiseItem, ReleasedRun } from '../state/command.js';
import { RaiseBatches } from './raise-batches.js';
import { CallBudget, isWorthRetrying, LeaderFinder, type StoreCall } from './retry.js';
import {
  type Assignment,
  assignmentFromWire,
  type Draining,
  outcomesFromWire,
  type OwnedSection,
  type RaiseOutcome,
  raisesToWire,
  type Registration,
  registrationFromWire,
  type ReleaseOutcome,
  releasesToWire,
  type Renewal,
  renewalFromWire,
  type SectionLoad,
} from './types.js';

export type { StoreCall } from './retry.js';
export type { Assignment, Draining, OwnedSection, RaiseOutcome, Registration, ReleaseOutcome, Renewal, SectionLoad } from './types.js';
export type { Caller, RaiseItem, ReleasedRun } from '../state/command.js';

/** A dead or paused peer costs one attempt no more than this, in ms: grpc-js has no connect timeout. */
const ATTEMPT_TIMEOUT_MS = 250;

/** What a caller grants one renewal. */
export interface RenewCall extends StoreCall {
  /** In ms: after it the next call tries another StoreSvr, while this one goes on waiting for its answer. Less than timeoutMs. */
  readonly moveOnAfterMs: number;
}

type Send<Response> = (channel: Channel, options: CallOptions) => Promise<Response>;

/**
 * The door to the StoreSvrs of one set, for AllocSvrs and tools. It finds the leader, follows it, and tries again
 * within the caller's budget; register, raise, release and load are made so that a repeat is harmless.
 *
 * Every method rejects with a SeqError. `definite` means that nothing happened at any StoreSvr; once one attempt may
 * have arrived, the error of the whole call is not definite. NOT_LEADER never leaves: it becomes UNAVAILABLE.
 */
export class StoreClient {
  /** Where stores are asked for: those of the newest table that was seen, then those that the caller named. */
  #endpoints: readonly string[];
  readonly #given: readonly string[];
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #attemptTimeoutMs: number;
  readonly #pool: ChannelPool;
  /** Apart, for tools dial any node: the pool of the calls keeps to the set's own StoreSvrs. */
  readonly #leader: LeaderFinder;
  readonly #watches: Watches;
  /** The names of the stores by their addresses, as the newest table has them. */
  readonly #names = new Map<string, string>();
  /** Undefined until one was named: whoever answers first is believed. */
  #clusterId: string | undefined;
  readonly #onStores: ((known: { readonly clusterId: string; readonly stores: readonly string[] }) => void) | undefined;
  readonly #raises: RaiseBatches;

  /** `endpoints`: `host:port` of StoreSvrs, at least one. Throws INVALID_ARGUMENT when one is not an address. */
  constructor(options: {
    readonly endpoints: readonly string[];
    readonly clock: Clock;
    readonly random: Random;
    readonly attemptTimeoutMs?: number;
    /** How its calls travel. Default: gRPC. */
    readonly wire?: Wire | undefined;
    /** The cluster that is meant, 32 hex digits: a node of another one counts as one that does not answer. Default: the first that answers. */
    readonly clusterId?: string | undefined;
    /** Hears where the stores of the cluster are, each time that changes. */
    readonly onStores?: ((known: { readonly clusterId: string; readonly stores: readonly string[] }) => void) | undefined;
  }) {
    const { endpoints, clock, random } = options;
    if (endpoints.length === 0) throw new SeqError('INVALID_ARGUMENT', 'at least one StoreSvr address is needed, got none');
    for (const endpoint of endpoints) splitAddress(endpoint);
    this.#given = [...endpoints];
    this.#endpoints = this.#given;
    this.#clock = clock;
    this.#random = random;
    this.#attemptTimeoutMs = options.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS;
    this.#clusterId = options.clusterId;
    this.#onStores = options.onStores;
    const meantAt = (address: string) => ({ cluster: this.#clusterId, node: this.#names.get(address) });
    this.#pool = new ChannelPool({ clock, wire: options.wire, meantAt });
    // A random start, so that the clients of a set do not all ask the same StoreSvr first.
    this.#leader = new LeaderFinder({ endpoints: this.#endpoints, start: random.below(endpoints.length) });
    this.#watches = new Watches({ onEnd: (address, error) => this.#learn(address, error, Number.NEGATIVE_INFINITY) });
    this.#raises = new RaiseBatches({
      clock,
      send: async (address, { allocId, incarnation, raises }, options) => {
        const request = { allocId, incarnation, raises: raisesToWire(raises) };
        return outcomesFromWire(await this.#pool.to(address).call(StoreServiceService.raise, request, options), raises.length);
      },
    });
  }

  /** Makes an incarnation known; it supersedes any former one. `clusterId` '' takes the cluster it finds. */
  async register(
    ask: Caller & { readonly address: string; readonly zone: string; readonly clusterId: string },
    call: StoreCall,
  ): Promise<Registration> {
    const { allocId, incarnation, address, zone } = ask;
    const clusterId = ask.clusterId === '' ? (this.#clusterId ?? '') : ask.clusterId;
    const request = { allocId, incarnation, address, zone, clusterId, knownLevel: NEWEST_LEVEL };
    const send: Send<RegisterResponse> = async (channel, options) => {
      try {
        return await channel.call(StoreServiceService.register, request, options);
      } catch (error) {
        throw ofAnotherCluster(error) ?? error;
      }
    };
    const registration = registrationFromWire(await this.#retry('register', send, call));
    this.#clusterId = registration.clusterId;
    return registration;
  }

  /**
   * ONE attempt on the wire, sent before this function returns its promise: a lease counts from the send, so the caller
   * reads its clock, calls, and knows. What is learnt about the leader serves the next attempt; that nothing came for a
   * while is learnt BEFORE the deadline, for a leader with a slow disk must get to answer and a paused one cost no lease.
   */
  async renewOnce(
    ask: Caller & { readonly routingVersion: Version | undefined; readonly loads?: readonly SectionLoad[]; readonly unusedCount?: bigint },
    call: RenewCall,
  ): Promise<Renewal> {
    const { allocId, incarnation, loads = [], unusedCount = 0n } = ask;
    const routingVersion = wireVersion(ask.routingVersion);
    const request = { allocId, incarnation, routingVersion, loads: loads.map((load) => ({ ...load })), unusedCount, knownLevel: NEWEST_LEVEL };
    const address = this.#leader.target;
    const askedMs = this.#clock.nowMs();
    let hasMovedOn = false;
    const cancelMoveOn = this.#clock.after(call.moveOnAfterMs, () => {
      hasMovedOn = true;
      this.#leader.silent(address, askedMs);
    });
    try {
      const response = await this.#pool.to(address).call(StoreServiceService.renew, request, call);
      this.#confirm(address);
      const renewal = renewalFromWire(response);
      this.#learnStores(renewal.assignment);
      return renewal;
    } catch (error) {
      if (!(error instanceof SeqError)) throw error;
      // Its silence was learnt when it was news; since then another call may have heard from the very same StoreSvr.
      if (!hasMovedOn || error.code !== 'TIMEOUT') this.#learn(address, error, askedMs);
      if (error.code !== 'NOT_LEADER') throw error;
      throw new SeqError('UNAVAILABLE', error.message, { cause: error, definite: error.definite, endpoint: address, attempts: 1 });
    } finally {
      cancelMoveOn();
    }
  }

  /**
   * At most RAISES_PER_REQUEST_MAX; answered after commit, one outcome for each, in the order asked. Calls that come
   * while others of the same caller are under way share a request (raise-batches.ts).
   */
  async raise(ask: Caller & { readonly raises: readonly RaiseItem[] }, call: StoreCall): Promise<readonly RaiseOutcome[]> {
    assert(ask.raises.length <= RAISES_PER_REQUEST_MAX, 'a raise request is within its limit');
    return this.#retry('raise', ({ address }, options) => this.#raises.raise(address, ask, options), call);
  }

  /** At most RELEASES_PER_REQUEST_MAX runs; answered after commit. A repeat of a release that got through is refused. */
  async release(ask: Caller & { readonly generation: number; readonly releases: readonly ReleasedRun[] }, call: StoreCall): Promise<ReleaseOutcome> {
    const { allocId, incarnation, generation, releases } = ask;
    assert(releases.length <= RELEASES_PER_REQUEST_MAX, 'a release request is within its limit');
    const request = { allocId, incarnation, generation: BigInt(generation), releases: releasesToWire(releases) };
    return this.#retry('release', (channel, options) => channel.call(StoreServiceService.release, request, options), call);
  }

  /** Says that the caller is about to stop: it gets no further sections. Answers with what it still owns. Asked again, it tells how things stand. */
  async drain({ allocId, incarnation }: Caller, call: StoreCall): Promise<Draining> {
    const request = { allocId, incarnation };
    const response = await this.#retry('drain', (channel, options) => channel.call(StoreServiceService.drain, request, options), call);
    return { assignment: this.#learnStores(assignmentFromWire(response.assignment)), successorCount: response.successorCount };
  }

  /**
   * Which of these the caller still owns, in the order asked: confirmed by a quorum in a round that began after the leader
   * received this. At most RAISES_PER_REQUEST_MAX.
   */
  async confirm(
    { allocId, incarnation, sections }: Caller & { readonly sections: readonly OwnedSection[] },
    call: StoreCall,
  ): Promise<readonly boolean[]> {
    assert(sections.length <= RAISES_PER_REQUEST_MAX, 'a confirm request is within its limit');
    const request = { allocId, incarnation, sections: sections.map(({ section, epoch }) => ({ section, epoch: BigInt(epoch) })) };
    const { owned } = await this.#retry('confirm', (channel, options) => channel.call(StoreServiceService.confirm, request, options), call);
    if (owned.length !== sections.length) throw new SeqError('PROTOCOL', `${sections.length} sections asked, ${owned.length} answered`);
    return owned;
  }

  /** Call only with what a parent saw of its own child: this run's lease is not waited out any more. Answered after commit. */
  async reportDeath({ allocId, incarnation, reason }: Caller & { readonly reason: string }, call: StoreCall): Promise<void> {
    const request = { allocId, incarnation, reason };
    await this.#retry('reportDeath', (channel, options) => channel.call(StoreServiceService.reportDeath, request, options), call);
  }

  /** The newest table and the caller's windows, confirmed by a quorum. */
  async load({ allocId, incarnation }: Caller, call: StoreCall): Promise<Assignment> {
    const request = { allocId, incarnation };
    const response = await this.#retry('load', (channel, options) => channel.call(StoreServiceService.load, request, options), call);
    return this.#learnStores(assignmentFromWire(response.assignment));
  }

  /** Opens one stream of tables from whom we take for the leader. It ends once: see WatchHandlers. The returned function ends it silently. */
  watch(ask: Caller & { readonly routingVersion: Version | undefined }, handlers: WatchHandlers): () => void {
    const { allocId, incarnation } = ask;
    const request = { allocId, incarnation, routingVersion: wireVersion(ask.routingVersion) };
    const onAssignment = (assignment: Assignment): void => handlers.onAssignment(this.#learnStores(assignment));
    return this.#watches.open(this.#pool.to(this.#leader.target), request, { onAssignment, onEnd: (error) => handlers.onEnd(error) });
  }

  get underWay(): UnderWay {
    return sumUnderWay([{ raiseLanes: this.#raises.laneCount }, this.#pool.underWay]);
  }

  /** Calls in flight and later ones end with CLOSED or UNAVAILABLE. */
  close(): void {
    this.#watches.close();
    this.#pool.close();
  }

  async #retry<Response>(what: string, send: Send<Response>, call: StoreCall): Promise<Response> {
    const { signal } = call;
    const options = { what, clock: this.#clock, random: this.#random, call, attemptTimeoutMs: this.#attemptTimeoutMs };
    // One try more than there are endpoints: a redirect takes one.
    const budget = new CallBudget({ ...options, triesPerRound: this.#endpoints.length + 1 });
    for (;;) {
      const { attemptMs } = budget;
      if (attemptMs === 0 || signal?.aborted) throw budget.spent();
      const address = this.#leader.target;
      const askedMs = this.#clock.nowMs();
      try {
        const response = await send(this.#pool.to(address), { timeoutMs: attemptMs, signal });
        this.#confirm(address);
        return response;
      } catch (error) {
        if (!(error instanceof SeqError)) throw error;
        this.#learn(address, error, askedMs);
        budget.failed(error);
        if (!isWorthRetrying(error)) throw budget.refusal(error);
      }
      const pauseMs = budget.pauseMs();
      if (pauseMs > 0) await sleep(this.#clock, pauseMs, signal);
    }
  }

  /** Members come and go: who was given at the start may all be gone one day. */
  #learnStores<Known extends Assignment | undefined>(assignment: Known): Known {
    const known = assignment?.table.stores.filter(({ address }) => isDialable(address)) ?? [];
    if (known.length === 0) return assignment;
    const isNews = known.length !== this.#names.size || known.some(({ name, address }) => this.#names.get(address) !== name);
    this.#clusterId = assignment?.table.clusterId ?? this.#clusterId;
    if (!isNews) return assignment;
    this.#names.clear();
    for (const { name, address } of known) this.#names.set(address, name);
    const stores = [...this.#names.keys()];
    this.#endpoints = [...new Set([...stores, ...this.#given])];
    this.#leader.learn(this.#endpoints);
    if (this.#clusterId !== undefined) this.#onStores?.({ clusterId: this.#clusterId, stores });
    return assignment;
  }

  #confirm(address: string): void {
    if (!this.#leader.confirm(address, this.#clock.nowMs())) return;
    this.#watches.endAllBut(address);
    this.#pool.keepOnly(new Set([...this.#endpoints, address]));
  }

  /** `askedMs`: when it was asked what it answers with `error`, in ms of the clock. */
  #learn(address: string, error: SeqError, askedMs: number): void {
    if (error.code === 'NOT_LEADER' && error.redirect !== undefined && isDialable(error.redirect.address)) {
      this.#leader.redirect({ from: address, to: error.redirect.address, askedMs });
    } else if (error.code === 'TIMEOUT') {
      this.#leader.silent(address, askedMs);
    } else if (isWorthRetrying(error) && error.retryAfterMs === undefined) {
      // Who names a time to come back is the one to come back to.
      this.#leader.fail(address);
    }
  }
}

/** What 0.1.0 says to a newcomer that means another cluster: it knows no field for it. */
function ofAnotherCluster(error: unknown): SeqError | undefined {
  if (!SeqError.is(error, 'PERMISSION_DENIED') || !/^this is cluster [0-9a-f]{32}, the caller is of/.test(error.message)) return undefined;
  return misdirected('cluster', error.message, error.endpoint);
}

function wireVersion(version: Version | undefined) {
  return version === undefined ? undefined : versionToWire(version);
}

export interface WatchHandlers {
  onAssignment(assignment: Assignment): void;
  /** Called once, last; not after cancel(). NOT_LEADER is told as UNAVAILABLE. Open another one then. */
  onEnd(error: SeqError): void;
}

interface Watch {
  readonly address: string;
  end(error: SeqError): void;
}

/** The open Watch streams, by the StoreSvr that feeds them. */
export class Watches {
  readonly #open = new Set<Watch>();
  /** Hears why a stream ended, with the address that ended it. */
  readonly #onEnd: (address: string, error: SeqError) => void;

  constructor(options: { readonly onEnd: (address: string, error: SeqError) => void }) {
    this.#onEnd = options.onEnd;
  }

  /** The returned function ends it silently. */
  open(channel: Channel, request: WatchRequest, handlers: WatchHandlers): () => void {
    const stream = channel.serverStream(StoreServiceService.watch, request);
    const { address } = channel;
    const watch: Watch = {
      address,
      end: (error) => {
        if (!this.#open.delete(watch)) return;
        stream.cancel();
        this.#onEnd(address, error);
        handlers.onEnd(error.code === 'NOT_LEADER' ? new SeqError('UNAVAILABLE', error.message, { cause: error, endpoint: address }) : error);
      },
    };
    this.#open.add(watch);
    stream.on('data', (response) => {
      if (!this.#open.has(watch)) return;
      const assignment = parse(() => assignmentFromWire(response.assignment));
      if (assignment instanceof SeqError) watch.end(assignment);
      else handlers.onAssignment(assignment);
    });
    // A cancelled stream still emits 'error'; with no listener that would end the process.
    stream.on('error', (error) => watch.end(channel.errorOf(error as Parameters<Channel['errorOf']>[0])));
    stream.on('end', () => watch.end(new SeqError('UNAVAILABLE', `${address} ended the watch`, { endpoint: address })));
    return () => {
      if (this.#open.delete(watch)) stream.cancel();
    };
  }

  /** Another StoreSvr leads now: what a former one may still push, or not push because it is paused, is of no use. */
  endAllBut(leader: string): void {
    for (const watch of this.#open) {
      if (watch.address !== leader) watch.end(new SeqError('UNAVAILABLE', `${watch.address} no longer leads, ${leader} does`, { endpoint: leader }));
    }
  }

  close(): void {
    for (const watch of this.#open) watch.end(new SeqError('CLOSED', 'the store client was closed'));
  }
}

function parse<Value>(read: () => Value): Value | SeqError {
  try {
    return read();
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}
