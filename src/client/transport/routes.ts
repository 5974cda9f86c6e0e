import type { SetConnections } from '../routing/set.js';
import type { OwnerFeed, Subscriber } from './owner-feed.js';

/** The subscribers of one section at one owner. */
interface Route {
  readonly feed: OwnerFeed;
  readonly section: number;
  /** The counters are in `section` while the set map and the key slots have these versions. */
  readonly mapVersion: number;
  readonly keySlotsVersion: number;
  readonly subscribers: Set<Subscriber>;
}

/** Knows the feed of each subscriber. It groups them by section, so that a new table visits only those that move. */
export class Routes {
  readonly #sets: Pick<SetConnections, 'map'>;
  readonly #all = new Set<Route>();
  readonly #bySubscriber = new Map<Subscriber, Route>();
  /** The routes that further subscribers join, by section. */
  readonly #newest = new WeakMap<OwnerFeed, Map<number, Route>>();

  constructor(sets: Pick<SetConnections, 'map'>) {
    this.#sets = sets;
  }

  get size(): number {
    return this.#bySubscriber.size;
  }

  get(subscriber: Subscriber): OwnerFeed | undefined {
    return this.#bySubscriber.get(subscriber)?.feed;
  }

  /** `section` must be computed from the newest table. */
  set(subscriber: Subscriber, feed: OwnerFeed, section: number): void {
    this.delete(subscriber);
    let route = this.#newest.get(feed)?.get(section);
    if (route === undefined || !this.#hasNewestLayout(route)) {
      const { keySlotsVersion } = feed.connection.cache;
      route = { feed, section, mapVersion: this.#sets.map.version, keySlotsVersion, subscribers: new Set() };
      this.#newest.set(feed, (this.#newest.get(feed) ?? new Map<number, Route>()).set(section, route));
      this.#all.add(route);
    }
    route.subscribers.add(subscriber);
    this.#bySubscriber.set(subscriber, route);
  }

  /** Returns false if the subscriber had no feed. */
  delete(subscriber: Subscriber): boolean {
    const route = this.#bySubscriber.get(subscriber);
    if (route === undefined) return false;
    route.subscribers.delete(subscriber);
    if (route.subscribers.size === 0) {
      this.#all.delete(route);
      this.#newest.get(route.feed)?.delete(route.section);
    }
    return this.#bySubscriber.delete(subscriber);
  }

  /** The feeds must not be used again. */
  clear(): void {
    this.#all.clear();
    this.#bySubscriber.clear();
  }

  /** Whether the newest table certainly takes a subscriber away from its feed. */
  hasMoved(subscriber: Subscriber): boolean {
    const route = this.#bySubscriber.get(subscriber);
    return route !== undefined && this.#hasNewestLayout(route) && !isAtOwner(route);
  }

  /** Returns the subscribers that the newest table may take away from their feeds. */
  outdated(): ReadonlySet<Subscriber>[] {
    const routes = [...this.#all].filter((route) => !this.#hasNewestLayout(route) || !isAtOwner(route));
    return routes.map(({ subscribers }) => subscribers);
  }

  #hasNewestLayout({ feed, mapVersion, keySlotsVersion }: Route): boolean {
    return mapVersion === this.#sets.map.version && keySlotsVersion === feed.connection.cache.keySlotsVersion;
  }
}

function isAtOwner({ feed, section }: Route): boolean {
  return feed.connection.cache.addressOf(section) === feed.address;
}
