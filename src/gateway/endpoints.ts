import { optional, SeqError } from '../base/errors.js';
import type { SeqClient } from '../client/client.js';
import { routeLinesOf, type RoutingTable } from '../model/routing.js';
import type { Cost } from '../rpc/auth/authenticator.js';
import { versionToWire } from '../rpc/codec/model.js';
import * as fields from './fields.js';
import { type Fields, type JsonSchema, NO_FIELDS as FIELDS_NO_FIELDS, readFields, type ValuesOf } from './fields.js';
import { ROUTES_PER_ANSWER_MAX } from './limits.js';
import { errorBody } from './response.js';

const { NO_FIELDS } = fields;

/** All that the gateway answers: paths, what requests may carry, what comes back. The description at /openapi.json is made from it. */
export const ROUTES: readonly Route[] = [
  route({
    method: 'POST',
    path: '/v1/uids/{uid}:next',
    name: 'next',
    doc: 'Takes the next number of a uid, or `count` neighbouring ones. Safe to repeat: a lost answer costs a gap, never a repeat.',
    rpc: '/seqsvr.v1.SeqService/Next',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: NO_FIELDS,
    bodyFields: { count: fields.countField, floor: fields.floorField, strict: fields.strictField },
    answers: 'Sequence',
    example: { path: { uid: '42' }, body: { count: 5 }, answer: { uid: '42', seq: '5', first: '1', last: '5' } },
    costOf: ({ count = 1 }) => ({ opCount: 1, numberCount: count }),
    run: async ({ uid, count, floor, strict }, { backend, limits }) => {
      const options = { ...limits(), ...optional('floor', floor), ...optional('strict', strict) };
      const { first, last } = await backend().client.nextRange(uid, count ?? 1, options);
      return { uid, seq: last, first, last };
    },
  }),
  route({
    method: 'GET',
    path: '/v1/uids/{uid}',
    name: 'current',
    doc: 'The last number handed out for a uid; hands nothing out. `exact` false: an upper bound, for nothing was handed out since its section changed hands.',
    rpc: '/seqsvr.v1.SeqService/Current',
    isCall: true,
    pathFields: { uid: fields.uidField },
    queryFields: { floor: fields.floorField, strict: fields.strictQueryField },
    answers: 'CurrentSequence',
    example: { path: { uid: '42' }, answer: { uid: '42', seq: '5', exact: true } },
    costOf: () => ({ opCount: 1, numberCount: 0 }),
    run: async ({ uid, floor, strict }, { backend, limits }) => {
      const options = { ...limits(), ...optional('floor', floor), ...optional('strict', strict) };
      const { seq, exact } = await backend().client.current(uid, options);
      return { uid, seq, exact };
    },
  }),
  route({
    method: 'POST',
    path: '/v1/uids:nextMany',
    name: 'nextMany',
    doc: 'One number for each of many uids, in the order asked. A uid may be there twice and gets two numbers. What fails, fails alone, and the status is 200 all the same.',
    rpc: '/seqsvr.v1.SeqService/NextMany',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { uids: fields.uidsField, strict: fields.strictField },
    answers: 'SequenceList',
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
      return { items: items.map((item, at) => ({ uid: uids[at], ...(item instanceof SeqError ? { error: errorBody(item) } : { seq: item }) })) };
    },
  }),
  route({
    method: 'GET',
    path: '/v1/routes',
    name: 'routes',
    doc: 'Which AllocSvr serves which sections and uids, as this node knows it; for tools, for every request finds its way by itself.',
    rpc: '/seqsvr.v1.RouteService/GetRoute',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: { fromSection: fields.fromSectionField, limit: fields.limitField },
    answers: 'RoutingTable',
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
    run: ({ fromSection = 0, limit = ROUTES_PER_ANSWER_MAX }, { backend }) => {
      const table = backend().table();
      if (table === undefined) throw new SeqError('UNAVAILABLE', 'this node has no routing table yet', { definite: true });
      const { version, geometry } = table;
      const routes = routeLinesOf(table, { fromSection, limit: limit + 1 });
      const more = routes.length > limit ? routes.pop()?.firstSection : undefined;
      return { version: versionToWire(version), geometry, routes, ...optional('nextSection', more) };
    },
  }),
];

/** What the gateway answers with. */
export interface Backend {
  readonly client: Pick<SeqClient, 'nextRange' | 'nextMany' | 'current'>;
  /** The newest table that its node knows; undefined: none yet. */
  readonly table: () => RoutingTable | undefined;
  /** Counts a call against the share of its payer. Throws RESOURCE_EXHAUSTED when that is used up. */
  readonly charge: (payer: string, cost: Cost) => void;
}

/** One request on its way. */
export interface GatewayCall {
  /** Throws UNAVAILABLE while the node starts. */
  readonly backend: () => Backend;
  /** Throws UNAVAILABLE while the node starts, and once it is leaving. */
  readonly requireReady: () => void;
  /** Counts it against the share of its caller. Throws RESOURCE_EXHAUSTED, or UNAVAILABLE while the node starts. */
  readonly charge: (cost: Cost) => void;
  /** What is left of its time, in ms, and what ends it sooner. Throws TIMEOUT when nothing is. */
  readonly limits: () => { readonly timeoutMs: number; readonly signal: AbortSignal };
}

/** What a request carried, not yet read. */
export interface RawRequest {
  readonly path: Readonly<Record<string, unknown>>;
  readonly query: Readonly<Record<string, unknown>>;
  readonly body: Readonly<Record<string, unknown>>;
}

/** A request and what is answered, for the description; a test sends it. */
export interface Example {
  readonly path: Readonly<Record<string, string>>;
  readonly body?: object;
  readonly answer: object;
}

/** What is known of a route, but for how it is answered. */
interface Described {
  readonly method: 'GET' | 'POST';
  /** `{name}`: one of `pathFields`. */
  readonly path: string;
  readonly name: string;
  readonly doc: string;
  /** The gRPC method that does the same, by its path on the wire: who may call that one may ask for this (rpc/auth/access.ts). */
  readonly rpc: string;
  /** It waits for others, so its caller may say for how long. */
  readonly isCall: boolean;
  /** Name of a schema in SCHEMAS. */
  readonly answers: string;
  /** Undefined: what is answered is too long for one. */
  readonly example?: Example;
}

/** One thing that the gateway answers. */
export interface Route extends Described {
  readonly pathFields: Fields;
  readonly queryFields: Fields;
  /** Undefined: it has no body. */
  readonly bodyFields: Fields | undefined;
  /** Rejects with a SeqError. */
  readonly answer: (raw: RawRequest, call: GatewayCall) => Promise<object>;
}

/** A route as it is written down: `run` gets what its fields have read. */
interface Spec<Path extends Fields, Query extends Fields, Body extends Fields> extends Described {
  readonly pathFields: Path;
  readonly queryFields: Query;
  readonly bodyFields?: Body;
  /** What it counts for. Undefined: nothing, as on the gRPC port. */
  readonly costOf?: (values: ValuesOf<Path> & ValuesOf<Query> & ValuesOf<Body>) => Cost;
  readonly run: (values: ValuesOf<Path> & ValuesOf<Query> & ValuesOf<Body>, call: GatewayCall) => object | Promise<object>;
}

export function route<Path extends Fields, Query extends Fields, Body extends Fields = typeof FIELDS_NO_FIELDS>(
  spec: Spec<Path, Query, Body>,
): Route {
  const { run, costOf, ...rest } = spec;
  return {
    ...rest,
    bodyFields: spec.bodyFields,
    answer: async (raw, call) => {
      const path = readFields(spec.pathFields, raw.path, 'the path');
      const query = readFields(spec.queryFields, raw.query, 'the query');
      const body = readFields(spec.bodyFields ?? (FIELDS_NO_FIELDS as Body), raw.body, 'the body');
      const values = { ...path, ...query, ...body };
      if (costOf !== undefined) call.charge(costOf(values));
      return run(values, call);
    },
  };
}

/** An object in JSON whose keys are all there, and no other. `optional`: those that may be absent. */
export function objectSchema(properties: Readonly<Record<string, JsonSchema>>, optional: readonly string[] = []): JsonSchema {
  const required = Object.keys(properties).filter((key) => !optional.includes(key));
  return { type: 'object', properties, required, additionalProperties: false };
}
