import { type Clock, sleep } from '../base/clock.js';
import { formatDuration } from '../base/duration.js';
import { optional, SeqError } from '../base/errors.js';
import { GrowingTimeout } from '../base/growing-timeout.js';
import { type Random, systemRandom } from '../base/random.js';
import { isDialable } from '../model/address.js';
import type { ChannelPool } from '../rpc/client/channel-pool.js';
import { mainFaultOf } from '../rpc/connection-fault.js';
import type { GetStatusResponse, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.js';
import { RouteServiceService } from '../rpc/gen/seqsvr/v1/seq.js';
import { CallBudget, callLeader, leaderAddressIn, type LeaderSearch, type Send } from '../store/client/retry.js';
import { fetchStatuses, type NodeAnswer, withProgress } from '../telemetry/cluster-health.js';
import { fetchSighting } from '../telemetry/histories.js';
import { type NodeBallot, type ChoiceOptions, chooseCluster } from './cluster-choice.js';
import { ATTEMPT_TIMEOUT, SERVE_HINT } from './inspect.js';

/** The longest attempt at a change: the server's own limit plus time for the network. */
const CALL_LIMIT_MS = 31_000;
/** Maximum attempts in one chain of redirects. A longer chain only chases an election, so the search restarts. */
const HOPS_MAX = 3;
/** Maximum stores probed in one search. A set has far fewer; the limit guards against a hostile reply. */
const STORES_MAX = 64;

/** A store that answered. */
export interface SeenStore {
  readonly address: string;
  readonly status: GetStatusResponse;
  readonly store: StoreStatus;
}

interface FinderOptions extends ChoiceOptions {
  readonly endpoints: readonly string[];
  /** Only nodes of this cluster, or of one that was restored from it, may answer. */
  readonly clusterId?: string | undefined;
  readonly pool: ChannelPool;
  readonly clock: Clock;
  readonly random?: Random;
  readonly timeoutMs: number;
}

/** Discovers the stores of a set from any of its nodes, and calls the leader. */
export class StoreFinder {
  /** The addresses at which a search has found another cluster. Later searches skip them. */
  readonly excluded = new Set<string>();
  readonly #options: FinderOptions;
  readonly #endpoints: readonly string[];
  readonly #pool: ChannelPool;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #endMs: number;
  readonly #timeoutMs: number;
  readonly #probeTimeout = new GrowingTimeout(ATTEMPT_TIMEOUT);

  /** `timeoutMs` starts now and covers all calls made through this finder. */
  constructor(options: FinderOptions) {
    if (options.clusterId !== undefined) options.pool.setCluster(options.clusterId);
    this.#options = options;
    this.#endpoints = options.endpoints;
    this.#pool = options.pool;
    this.#clock = options.clock;
    this.#random = options.random ?? systemRandom;
    this.#timeoutMs = options.timeoutMs;
    this.#endMs = options.clock.nowMs() + options.timeoutMs;
  }

  /** The time left for the whole command, or 0 if it has run out. */
  get leftMs(): number {
    return Math.max(0, this.#endMs - this.#clock.nowMs());
  }

  /** Returns a finder for another set, which is another cluster. It gets the remaining time, at most `limitMs`. */
  elsewhere(endpoints: readonly string[], limitMs: number, choice: ChoiceOptions = {}): StoreFinder {
    return new StoreFinder({
      ...choice,
      endpoints,
      pool: this.#pool.branch(),
      clock: this.#clock,
      random: this.#random,
      timeoutMs: Math.min(limitMs, this.leftMs),
    });
  }

  pause(delayMs: number): Promise<void> {
    return sleep(this.#clock, Math.min(delayMs, this.leftMs));
  }

  /**
   * Returns every store that replies in time, among the endpoints, the members that they list, and the stores
   * in the routing tables of AllocSvrs. If no endpoint returns a status, throws their access error or UNAVAILABLE.
   * If the nodes belong to several clusters, chooseCluster() selects one or throws.
   */
  async search(): Promise<SeenStore[]> {
    const first = await this.#probe(this.#endpoints.filter((endpoint) => !this.excluded.has(endpoint)));
    if (first.every(({ status }) => status === undefined)) {
      const why = first.map(({ error }) => error).join('; ');
      const code = first.find(
        (answer) => answer.code === 'PERMISSION_DENIED' || answer.code === 'UNAUTHENTICATED',
      )?.code;
      if (code !== undefined) throw new SeqError(code, why, { definite: true });
      const hasTimedOut = first.some((answer) => answer.code === 'TIMEOUT');
      if (hasTimedOut && 2 * this.#probeTimeout.ms <= Math.min(this.leftMs, ATTEMPT_TIMEOUT.maxMs)) {
        this.#probeTimeout.onExpired();
        return this.search();
      }
      const hint = first.some((answer) => answer.code === 'PROTOCOL') ? SERVE_HINT : '';
      throw new SeqError('UNAVAILABLE', `no endpoint answers: ${why}${hint}`, {
        definite: true,
        ...optional('connectionFault', mainFaultOf(first)),
      });
    }
    if (this.#options.clusterId !== undefined)
      for (const { address, error } of first.filter(({ isForeign }) => isForeign))
        this.#options.calls?.onWarning?.(`ignoring ${address}: ${error}`);
    const own = await this.#ofOneCluster(first);
    const discovered = new Set<string>();
    for (const { address, status } of own) {
      if (status?.role?.$case === 'store')
        for (const member of status.role.value.members) discovered.add(member.address);
      if (status?.role?.$case === 'alloc') for (const store of await this.#storesOf(address)) discovered.add(store);
    }
    const isNew = (address: string): boolean => !this.#endpoints.includes(address) && !this.excluded.has(address);
    const others = [...discovered].filter((address) => isDialable(address) && isNew(address));
    return storesAmong(await this.#ofOneCluster([...own, ...(await this.#probe(others.slice(0, STORES_MAX)))]));
  }

  /** Returns the stores that reply at these addresses, with all facts that the health rule needs. */
  async inspect(addresses: readonly string[]): Promise<SeenStore[]> {
    const answers = await this.#probe(addresses.filter(isDialable).slice(0, STORES_MAX));
    const options = { pool: this.#pool, clock: this.#clock, timeoutMs: this.leftMs / 2 };
    return storesAmong(await Promise.all(answers.map((answer) => withProgress(answer, options))));
  }

  /** Returns one store's status. If there is no reply, passes the reason to `why` and returns `undefined`. */
  async statusAt(
    address: string,
    why: (reason: string) => void = () => undefined,
  ): Promise<GetStatusResponse | undefined> {
    const { status, error } = await this.answerAt(address);
    if (status === undefined) why(error);
    return status;
  }

  /** Asks one node for its status, once. */
  async answerAt(address: string): Promise<NodeAnswer> {
    const [answer = { address, status: undefined, error: 'it was not asked' }] = await this.#probe([address]);
    return answer;
  }

  /** Makes one attempt at one node. */
  callAt<Response>(address: string, send: Send<Response>): Promise<Response> {
    return send(this.#pool.to(address), { timeoutMs: this.#attemptMs() });
  }

  /**
   * Calls the leader and retries definite, retryable failures. Throws the leader's error or TIMEOUT. An indefinite
   * failure is thrown at once, because only the caller can check whether the change happened.
   */
  callLeader<Response>(send: Send<Response>): Promise<Response> {
    const limits = { call: { timeoutMs: this.leftMs }, attemptTimeoutMs: CALL_LIMIT_MS, triesPerRound: HOPS_MAX };
    const budget = new CallBudget({ what: 'the command', clock: this.#clock, random: this.#random, ...limits });
    let redirect: string | undefined;
    const search: LeaderSearch = {
      target: () => redirect,
      discover: () => this.#leaderAddress(budget.lastError !== undefined),
      onError: (_address, error) => {
        redirect = budget.isRoundOver ? undefined : leaderAddressIn(error);
      },
      mayRetry: ({ retryable, definite }) => retryable && definite,
      timeoutError: () => this.#timeoutError(budget.lastError),
    };
    // A change that timed out cannot be repeated, so an attempt gets callAt's long timeout, not the budget's short one.
    return callLeader(search, budget, (address) => this.callAt(address, send));
  }

  #timeoutError(last = new SeqError('UNAVAILABLE', 'no store leads', { definite: true })): SeqError {
    const within = formatDuration(Math.round(this.#timeoutMs));
    return new SeqError('TIMEOUT', `not done within ${within}: ${last.message}`, { definite: true, cause: last });
  }

  /**
   * Returns `undefined` if there is no leader. After a failed attempt it also does so if no store replies, so that the
   * leader's earlier error is reported instead of the search's timeout.
   */
  async #leaderAddress(hasFailedBefore: boolean): Promise<string | undefined> {
    try {
      return leaderOf(await this.search())?.address;
    } catch (error) {
      if (hasFailedBefore && SeqError.is(error, 'UNAVAILABLE')) return undefined;
      throw error;
    }
  }

  /** Drops the answers of other clusters, and addresses all later calls to the chosen one. */
  async #ofOneCluster(answers: readonly NodeAnswer[]): Promise<NodeAnswer[]> {
    const ids = new Set(answers.flatMap(({ status }) => status?.clusterId || []));
    const generations = new Set(answers.flatMap((answer) => generationOf(answer) ?? []));
    // Routing tables can be large, and nodes that agree on both have one history.
    const isInDoubt = ids.size > 1 || generations.size > 1;
    const ballots = isInDoubt ? (await Promise.all(answers.map((answer) => this.#ballotsOf(answer)))).flat() : [];
    const own = chooseCluster(ballots, this.#options);
    const clusterId = own[0]?.identity.clusterId ?? [...ids][0];
    for (const { address } of ballots.filter((ballot) => !own.includes(ballot))) this.excluded.add(address);
    for (const { address, status } of answers)
      if (status?.clusterId && status.clusterId !== clusterId) this.excluded.add(address);
    this.#pool.setCluster(clusterId);
    return answers.filter(({ address }) => !this.excluded.has(address));
  }

  /** A node that has a routing table always votes, so that a lost reply cannot leave another cluster unopposed. */
  async #ballotsOf(answer: NodeAnswer): Promise<NodeBallot[]> {
    const { address, status } = answer;
    if (!status?.clusterId || generationOf(answer) === undefined) return [];
    const [sighting] = await fetchSighting(address, {
      pool: this.#pool,
      clock: this.#clock,
      timeoutMs: this.#probeMs(),
    });
    return [sighting ?? { address, identity: { clusterId: status.clusterId, linked: [] } }];
  }

  async #storesOf(alloc: string): Promise<string[]> {
    try {
      const { routing } = await this.#pool
        .to(alloc)
        .call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: this.#probeMs() });
      return (routing?.stores ?? []).map(({ address }) => address);
    } catch (error) {
      // The AllocSvr has no routing table yet, so rely on the other endpoints.
      if (SeqError.is(error)) return [];
      throw error;
    }
  }

  #probe(addresses: readonly string[]) {
    return fetchStatuses(addresses, { pool: this.#pool, clock: this.#clock, timeoutMs: this.#probeMs() });
  }

  #probeMs(): number {
    return Math.max(1, Math.min(this.#probeTimeout.ms, this.leftMs));
  }

  #attemptMs(): number {
    return Math.max(1, Math.min(CALL_LIMIT_MS, this.leftMs));
  }
}

/** Returns `undefined` for a node without a routing table. */
function generationOf({ status }: NodeAnswer): bigint | undefined {
  return status?.role?.value.routingVersion?.generation || undefined;
}

function storesAmong(answers: readonly NodeAnswer[]): SeenStore[] {
  return answers.flatMap(({ address, status }) =>
    status?.role?.$case === 'store' ? [{ address, status, store: status.role.value }] : [],
  );
}

/** Returns the store that claims to lead. If two do for a moment, the higher term wins. */
export function leaderOf(stores: readonly SeenStore[]): SeenStore | undefined {
  return stores
    .filter(({ store }) => store.raftRole === 'leader')
    .sort((one, other) => Number(other.store.term - one.store.term))[0];
}

/**
 * Returns the store with the newest member list: the leader, else the one that has applied most. `undefined` if none
 * has a list.
 */
export function bestOf(stores: readonly SeenStore[]): SeenStore | undefined {
  const informed = stores.filter(({ store }) => store.members.length > 0);
  return (
    leaderOf(informed) ?? informed.sort((one, other) => Number(other.store.appliedIndex - one.store.appliedIndex))[0]
  );
}
