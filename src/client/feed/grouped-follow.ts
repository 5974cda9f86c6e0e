import { onAbort } from '../../base/cancellation.ts';
import type { Page } from './paging.ts';
import type { Device, FeedParts } from './parts.ts';
import { parsePosition } from './position.ts';
import { DevicePush } from './push.ts';

/** The follows that have taken the same pages from one push. */
interface FollowGroup<Row, Id> {
  readonly push: DevicePush<Row, Id>;
  readonly members: Set<GroupedFollow<Row, Id>>;
  /** Set while the next page is being read or waited for. */
  request: { readonly place: string | undefined } | undefined;
}

/** The groups of one feed that wait at a cursor without early rows. Any follow at that place needs their next page. */
export type OpenGroups<Row, Id> = Map<string, FollowGroup<Row, Id>>;

/**
 * A follow of a shared feed. Those at the same cursor use one push, so that a page is made once for all of them. One
 * that is still busy when its group gets the next page drops out, and continues from its own resume.
 */
export class GroupedFollow<Row, Id> {
  readonly #feed: FeedParts<Row, Id>;
  readonly #openGroups: OpenGroups<Row, Id>;
  readonly #device: Device<Row, Id>;
  /** That of the last page, or `undefined` before the first. */
  #resume: string | undefined;
  #group: FollowGroup<Row, Id> | undefined;
  #waiter: PromiseWithResolvers<Page<Row> | undefined> | undefined;
  #detach: (() => void) | undefined;
  #hasEnded = false;

  constructor(feed: FeedParts<Row, Id>, device: Device<Row, Id>, openGroups: OpenGroups<Row, Id>) {
    this.#feed = feed;
    this.#device = device;
    this.#openGroups = openGroups;
  }

  /** Does DevicePush.next(). Calls must not overlap. */
  next(): Promise<Page<Row> | undefined> {
    const { signal } = this.#device;
    if (this.#hasEnded || signal?.aborted) return Promise.resolve(undefined);
    this.#detach ??= onAbort([signal], () => this.end());
    const waiter = Promise.withResolvers<Page<Row> | undefined>();
    this.#waiter = waiter;
    if (this.#group?.request === undefined) this.#request();
    return waiter.promise;
  }

  /** Idempotent. */
  end(): void {
    this.#hasEnded = true;
    this.#detach?.();
    this.#leave();
    this.#waiter?.resolve(undefined);
  }

  /** Joins a group that already waits for the same page, or lets its own group read it. */
  #request(): void {
    const { key, target } = this.#device;
    const position = this.#resume === undefined ? this.#device.position : parsePosition(this.#resume);
    const purged = position.resume === undefined ? 'new' : position.purged;
    const place =
      position.early.length === 0 ? `${position.cursor} ${purged} ${key} ${typeof target} ${target}` : undefined;
    const open = place === undefined ? undefined : this.#openGroups.get(place);
    if (open !== undefined) this.#leave();
    const group = open ??
      this.#group ?? {
        push: new DevicePush(this.#feed, { ...this.#device, position, signal: undefined }),
        members: new Set(),
        request: undefined,
      };
    this.#group = group;
    group.members.add(this);
    if (open !== undefined) return;
    group.request = { place };
    if (place !== undefined) this.#openGroups.set(place, group);
    group.push.next().then(
      (page) => this.#answer(group, (member) => member.#receive(page)),
      (error: unknown) => this.#answer(group, (member) => member.#fail(error)),
    );
  }

  #answer(group: FollowGroup<Row, Id>, tell: (member: GroupedFollow<Row, Id>) => void): void {
    this.#close(group);
    for (const member of group.members) {
      if (member.#waiter === undefined) member.#leave();
      else tell(member);
    }
  }

  /** Devices share the row objects, but each gets its own page and list. */
  #receive(page: Page<Row> | undefined): void {
    if (page === undefined) return this.end();
    this.#resume = page.resume;
    this.#waiter?.resolve({ ...page, rows: page.rows.slice() });
    this.#waiter = undefined;
  }

  #fail(error: unknown): void {
    this.#waiter?.reject(error);
    this.end();
  }

  #leave(): void {
    const group = this.#group;
    this.#group = undefined;
    if (group?.members.delete(this) !== true || group.members.size > 0) return;
    this.#close(group);
    group.push.end();
  }

  /** Ends the group's request, so that no further follow joins it. */
  #close(group: FollowGroup<Row, Id>): void {
    if (group.request?.place !== undefined) this.#openGroups.delete(group.request.place);
    group.request = undefined;
  }
}
