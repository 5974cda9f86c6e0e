import { invalid, show } from '../../base/errors.ts';
import type { Awaitable } from '../feed/options.ts';
import { checkFunction, checkObject } from '../options.ts';

/** Who reads which id. A device starts again when any of the three changes. Add other fields for `toJson`. */
export interface Access<Id = string> {
  /** Who asks. It must stay the same for a person, so it is no token or session id. */
  readonly user: string | number | bigint;
  /** The id of the feed, as your database stores it and never as the URL spells it. */
  readonly id: Id;
  /** Change it to reset the devices, after your database has lost commits or when a user may see other rows. */
  readonly version?: string | number | bigint | undefined;
}

/** The options of Feed.endpoint(). */
export interface EndpointOptions<Row, Given, Granted> {
  /**
   * Checks the request's credentials, and returns `undefined` or `null` to refuse it. It runs again before rows are
   * sent and at each heartbeat, so it must ask your database each time. It is limited by the feed's `timeoutMs`.
   */
  readonly authorize: (request: Given) => Awaitable<Granted | null | undefined>;
  /** Returns what the device gets for a row, or a tombstone if this user must not see it. A bigint becomes a string. */
  readonly toJson: (row: Row, access: Granted) => unknown;
}

const KEYS: ReadonlySet<string> = new Set(['authorize', 'toJson']);
const NAME_TYPES: ReadonlySet<string> = new Set(['string', 'number', 'bigint']);

/** Throws INVALID_ARGUMENT. */
export function checkEndpointOptions<Row, Given, Granted>(options: EndpointOptions<Row, Given, Granted>): void {
  checkObject(options, 'options of endpoint', KEYS);
  checkFunction(options.authorize, 'authorize');
  checkFunction(options.toJson, 'toJson');
}

/** Throws INVALID_ARGUMENT unless the result of `authorize` names a user. The feed checks the id. */
export function checkAccess(access: Access<unknown>): void {
  const { user, version = '' } = access;
  if (typeof access !== 'object') throw invalid(`authorize must return { user, id } or undefined, got ${show(access)}`);
  if (!NAME_TYPES.has(typeof user) || user === '')
    throw invalid(`the user that authorize returns must be a name or a number, got ${show(user)}`);
  if (!NAME_TYPES.has(typeof version)) throw invalid(`a version must be a string or a number, got ${show(version)}`);
}
