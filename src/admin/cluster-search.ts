import { AttemptErrors } from '../base/attempt-errors.ts';
import { sleep } from '../base/clock.ts';
import { formatDuration } from '../base/duration.ts';
import { invalid, optional, refusalOf, SeqError } from '../base/errors.ts';
import { GrowingTimeout } from '../base/growing-timeout.ts';
import { isDialable, splitAddress } from '../model/address.ts';
import { gatewayAddressOf, type RoutingTable } from '../model/routing.ts';
import { tableFromWire } from '../rpc/codec/model.ts';
import { mainFaultOf } from '../rpc/connection-fault.ts';
import { fetchStatuses, type NodeAnswer, type QueryOptions } from './cluster-health.ts';
import { discoverRoute } from './discovery.ts';
import { sightingsIn } from './histories.ts';
import { type ChoiceOptions, chooseCluster, type NodeBallot } from './cluster-choice.ts';

/** The timeout for one call to one node, so that a dead node cannot use up the whole command's time. */
export const ATTEMPT_LIMIT_MS = 1_000;
/** That timeout grows while no endpoint answers in time, because the network may only be slow. */
const ATTEMPT_TIMEOUT = { firstMs: ATTEMPT_LIMIT_MS, maxMs: 8_000 };
/** The pause between two rounds over all endpoints. */
export const ROUND_PAUSE_MS = 100;
/** Maximum stores probed in one search. A set has far fewer; the limit guards against a hostile reply. */
export const STORES_MAX = 64;
/** Ends the error of an operator's command that has reached a port for callers. */
const SERVE_HINT =
  "; for 'seqsvr serve', run seqctl on its machine or in its container, where its store is at 127.0.0.1, --port + 1";

export interface SearchOptions extends QueryOptions, ChoiceOptions {
  /** Lets table() return a gateway's table, which lists no nodes. */
  readonly acceptsGateway?: boolean;
}

interface RouteReply {
  readonly address: string;
  readonly table: RoutingTable;
  readonly ballots: readonly NodeBallot[];
}

/**
 * Finds the cluster at a command's endpoints. If they belong to several clusters, chooseCluster() selects one or
 * throws. table() needs only a caller's rights, whereas statuses() also works before the cluster has a routing table.
 */
export class ClusterSearch {
  /** The addresses at which the search has found another cluster. It does not ask them again. */
  readonly excluded = new Set<string>();
  readonly #endpoints: readonly string[];
  readonly #options: SearchOptions;
  readonly #endMs: number;
  readonly #attemptTimeout = new GrowingTimeout(ATTEMPT_TIMEOUT);

  /** `timeoutMs` starts now and covers all calls of this search. */
  constructor(endpoints: readonly string[], options: SearchOptions) {
    this.#endpoints = endpoints;
    this.#options = options;
    this.#endMs = options.clock.nowMs() + options.timeoutMs;
  }

  get leftMs(): number {
    return Math.max(0, this.#endMs - this.#options.clock.nowMs());
  }

  /** The timeout for one call that this network has turned out to need. */
  get attemptMs(): number {
    return this.#attemptTimeout.ms;
  }

  /** The options of one call to one node. */
  get attempt(): SearchOptions {
    return { ...this.#options, timeoutMs: Math.max(1, Math.min(this.attemptMs, this.leftMs)) };
  }

  /**
   * Asks the endpoints until one returns a routing table. Throws UNAVAILABLE on timeout, ABORTED if the signal fires,
   * or the last error if none was retryable.
   */
  async table(): Promise<RoutingTable> {
    const { clock, timeoutMs, signal, acceptsGateway } = this.#options;
    for (const endpoint of this.#endpoints) splitAddress(endpoint);
    let last = new SeqError('UNAVAILABLE', 'no time was left');
    const errorsAt = new Map(this.#endpoints.map((endpoint) => [endpoint, new AttemptErrors()]));
    const ask = async (endpoint: string): Promise<RouteReply | SeqError> => {
      const result = await this.#routeAt(endpoint);
      if (result instanceof SeqError) errorsAt.get(endpoint)?.record(result);
      return result;
    };
    while (this.leftMs > 0) {
      const results = await Promise.all(this.#candidates().map(ask));
      const replies = results.filter((result): result is RouteReply => !(result instanceof SeqError));
      const errors = results.filter((result) => result instanceof SeqError);
      this.#choose(replies.flatMap(({ ballots }) => ballots));
      for (const { address, table } of this.#withoutExcluded(replies)) {
        if (acceptsGateway || gatewayAddressOf(table) === undefined) return table;
        const needs = `this command needs a store or an AllocSvr${SERVE_HINT}`;
        errors.push(invalid(`${address} is a gateway, which serves only counters: ${needs}`));
      }
      last = errors.at(-1) ?? last;
      if (errors.every(({ retryable }) => !retryable)) throw last;
      if (errors.some(({ code }) => code === 'TIMEOUT')) this.#attemptTimeout.onExpired();
      await sleep(clock, Math.min(ROUND_PAUSE_MS, this.leftMs), signal);
    }
    const within = formatDuration(Math.round(timeoutMs));
    const reasons = new Set([...errorsAt.values()].flatMap(({ mostTelling }) => mostTelling?.message ?? []));
    const why = [...reasons].join('; ') || last.message;
    const message = `no routing table from ${this.#endpoints.join(', ')} within ${within}: ${why}`;
    throw new SeqError('UNAVAILABLE', message, { definite: true, cause: last });
  }

  /**
   * Returns the answers of the endpoints and of the stores that they list, and addresses the pool's later calls to
   * their cluster. If no endpoint returns a status, throws their access error or UNAVAILABLE.
   */
  async statuses(onForeign: (answer: NodeAnswer) => void): Promise<NodeAnswer[]> {
    const first = await this.#endpointStatuses();
    first.filter(({ isForeign }) => isForeign).forEach(onForeign);
    const own = await this.#ofOneCluster(first);
    const listed = new Set((await Promise.all(own.map((answer) => this.#storesListedBy(answer)))).flat());
    const isNew = (address: string): boolean => !this.#endpoints.includes(address) && !this.excluded.has(address);
    const others = [...listed].filter((address) => isDialable(address) && isNew(address)).slice(0, STORES_MAX);
    return this.#ofOneCluster([...own, ...(await fetchStatuses(others, this.attempt))]);
  }

  async #endpointStatuses(): Promise<NodeAnswer[]> {
    const answers = await fetchStatuses(this.#candidates(), this.attempt);
    if (answers.some(({ status }) => status !== undefined)) return answers;
    const why = answers.map(({ error }) => error).join('; ');
    const denied = answers.find(isDenied)?.code;
    if (denied !== undefined) throw new SeqError(denied, why, { definite: true });
    const hasTimedOut = answers.some(({ code }) => code === 'TIMEOUT');
    if (hasTimedOut && 2 * this.attemptMs <= Math.min(this.leftMs, ATTEMPT_TIMEOUT.maxMs)) {
      this.#attemptTimeout.onExpired();
      return this.#endpointStatuses();
    }
    const hint = answers.some(({ code }) => code === 'PROTOCOL') ? SERVE_HINT : '';
    throw new SeqError('UNAVAILABLE', `no endpoint answers: ${why}${hint}`, {
      definite: true,
      ...optional('connectionFault', mainFaultOf(answers)),
    });
  }

  /** Drops the answers of other clusters, and addresses all later calls to the chosen one. */
  async #ofOneCluster(answers: readonly NodeAnswer[]): Promise<NodeAnswer[]> {
    const ids = new Set(answers.flatMap(({ status }) => status?.clusterId || []));
    const generations = new Set(answers.flatMap((answer) => generationOf(answer) ?? []));
    // Routing tables can be large, and nodes that agree on both have one history.
    const isInDoubt = ids.size > 1 || generations.size > 1;
    const ballots = isInDoubt ? (await Promise.all(answers.map((answer) => this.#ballotsOf(answer)))).flat() : [];
    const clusterId = this.#choose(ballots) ?? [...ids][0];
    for (const { address, status } of answers)
      if (status?.clusterId && status.clusterId !== clusterId) this.excluded.add(address);
    this.#options.pool.setCluster(clusterId);
    return this.#withoutExcluded(answers);
  }

  /** A node that has a routing table always votes, so that a lost reply cannot leave another cluster unopposed. */
  async #ballotsOf(answer: NodeAnswer): Promise<NodeBallot[]> {
    const { address, status } = answer;
    if (!status?.clusterId || generationOf(answer) === undefined) return [];
    const reply = await this.#routeAt(address);
    const [ballot] = reply instanceof SeqError ? [] : reply.ballots;
    return [ballot ?? { address, identity: { clusterId: status.clusterId, linked: [] } }];
  }

  /** A store's status lists the members. An AllocSvr knows the stores only once it has a routing table. */
  async #storesListedBy({ address, status }: NodeAnswer): Promise<string[]> {
    if (status?.role?.$case === 'store') return status.role.value.members.map((member) => member.address);
    if (status?.role?.$case !== 'alloc') return [];
    const reply = await this.#routeAt(address);
    return reply instanceof SeqError ? [] : reply.table.stores.map((store) => store.address);
  }

  async #routeAt(address: string): Promise<RouteReply | SeqError> {
    try {
      const reply = await discoverRoute(address, this.attempt);
      if (reply.routing === undefined) return new SeqError('UNAVAILABLE', `${address} knows no routing table yet`);
      return { address, table: tableFromWire(reply.routing), ballots: sightingsIn(reply, address) };
    } catch (error) {
      return refusalOf(error);
    }
  }

  /** Returns the id of the chosen cluster, and excludes the addresses of all others. */
  #choose(ballots: readonly NodeBallot[]): string | undefined {
    const chosen = chooseCluster(ballots, { ...this.#options, endpoints: this.#endpoints });
    for (const ballot of ballots) if (!chosen.includes(ballot)) this.excluded.add(ballot.address);
    return chosen[0]?.identity.clusterId;
  }

  #candidates(): string[] {
    return this.#endpoints.filter((endpoint) => !this.excluded.has(endpoint));
  }

  #withoutExcluded<Answer extends { readonly address: string }>(answers: readonly Answer[]): Answer[] {
    return answers.filter(({ address }) => !this.excluded.has(address));
  }
}

/** Returns the routing table of the cluster at the endpoints. Throws the errors of ClusterSearch.table(). */
export function fetchTable(endpoints: readonly string[], options: SearchOptions): Promise<RoutingTable> {
  return new ClusterSearch(endpoints, options).table();
}

export function isDenied({ code }: Pick<NodeAnswer, 'code'>): boolean {
  return code === 'PERMISSION_DENIED' || code === 'UNAUTHENTICATED';
}

/** Returns `undefined` for a node without a routing table. */
function generationOf({ status }: NodeAnswer): bigint | undefined {
  return status?.role?.value.routingVersion?.generation || undefined;
}
