import { SeqError } from '../../base/errors.ts';
import { OPERATIONS } from '../../model/operation.ts';

/**
 * The roles of callers. A `client` requests numbers. `alloc` and `store` are the cluster's own nodes. An `admin`
 * operates the cluster and has all rights of a client. A `monitor` has read-only access. A `gateway` is a client that
 * charges the quotas of its own callers.
 */
export const ROLES = ['client', 'alloc', 'store', 'admin', 'monitor', 'gateway'] as const;
export type Role = (typeof ROLES)[number];

/** An authenticated caller, identified by a certificate or a token. */
export interface Principal {
  /** 1 to 63 characters of [A-Za-z0-9._-]. */
  readonly name: string;
  readonly role: Role;
}

/** The access rule of a method. */
export interface Rule {
  /** 'anyone' includes anonymous callers. Use it only for methods that reveal nothing but liveness. */
  readonly roles: readonly Role[] | 'anyone';
  /** Whether each call is written to the audit trail. Set for administrative changes. */
  readonly isAudited: boolean;
  /** The `allocId` in the request must name the caller. */
  readonly isSelfOnly?: true;
}

/** A frame may hold any operation, so a stream needs the right to all of them. */
const ALL_OPERATIONS: Rule = {
  roles: ROLES.filter((role) =>
    Object.values(OPERATIONS).every(({ roles }) => roles.some((allowed) => allowed === role)),
  ),
  isAudited: false,
};
const ANY_ROLE: Rule = { roles: ROLES, isAudited: false };
const ALLOCS_ONLY: Rule = { roles: ['alloc'], isAudited: false, isSelfOnly: true };
const STORES_ONLY: Rule = { roles: ['store'], isAudited: false };
const READ: Rule = { roles: ['admin', 'monitor'], isAudited: false };
/** A store that is being restored reads the status to check that the old cluster is down. */
const STATUS: Rule = { roles: ['admin', 'monitor', 'store'], isAudited: false };
const CHANGE: Rule = { roles: ['admin'], isAudited: true };
/** A store transfers leadership before it stops. This grants it no new power, since it could simply stop sending. */
const TRANSFER: Rule = { roles: ['admin', 'store'], isAudited: true };
/**
 * A snapshot exports the entire state. A store already has that state, so its machine needs no admin key for backups.
 */
const EXPORT: Rule = { roles: ['admin', 'store'], isAudited: true };
/** Backups are checked and requested repeatedly, and by those who may take them. */
const BACKUPS: Rule = { ...EXPORT, isAudited: false };
const ANYONE: Rule = { roles: 'anyone', isAudited: false };

/** Tools try the current version of server reflection first, and then the older one. */
export const REFLECTION_METHODS = ['v1', 'v1alpha'].map(
  (version) => `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`,
);

/** The rule of every method, by gRPC path. A method that is not listed is denied to all callers. */
export const ACCESS: ReadonlyMap<string, Rule> = new Map([
  ...Object.values(OPERATIONS).flatMap(({ roles, methods }) =>
    rows('seqsvr.v1.SeqService', { roles, isAudited: false }, Object.values(methods)),
  ),
  ...rows('seqsvr.v1.SeqService', { roles: OPERATIONS.next.roles, isAudited: false }, ['NextMany', 'NextManyKeys']),
  ...rows('seqsvr.v1.SeqService', { roles: OPERATIONS.stable.roles, isAudited: false }, ['Watch']),
  ...rows('seqsvr.v1.SeqService', ALL_OPERATIONS, ['Exchange']),
  ...rows('seqsvr.v1.RouteService', ANY_ROLE, ['GetRoute']),
  ...REFLECTION_METHODS.map((method): [string, Rule] => [method, ANY_ROLE]),
  ...rows('seqsvr.v1.StoreService', ALLOCS_ONLY, [
    'Register',
    'FindNamesake',
    'Renew',
    'Watch',
    'Raise',
    'Release',
    'Drain',
    'Load',
    'Confirm',
    // The supervisor calls this with the certificate that it shares with its AllocSvrs.
    'ReportDeath',
  ]),
  ...rows('seqsvr.v1.HandoffService', ALLOCS_ONLY, ['Pull']),
  ...rows('seqsvr.v1.PeerService', STORES_ONLY, ['Deliver', 'InstallSnapshot']),
  ...rows('seqsvr.v1.AdminService', STATUS, ['GetStatus']),
  ...rows('seqsvr.v1.AdminService', READ, ['ListMembers']),
  ...rows('seqsvr.v1.AdminService', CHANGE, [
    'CreateCluster',
    'AddMember',
    'PromoteMember',
    'RemoveMember',
    'UpdateMember',
    'Rejoin',
    'RaiseLevel',
    'HoldLevel',
    'DisarmAlarms',
  ]),
  ...rows('seqsvr.v1.AdminService', EXPORT, ['SaveSnapshot']),
  ...rows('seqsvr.v1.AdminService', BACKUPS, ['CheckBackup', 'RequestBackup']),
  ...rows('seqsvr.v1.PlacementService', READ, [
    'GetArbiter',
    'GetHistory',
    'GetRouteHistory',
    'DiffRoutes',
    'ListSections',
    'GetSets',
  ]),
  ...rows('seqsvr.v1.AdminService', TRANSFER, ['TransferLeader']),
  ...rows('seqsvr.v1.PlacementService', CHANGE, [
    'MoveSections',
    'Rebalance',
    'PinSections',
    'SetPolicy',
    'SetLease',
    'DrainAlloc',
    'RemoveAlloc',
    'SetSets',
    'EnableKeys',
    'RetireKeys',
    'RaiseWriteTimeout',
    'RecordImport',
  ]),
  // Only an admin's answer has names. Neither call is audited, because its request may hold a key.
  ...rows('seqsvr.v1.InspectService', { roles: [...OPERATIONS.stable.roles, 'monitor'], isAudited: false }, [
    'ExplainCounter',
  ]),
  ...rows('seqsvr.v1.InspectService', { roles: ['admin'], isAudited: false }, ['SampleCalls']),
  ...rows('seqsvr.v1.ConsoleService', { roles: ['alloc', 'gateway'], isAudited: false }, ['CheckIn']),
  ...rows('seqsvr.v1.LocalService', CHANGE, ['GetLocalToken']),
  ...rows('grpc.health.v1.Health', ANYONE, ['Check', 'Watch']),
]);

/**
 * Throws UNAUTHENTICATED or PERMISSION_DENIED unless the caller may call the method. `principal` is `undefined` for an
 * anonymous caller.
 */
export function authorize(method: string, principal: Principal | undefined): void {
  enforce(ACCESS.get(method), method, principal);
}

/**
 * Checks the request of an `isSelfOnly` method, after authorize(). Throws PERMISSION_DENIED if it names an AllocSvr
 * other than the caller, so that a stolen certificate compromises only one AllocSvr. `principal` is `undefined` if
 * authentication is disabled.
 */
export function authorizeRequest(method: string, principal: Principal | undefined, request: unknown): void {
  if (principal === undefined) return;
  const { allocId } = request as { readonly allocId: string };
  if (isCertifiedFor(principal.name, allocId)) return;
  throw new SeqError(
    'PERMISSION_DENIED',
    `the certificate of ${principal.role} '${principal.name}' may not call ${method} for ` +
      `'${allocId.slice(0, 64)}': it speaks for '${principal.name}' and its workers alone`,
  );
}

/** An AllocSvr's certificate also covers its workers: `a1` is valid for `a1-1`, `a1-2` and so on. */
function isCertifiedFor(name: string, allocId: string): boolean {
  return allocId === name || (allocId.startsWith(`${name}-`) && /^[1-9]\d?$/.test(allocId.slice(name.length + 1)));
}

/** Authorizes access to a read-only page of the admin port, such as /metrics. Throws like authorize(). */
export function authorizeRead(page: string, principal: Principal | undefined): void {
  enforce(READ, page, principal);
}

/** Authorizes access to the debug pages, which expose and change process internals. Throws like authorize(). */
export function authorizeDebug(page: string, principal: Principal | undefined): void {
  enforce(CHANGE, page, principal);
}

function enforce(rule: Rule | undefined, method: string, principal: Principal | undefined): void {
  if (rule?.roles === 'anyone') return;
  if (principal === undefined) {
    throw new SeqError(
      'UNAUTHENTICATED',
      `${method} needs a certificate with a role (a URI seqsvr://ROLE/NAME) or a token, and the call has neither`,
    );
  }
  if (rule === undefined) throw new SeqError('PERMISSION_DENIED', `${method} is denied because it has no access rule`);
  if (rule.roles.includes(principal.role)) return;
  throw new SeqError(
    'PERMISSION_DENIED',
    `${nameOf(principal)} may not call ${method}: it requires the role ${rule.roles.join(' or ')}`,
  );
}

/** Formats a principal as "client 'alice'". The result never collides with a network address. */
export function nameOf({ role, name }: Principal): string {
  return `${role} '${name}'`;
}

/**
 * Extracts the principal from a subjectAltName as Node prints it. Returns `undefined` unless there is exactly one
 * `seqsvr://ROLE/NAME` URI. Node quotes names that contain a comma or a quote (CVE-2021-44532). Valid names never do,
 * so any quote makes the certificate anonymous.
 */
export function principalOfAltNames(altNames: string | undefined): Principal | undefined {
  if (altNames === undefined || altNames.includes('"')) return undefined;
  const uris = altNames.split(', ').filter((name) => name.startsWith('URI:seqsvr:'));
  return uris.length === 1 ? principalOfUri(uris[0]?.slice('URI:'.length) ?? '') : undefined;
}

/** Returns `undefined` unless the URI has exactly the form `seqsvr://ROLE/NAME`. */
function principalOfUri(uri: string): Principal | undefined {
  const match = /^seqsvr:\/\/([a-z]{1,16})\/([A-Za-z0-9][A-Za-z0-9._-]{0,62})$/.exec(uri);
  const role = ROLES.find((known) => known === match?.[1]);
  return role === undefined || match?.[2] === undefined ? undefined : { role, name: match[2] };
}

export function uriOf({ role, name }: Principal): string {
  return `seqsvr://${role}/${name}`;
}

function rows(service: string, rule: Rule, methods: readonly string[]): [string, Rule][] {
  return methods.map((method) => [`/${service}/${method}`, rule]);
}
