import { type Clock, sleep } from '../base/clock.ts';
import { formatDuration } from '../base/duration.ts';
import { SeqError } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import { isDialable } from '../model/address.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import { storeFaultOf } from '../model/store-health.ts';
import type { ChannelPool } from '../rpc/client/channel-pool.ts';
import type { GetStatusResponse, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import { CallBudget, callLeader, leaderAddressIn, type LeaderSearch, type Send } from '../store/client/retry.ts';
import { fetchStatuses, type NodeAnswer } from './cluster-health.ts';
import type { ChoiceOptions } from './cluster-choice.ts';
import { ClusterSearch, STORES_MAX } from './cluster-search.ts';

/** The longest attempt at a change: the server's own limit plus time for the network. */
const CALL_LIMIT_MS = 31_000;
/** Maximum attempts in one chain of redirects. A longer chain only chases an election, so the search restarts. */
const HOPS_MAX = 3;

/** A store that answered. */
export interface SeenStore {
  readonly address: string;
  readonly status: GetStatusResponse;
  readonly store: StoreStatus;
}

export interface FinderOptions extends ChoiceOptions {
  readonly endpoints: readonly string[];
  /** Only nodes of this cluster, or of one that was restored from it, may answer. */
  readonly clusterId?: string | undefined;
  readonly pool: ChannelPool;
  readonly clock: Clock;
  readonly random: Random;
  readonly timeoutMs: number;
}

/** Discovers the stores of a set from any of its nodes, and calls the leader. */
export class StoreFinder {
  readonly #options: FinderOptions;
  readonly #search: ClusterSearch;
  readonly #pool: ChannelPool;
  readonly #clock: Clock;
  readonly #random: Random;
  /** The latest of the searches that found the most stores. Those at the end of a command's time are cut short. */
  #fullestSearch: readonly SeenStore[] = [];

  /** `timeoutMs` starts now and covers all calls made through this finder. */
  constructor(options: FinderOptions) {
    if (options.clusterId !== undefined) options.pool.setCluster(options.clusterId);
    this.#options = options;
    this.#search = new ClusterSearch(options.endpoints, options);
    this.#pool = options.pool;
    this.#clock = options.clock;
    this.#random = options.random;
  }

  /** The addresses at which a search has found another cluster. */
  get excluded(): ReadonlySet<string> {
    return this.#search.excluded;
  }

  /** The time left for the whole command, or 0 if it has run out. */
  get leftMs(): number {
    return this.#search.leftMs;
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

  /** Returns every store that replies in time. Throws the errors of ClusterSearch.statuses(). */
  async search(): Promise<SeenStore[]> {
    const { clusterId, calls } = this.#options;
    const answers = await this.#search.statuses(({ address, error }) => {
      if (clusterId !== undefined) calls?.onWarning?.(`ignoring ${address}: ${error}`);
    });
    return storesAmong(answers);
  }

  /** Returns the stores that reply at these addresses. */
  async inspect(addresses: readonly string[]): Promise<SeenStore[]> {
    return storesAmong(await this.#probe(addresses.filter(isDialable).slice(0, STORES_MAX)));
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
      timeoutError: () => this.#timeoutError(budget),
    };
    // A change that timed out cannot be repeated, so an attempt gets callAt's long timeout, not the budget's short one.
    return callLeader(search, budget, (address) => this.callAt(address, send));
  }

  #timeoutError({ lastError, errors }: CallBudget): SeqError {
    const cause = lastError ?? new SeqError('UNAVAILABLE', whyNoLeader(this.#fullestSearch), { definite: true });
    const within = formatDuration(Math.round(this.#options.timeoutMs));
    const message = `not done within ${within}: ${errors.message || cause.message}`;
    return new SeqError('TIMEOUT', message, { definite: true, cause });
  }

  /**
   * Returns `undefined` if there is no leader. After a failed attempt or an earlier answer it also does so if no store
   * replies, so that the real cause is reported instead of the search's timeout.
   */
  async #leaderAddress(hasFailedBefore: boolean): Promise<string | undefined> {
    try {
      const stores = await this.search();
      if (stores.length >= this.#fullestSearch.length) this.#fullestSearch = stores;
      return leaderOf(stores)?.address;
    } catch (error) {
      if ((hasFailedBefore || this.#fullestSearch.length > 0) && SeqError.is(error, 'UNAVAILABLE')) return undefined;
      throw error;
    }
  }

  #probe(addresses: readonly string[]): Promise<NodeAnswer[]> {
    return fetchStatuses(addresses, this.#search.attempt);
  }

  #attemptMs(): number {
    return Math.max(1, Math.min(CALL_LIMIT_MS, this.leftMs));
  }
}

/** Empty stores beside one that has data must not advise the creation of a cluster. */
function whyNoLeader(stores: readonly SeenStore[]): string {
  if (stores.length > 0 && stores.every(({ store }) => store.awaitsCreation)) return NO_CLUSTER;
  const lost = stores.flatMap(({ status, store }) => {
    const fault = storeFaultOf({ own: store });
    return fault?.kind === 'quarantined' || fault?.kind === 'empty' ? `${status.name} ${fault.text}` : [];
  });
  return ['no store leads', ...lost].join('; ');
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
