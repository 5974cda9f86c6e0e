import { optional, SeqError } from '../base/errors.js';
import type { Counter, SeqClient } from '../client/client.js';
import { routeRowsOf, type RoutingTable } from '../model/routing.js';
import type { Cost } from '../rpc/auth/authenticator.js';
import { versionToWire } from '../rpc/codec/model.js';
import * as fields from './fields.js';
import { type Fields, NO_FIELDS, readFields, type ValuesOf } from './fields.js';
import { ROUTES_PER_PAGE_MAX } from './limits.js';
import { errorBody } from './response.js';

const NO_NUMBER: Cost = { opCount: 1, numberCount: 0 };
const ONE_NUMBER: Cost = { opCount: 1, numberCount: 1 };
const RESERVE_FIELDS = { id: fields.idField, floor: fields.floorField, strict: fields.strictField };
const SETTLE_FIELDS = { id: fields.idField, seq: fields.storedSeqField, strict: fields.strictField };
const STABLE_FIELDS = { after: fields.afterField, waitMs: fields.waitMsField, strict: fields.strictField };
const EXAMPLE_ID = '7f9c24e8-3b12-4fef-91e0-56a2d5a24c11';

/** The API endpoints with their paths, fields and handlers. /openapi.json is generated from this table. */
export const ENDPOINTS: readonly Endpoint[] = [
  endpoint({
    method: 'POST',
    path: '/v1/uids/{uid}:next',
    name: 'next',
    doc: 'Allocates the next number of a uid, or `count` consecutive numbers. Safe to retry: a lost response causes a gap, never a duplicate.',
    rpc: '/seqsvr.v1.SeqService/Next',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: NO_FIELDS,
    bodyFields: { count: fields.countField, floor: fields.floorField, strict: fields.strictField },
    responseSchema: 'Sequence',
    example: { path: { uid: '42' }, body: { count: 5 }, answer: { uid: '42', seq: '5', first: '1', last: '5' } },
    costOf: ({ count = 1 }) => ({ opCount: 1, numberCount: count }),
    run: async ({ uid, count, floor, strict }, { backend, limits }) => {
      const options = { ...limits(), ...optional('floor', floor), ...optional('strict', strict) };
      const { first, last } = await backend().client.nextRange(uid, count ?? 1, options);
      return { uid, seq: last, first, last };
    },
  }),
  endpoint({
    method: 'GET',
    path: '/v1/uids/{uid}',
    name: 'current',
    doc: 'Returns the last number allocated for a uid without allocating one. If `exact` is false, it is an upper bound because nothing was allocated since the section changed owner.',
    rpc: '/seqsvr.v1.SeqService/Current',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: { floor: fields.floorField, strict: fields.strictQueryField },
    responseSchema: 'CurrentSequence',
    example: { path: { uid: '42' }, answer: { uid: '42', seq: '5', exact: true } },
    costOf: () => NO_NUMBER,
    run: async ({ uid, floor, strict }, { backend, limits }) => {
      const options = { ...limits(), ...optional('floor', floor), ...optional('strict', strict) };
      const { seq, exact } = await backend().client.current(uid, options);
      return { uid, seq, exact };
    },
  }),
  endpoint({
    method: 'POST',
    path: '/v1/uids:nextMany',
    name: 'nextMany',
    doc: 'Allocates one number per uid, in input order. A repeated uid gets a different number each time. Items fail individually, and the status is still 200.',
    rpc: '/seqsvr.v1.SeqService/NextMany',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { uids: fields.uidsField, strict: fields.strictField },
    responseSchema: 'SequenceList',
    example: {
      path: {},
      body: { uids: ['7', '8', '7'] },
      answer: {
        items: [
          { uid: '7', seq: '1' },
          { uid: '8', seq: '1' },
          { uid: '7', seq: '2' },
        ],
      },
    },
    costOf: ({ uids: { length } }) => ({ opCount: length, numberCount: length }),
    run: async ({ uids, strict }, { backend, limits }) => {
      const items = await backend().client.nextMany(uids, { ...limits(), ...optional('strict', strict) });
      return { items: items.map((item, at) => ({ uid: uids[at], ...itemBody(item) })) };
    },
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:next',
    name: 'nextKey',
    doc: 'Allocates the next number of a key, or `count` consecutive numbers. Keys may share a counter, which causes gaps but never duplicates.',
    rpc: '/seqsvr.v1.SeqService/NextKey',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, count: fields.countField, floor: fields.floorField, strict: fields.strictField },
    responseSchema: 'KeySequence',
    example: { path: {}, body: { key: 'inbox/ada', count: 1 }, answer: { key: 'inbox/ada', seq: '1', first: '1', last: '1' } },
    costOf: ({ count = 1 }) => ({ opCount: 1, numberCount: count }),
    run: async ({ key, count = 1, ...values }, call) => {
      const { first, last } = await call.backend().client.key(key).nextRange(count, optionsOf(values, call));
      return { key, seq: last, first, last };
    },
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:current',
    name: 'currentKey',
    doc: 'Returns an upper bound of the last number allocated for a key, without allocating one. `exact` is always false.',
    rpc: '/seqsvr.v1.SeqService/CurrentKey',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, floor: fields.floorField, strict: fields.strictField },
    responseSchema: 'CurrentKeySequence',
    example: { path: {}, body: { key: 'inbox/ada' }, answer: { key: 'inbox/ada', seq: '1', exact: false } },
    costOf: () => NO_NUMBER,
    run: async ({ key, ...values }, call) => {
      const { seq, exact } = await call.backend().client.key(key).current(optionsOf(values, call));
      return { key, seq, exact };
    },
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:nextMany',
    name: 'nextManyKeys',
    doc: 'Allocates one number per key, in input order. A repeated key gets a different number each time. Items fail individually, and the status is still 200.',
    rpc: '/seqsvr.v1.SeqService/NextManyKeys',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { keys: fields.keysField, strict: fields.strictField },
    responseSchema: 'KeySequenceList',
    example: {
      path: {},
      body: { keys: ['inbox/ada', 'invoice-2026'] },
      answer: {
        items: [
          { key: 'inbox/ada', seq: '2' },
          { key: 'invoice-2026', seq: '1' },
        ],
      },
    },
    costOf: ({ keys: { length } }) => ({ opCount: length, numberCount: length }),
    run: async ({ keys, ...values }, call) => {
      const items = await call.backend().client.nextManyKeys(keys, optionsOf(values, call));
      return { items: items.map((item, at) => ({ key: keys[at], ...itemBody(item) })) };
    },
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:advance',
    name: 'advanceKey',
    doc: 'Advances the counter of a key, so that its next number is above `to`. It never moves back, so a retry is harmless.',
    rpc: '/seqsvr.v1.SeqService/AdvanceKey',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, to: fields.toField },
    responseSchema: 'AdvancedKey',
    example: { path: {}, body: { key: 'inbox/ada', to: '5000' }, answer: { key: 'inbox/ada', seq: '5000' } },
    costOf: () => NO_NUMBER,
    run: async ({ key, to }, { backend, limits }) => ({ key, seq: await backend().client.key(key).advance(to, limits()) }),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/uids/{uid}:reserve',
    name: 'reserve',
    doc: 'Allocates a number for a record, and keeps the stable number of the uid below it until it is settled or expires. A retry with the same `id` returns the same number.',
    rpc: '/seqsvr.v1.SeqService/Reserve',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: NO_FIELDS,
    bodyFields: RESERVE_FIELDS,
    responseSchema: 'Reservation',
    example: { path: { uid: '43' }, body: { id: EXAMPLE_ID }, answer: { uid: '43', id: EXAMPLE_ID, seq: '1', lastsMs: 9_900 } },
    costOf: () => ONE_NUMBER,
    run: async ({ uid, ...values }, call) => ({ uid, ...(await reserve(call.backend().client.uid(uid), values, call)) }),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/uids/{uid}:settle',
    name: 'settle',
    doc: 'Ends a reservation of a uid, at any gateway. Call it only if the record is certainly committed or certainly never will be.',
    rpc: '/seqsvr.v1.SeqService/Settle',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: NO_FIELDS,
    bodyFields: SETTLE_FIELDS,
    responseSchema: 'Settlement',
    example: { path: { uid: '43' }, body: { id: EXAMPLE_ID }, answer: { outcome: 'inTime' } },
    costOf: () => NO_NUMBER,
    run: ({ uid, ...values }, call) => settle(call.backend().client.uid(uid), values, call),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/uids/{uid}:stable',
    name: 'stable',
    doc: 'Returns the number up to which no record of a uid can still appear. Ask first, then read up to it, then save it as the cursor. With `waitMs` this is a long poll.',
    rpc: '/seqsvr.v1.SeqService/Stable',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: NO_FIELDS,
    bodyFields: STABLE_FIELDS,
    responseSchema: 'Stability',
    example: { path: { uid: '43' }, body: { after: '0', waitMs: 1_000 }, answer: { uid: '43', stable: '1', latest: '1', latestStableInMs: 0 } },
    costOf: () => NO_NUMBER,
    run: async ({ uid, ...values }, call) => ({ uid, ...(await stable(call.backend().client.uid(uid), values, call)) }),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:reserve',
    name: 'reserveKey',
    doc: 'Allocates a number for a record, and keeps the stable number of the key below it until it is settled or expires. A retry with the same `id` returns the same number.',
    rpc: '/seqsvr.v1.SeqService/Reserve',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, ...RESERVE_FIELDS },
    responseSchema: 'KeyReservation',
    example: { path: {}, body: { key: 'inbox/bob', id: EXAMPLE_ID }, answer: { key: 'inbox/bob', id: EXAMPLE_ID, seq: '1', lastsMs: 9_900 } },
    costOf: () => ONE_NUMBER,
    run: async ({ key, ...values }, call) => ({ key, ...(await reserve(call.backend().client.key(key), values, call)) }),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:settle',
    name: 'settleKey',
    doc: 'Ends a reservation of a key, at any gateway. Call it only if the record is certainly committed or certainly never will be.',
    rpc: '/seqsvr.v1.SeqService/Settle',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, ...SETTLE_FIELDS },
    responseSchema: 'Settlement',
    example: { path: {}, body: { key: 'inbox/bob', id: EXAMPLE_ID }, answer: { outcome: 'inTime' } },
    costOf: () => NO_NUMBER,
    run: ({ key, ...values }, call) => settle(call.backend().client.key(key), values, call),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:stable',
    name: 'stableKey',
    doc: 'Returns the number up to which no record of a key can still appear. Ask first, then read up to it, then save it as the cursor. With `waitMs` this is a long poll.',
    rpc: '/seqsvr.v1.SeqService/Stable',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, ...STABLE_FIELDS },
    responseSchema: 'KeyStability',
    example: {
      path: {},
      body: { key: 'inbox/bob', after: '0', waitMs: 1_000 },
      answer: { key: 'inbox/bob', stable: '1', latest: '1', latestStableInMs: 0 },
    },
    costOf: () => NO_NUMBER,
    run: async ({ key, ...values }, call) => ({ key, ...(await stable(call.backend().client.key(key), values, call)) }),
  }),
  endpoint({
    method: 'GET',
    path: '/v1/routes',
    name: 'routes',
    doc: 'Returns the routing table known to this node. It is meant for tools, since requests are routed automatically.',
    rpc: '/seqsvr.v1.RouteService/GetRoute',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: { fromSection: fields.fromSectionField, limit: fields.limitField },
    responseSchema: 'RoutingTable',
    example: {
      path: {},
      answer: {
        version: { generation: '1766000000', value: '7' },
        geometry: { firstUid: '0', lastUid: '4294967295', uidsPerSection: 100_000 },
        routes: [
          { firstSection: 0, lastSection: 42_949, firstUid: '0', lastUid: '4294967295', alloc: 'alloc-1', address: '127.0.0.1:7091', epoch: '1' },
        ],
      },
    },
    run: ({ fromSection = 0, limit = ROUTES_PER_PAGE_MAX }, { backend }) => {
      const table = backend().table();
      if (table === undefined) throw new SeqError('UNAVAILABLE', 'this node has no routing table yet', { definite: true });
      const { version, geometry } = table;
      const routes = routeRowsOf(table, { fromSection, limit: limit + 1 });
      const more = routes.length > limit ? routes.pop()?.firstSection : undefined;
      return { version: versionToWire(version), geometry, routes, ...optional('nextSection', more) };
    },
  }),
];

async function reserve(counter: Counter, { id, ...values }: ValuesOf<typeof RESERVE_FIELDS>, call: GatewayCall): Promise<object> {
  const { seq, lastsMs } = await counter.reserve({ ...optionsOf(values, call), id });
  return { id, seq, lastsMs: Math.floor(lastsMs) };
}

async function settle(counter: Counter, { id, seq, ...values }: ValuesOf<typeof SETTLE_FIELDS>, call: GatewayCall): Promise<object> {
  return { outcome: await counter.settle(id, { ...optionsOf(values, call), ...optional('seq', seq) }) };
}

async function stable(counter: Counter, { after = 0n, waitMs = 0, ...values }: ValuesOf<typeof STABLE_FIELDS>, call: GatewayCall): Promise<object> {
  const options = { ...optionsOf(values, call), after };
  const waited = waitMs === 0 ? undefined : await call.longPoll((signal) => counter.stability({ ...options, waitMs, signal }));
  const answer = waited ?? (await counter.stability(options));
  return { ...optional('stable', answer.stable), latest: answer.latest, latestStableInMs: Math.ceil(answer.latestStableInMs) };
}

function optionsOf({ floor, strict }: { readonly floor?: bigint | undefined; readonly strict: boolean | undefined }, call: GatewayCall) {
  return { ...call.limits(), ...optional('floor', floor), ...optional('strict', strict) };
}

function itemBody(item: bigint | SeqError): object {
  return item instanceof SeqError ? { error: errorBody(item) } : { seq: item };
}

/** What the gateway needs from its node. */
export interface Backend {
  readonly client: Pick<SeqClient, 'nextRange' | 'nextMany' | 'current' | 'uid' | 'key' | 'nextManyKeys'>;
  /** Returns the node's newest routing table, or `undefined` if it has none yet. */
  readonly table: () => RoutingTable | undefined;
  /** Charges a call to a quota. Throws RESOURCE_EXHAUSTED if the quota is used up. */
  readonly charge: (quotaKey: string, cost: Cost) => void;
}

/** The context of one request. */
export interface GatewayCall {
  /** Throws UNAVAILABLE while the node starts. */
  readonly backend: () => Backend;
  /** Throws UNAVAILABLE while the node is starting or draining. */
  readonly requireReady: () => void;
  /** Charges the caller's quota. Throws RESOURCE_EXHAUSTED, or UNAVAILABLE while the node starts. */
  readonly charge: (cost: Cost) => void;
  /** Returns the remaining time and the request's abort signal. Throws TIMEOUT if no time remains. */
  readonly limits: () => { readonly timeoutMs: number; readonly signal: AbortSignal };
  /**
   * Runs `wait` under the limits for long polls, and rejects with RESOURCE_EXHAUSTED at one of them. Resolves to
   * `undefined` if the wait was ended because the gateway is stopping.
   */
  readonly longPoll: <Result>(wait: (signal: AbortSignal) => Promise<Result>) => Promise<Result | undefined>;
}

/** The values of a request before validation. */
export interface RawRequest {
  readonly path: Readonly<Record<string, unknown>>;
  readonly query: Readonly<Record<string, unknown>>;
  readonly body: Readonly<Record<string, unknown>>;
}

/** An example request and response for the OpenAPI description. A test verifies it. */
export interface Example {
  readonly path: Readonly<Record<string, string>>;
  readonly body?: object;
  readonly answer: object;
}

/** The metadata of an endpoint. */
interface EndpointInfo {
  readonly method: 'GET' | 'POST';
  /** Each `{name}` refers to one of `pathFields`. */
  readonly path: string;
  readonly name: string;
  readonly doc: string;
  /** The full name of the equivalent gRPC method, whose access rule also applies to this endpoint. */
  readonly rpc: string;
  /** Whether the endpoint calls the cluster and therefore accepts a timeout. */
  readonly isCall: boolean;
  /** The name of the response schema in SCHEMAS. */
  readonly responseSchema: string;
  /** Omitted if the response is too long to show. */
  readonly example?: Example;
}

/** One method and path that the gateway serves. */
export interface Endpoint extends EndpointInfo {
  readonly pathFields: Fields;
  readonly queryFields: Fields;
  /** `undefined` if the endpoint accepts no body. */
  readonly bodyFields: Fields | undefined;
  /** Rejects with a SeqError. */
  readonly answer: (raw: RawRequest, call: GatewayCall) => Promise<object>;
}

/** The definition of an endpoint. `run` receives the parsed values of its fields. */
interface EndpointSpec<Path extends Fields, Query extends Fields, Body extends Fields> extends EndpointInfo {
  readonly pathFields: Path;
  readonly queryFields: Query;
  readonly bodyFields?: Body;
  /** The quota cost of a request. Omitted if the equivalent gRPC method is free. */
  readonly costOf?: (values: ValuesOf<Path> & ValuesOf<Query> & ValuesOf<Body>) => Cost;
  readonly run: (values: ValuesOf<Path> & ValuesOf<Query> & ValuesOf<Body>, call: GatewayCall) => object | Promise<object>;
}

export function endpoint<Path extends Fields, Query extends Fields, Body extends Fields = typeof NO_FIELDS>(
  spec: EndpointSpec<Path, Query, Body>,
): Endpoint {
  const { run, costOf, ...rest } = spec;
  return {
    ...rest,
    bodyFields: spec.bodyFields,
    answer: async (raw, call) => {
      const path = readFields(spec.pathFields, raw.path, 'the path');
      const query = readFields(spec.queryFields, raw.query, 'the query');
      const body = readFields(spec.bodyFields ?? (NO_FIELDS as Body), raw.body, 'the body');
      const values = { ...path, ...query, ...body };
      if (costOf !== undefined) call.charge(costOf(values));
      return run(values, call);
    },
  };
}
