import type { SetConnection, SetConnections } from '../routing/set.ts';
import type { Target } from '../routing/table.ts';

/** Where a subscription belongs. A field is `undefined` while the counter's set or owner is unknown. */
export interface Destination {
  readonly connection: SetConnection | undefined;
  readonly address: string | undefined;
}

/** The subscriptions of one section. */
interface Route<Member> extends Destination {
  readonly connection: SetConnection;
  address: string | undefined;
  readonly section: number;
  /** The counters are in `section` while the set map and the key slots have these versions. */
  readonly mapVersion: number;
  readonly keySlotsVersion: number;
  readonly members: Set<Member>;
}

export interface RouteMember<Member> {
  readonly subscriber: { readonly target: Target };
  /** Belongs to Routes. */
  route: Route<Member> | undefined;
}

/** Groups subscriptions by section, so that a new table visits only those that move, and no key is hashed again. */
export class Routes<Member extends RouteMember<Member>> {
  readonly #sets: Pick<SetConnections, 'map' | 'find'>;
  readonly #all = new Set<Route<Member>>();
  /** The routes that further members join, by section. */
  readonly #newest = new WeakMap<SetConnection, Map<number, Route<Member>>>();

  constructor(sets: Pick<SetConnections, 'map' | 'find'>) {
    this.#sets = sets;
  }

  /** Returns the destination under the newest table, and gives the member a route if its section is known. */
  locate(member: Member): Destination {
    const { route } = member;
    const connection = this.#sets.find(member.subscriber.target);
    if (route !== undefined && route.connection === connection && this.#hasNewestLayout(route)) return route;
    this.delete(member);
    const section = connection?.cache.sectionOf(member.subscriber.target) ?? -1;
    if (connection === undefined || section < 0) return { connection, address: undefined };
    member.route = this.#routeOf(connection, section);
    member.route.members.add(member);
    return member.route;
  }

  delete(member: Member): void {
    const { route } = member;
    member.route = undefined;
    route?.members.delete(member);
    if (route?.members.size !== 0) return;
    this.#all.delete(route);
    this.#newest.get(route.connection)?.delete(route.section);
  }

  /** Call it with EVERY new table. Returns the members whose destination may have changed. */
  update(): ReadonlySet<Member>[] {
    const outdated: Set<Member>[] = [];
    for (const route of this.#all) {
      const hasLayout = this.#hasNewestLayout(route);
      const address = hasLayout ? route.connection.cache.addressOf(route.section) : route.address;
      if (!hasLayout || address !== route.address) outdated.push(route.members);
      route.address = address;
    }
    return outdated;
  }

  #routeOf(connection: SetConnection, section: number): Route<Member> {
    const routes = this.#newest.get(connection) ?? new Map<number, Route<Member>>();
    const known = routes.get(section);
    if (known !== undefined && this.#hasNewestLayout(known)) return known;
    const route = {
      connection,
      address: connection.cache.addressOf(section),
      section,
      mapVersion: this.#sets.map.version,
      keySlotsVersion: connection.cache.keySlotsVersion,
      members: new Set<Member>(),
    };
    this.#newest.set(connection, routes.set(section, route));
    this.#all.add(route);
    return route;
  }

  #hasNewestLayout({ connection, mapVersion, keySlotsVersion }: Route<Member>): boolean {
    return mapVersion === this.#sets.map.version && keySlotsVersion === connection.cache.keySlotsVersion;
  }
}
