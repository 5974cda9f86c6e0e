import type { CancelSignal } from '../../base/cancellation.ts';
import { optional, SeqError } from '../../base/errors.ts';
import type { Target } from '../../client/routing/table.ts';
import {
  checked,
  costOf,
  MANY_TYPES,
  type ManyType,
  type Operation,
  type OperationOf,
  OPERATIONS,
  type OperationType,
  type Outcome,
  type Results,
} from '../../model/operation.ts';
import { RECENT_RANGES_MAX } from '../../model/recent.ts';
import { routeRowsOf } from '../../model/routing.ts';
import { versionToWire } from '../../rpc/codec/model.ts';
import { pollsOf } from '../../service/long-poll.ts';
import type { Backend, GatewayCall } from '../backend.ts';
import { GatewayPoll } from '../polls.ts';
import * as fields from './fields.ts';
import {
  COUNT_SCHEMA,
  type Field,
  type Fields,
  type JsonSchema,
  NO_FIELDS,
  objectSchema,
  readFields,
  SEQ_SCHEMA,
  type ValuesOf,
} from './fields.ts';
import { errorBody } from './response.ts';

const EXAMPLE_ID = '7f9c24e8-3b12-4fef-91e0-56a2d5a24c11';
/** The examples for readers use other counters, because a plain number would delay their stable numbers. */
const PLAIN_EXAMPLE = { uid: '42', key: 'inbox/ada' };
const READER_EXAMPLE = { uid: '43', key: 'inbox/bob' };
const MANY_EXAMPLE = [{ uid: '44' }, { key: 'inbox/eve' }];

/** How HTTP offers each operation. An entry yields one endpoint for uids and one for keys. */
const OPERATION_SPECS: { readonly [Type in OperationType]: OperationSpec<Type> } = {
  next: {
    doc:
      'Allocates the next number, or `count` consecutive numbers. ' +
      'Safe to retry: a lost response causes a gap, never a duplicate.',
    fields: { count: fields.countField, floor: fields.floorField },
    schemaNames: { uid: 'Sequence', key: 'KeySequence' },
    response: {
      seq: { ...SEQ_SCHEMA, description: 'The last allocated number; equal to `last`.' },
      first: SEQ_SCHEMA,
      last: SEQ_SCHEMA,
    },
    example: { ...PLAIN_EXAMPLE, body: { count: 5 }, answer: { seq: '5', first: '1', last: '5' } },
    bodyOf: ({ first, last }) => ({ seq: last, first, last }),
  },
  current: {
    doc:
      'Returns the last allocated number without allocating one. ' +
      'It is an upper bound for a key, and for a uid that got no number since a takeover.',
    fields: { floor: fields.floorField },
    schemaNames: { uid: 'CurrentSequence', key: 'CurrentKeySequence' },
    response: {
      seq: SEQ_SCHEMA,
      exact: { type: 'boolean', description: 'If false, `seq` is an upper bound. Always false for a key.' },
    },
    example: {
      ...PLAIN_EXAMPLE,
      body: {},
      answer: { seq: '5', exact: true },
      answerForKey: { seq: '5', exact: false },
    },
    bodyOf: ({ seq, exact }) => ({ seq, exact }),
  },
  advance: {
    doc: 'Advances the counter, so that its next number is above `to`. It never moves back, so a retry is harmless.',
    fields: { to: fields.toField },
    isNeverStrict: true,
    schemaNames: { uid: 'AdvancedUid', key: 'AdvancedKey' },
    response: { seq: { ...SEQ_SCHEMA, description: 'The resulting value of the counter; at least `to`.' } },
    example: { ...PLAIN_EXAMPLE, body: { to: '5000' }, answer: { seq: '5000' } },
    bodyOf: ({ seq }) => ({ seq }),
  },
  reserve: {
    doc:
      'Allocates a number for a record, and keeps the stable number below it until it is settled or expires. ' +
      'A retry with the same `id` returns the same number.',
    fields: { id: fields.idField, floor: fields.floorField },
    schemaNames: { uid: 'Reservation', key: 'KeyReservation' },
    response: {
      id: { type: 'string' },
      seq: SEQ_SCHEMA,
      lastsMs: {
        ...COUNT_SCHEMA,
        description:
          'The record must be visible within this time, counted from when `id` was FIRST sent. ' +
          'If it is 0, store nothing and use a new id.',
      },
    },
    example: { ...READER_EXAMPLE, body: { id: EXAMPLE_ID }, answer: { id: EXAMPLE_ID, seq: '1', lastsMs: 9_900 } },
    bodyOf: ({ seq, lastsMs }, { id }) => ({ id, seq, lastsMs: Math.floor(lastsMs) }),
  },
  settle: {
    doc:
      'Ends a reservation, at any gateway. ' +
      'Call it once the record is certainly committed, or with `cancel` if it certainly never will be.',
    fields: { id: fields.idField, seq: fields.storedSeqField, cancel: fields.cancelField },
    omitsCounter: true,
    schemaNames: { uid: 'Settlement', key: 'Settlement' },
    response: {
      outcome: {
        type: 'string',
        enum: ['inTime', 'late', 'unknown'],
        description:
          '`inTime`: every reader will see the record. `late`: reserve with a new id and store the record again. ' +
          '`unknown`: the owner does not know the id, ' +
          'so the record was in time only if it was committed within `lastsMs`.',
      },
    },
    example: { ...READER_EXAMPLE, body: { id: EXAMPLE_ID }, answer: { outcome: 'inTime' } },
    bodyOf: ({ outcome }) => ({ outcome }),
  },
  stable: {
    doc:
      'Returns the number up to which no record can still appear. ' +
      'Ask first, then read up to it, then save it as the cursor. With `waitMs` this is a long poll.',
    fields: { after: fields.afterField, waitMs: fields.waitMsField, token: fields.tokenField },
    schemaNames: { uid: 'Stability', key: 'KeyStability' },
    response: {
      stable: {
        ...SEQ_SCHEMA,
        description:
          'No record at or below this number can still appear. ' +
          'At least `after`. Absent if the owner does not know yet.',
      },
      latest: { ...SEQ_SCHEMA, description: 'No number above this one has been allocated.' },
      latestStableInMs: {
        ...COUNT_SCHEMA,
        description: '`latest` is stable this long after the response arrived, whatever happens to the owner.',
      },
      recent: {
        type: 'array',
        maxItems: RECENT_RANGES_MAX,
        items: {
          type: 'object',
          required: ['first', 'last', 'leftMs'],
          properties: { first: SEQ_SCHEMA, last: SEQ_SCHEMA, leftMs: COUNT_SCHEMA },
        },
        description:
          'The ranges of numbers that were reserved so recently that their records may be invisible, although they ' +
          'were settled. For `leftMs`, let a cursor pass one only if the same read has returned its record.',
      },
      token: {
        ...fields.TOKEN_SCHEMA,
        description:
          'Changes whenever a writer settles, and with the owner. ' +
          'After a change, records in (cursor, latest] may be shown early, ' +
          'but only `stable` may be saved as the cursor.',
      },
    },
    optionalInResponse: ['stable', 'token'],
    example: {
      ...READER_EXAMPLE,
      body: { after: '0', waitMs: 1_000 },
      answer: {
        stable: '1',
        latest: '1',
        latestStableInMs: 0,
        recent: [{ first: '1', last: '1', leftMs: 10_000 }],
        token: '4294967298',
      },
    },
    bodyOf: ({ stable, latest, latestStableInMs, recent, token }) => ({
      ...optional('stable', stable),
      latest,
      latestStableInMs: Math.ceil(latestStableInMs),
      recent,
      ...optional('token', token),
    }),
  },
};

const MANY_DOCS: Readonly<Record<ManyType, string>> = {
  reserve:
    'Does `reserve` for many counters, which may share an `id`. ' +
    'If one transaction needs them all and an item fails, cancel all of them.',
  settle: 'Does `settle` for many counters. Each has its own outcome.',
  stable:
    'Does `stable` for many counters. ' +
    'A wait ends as soon as one of them has news or fails, and the response has them all.',
};

/** The API endpoints with their paths, fields and handlers. /openapi.json is generated from this table. */
export const ENDPOINTS: readonly Endpoint[] = [
  ...(Object.keys(OPERATIONS) as OperationType[]).flatMap((type) => [
    operationEndpoint(type, 'uid'),
    operationEndpoint(type, 'key'),
  ]),
  ...MANY_TYPES.map(manyEndpoint),
  endpoint({
    method: 'POST',
    path: '/v1/uids:nextMany',
    name: 'nextMany',
    doc:
      'Allocates one number per uid, in input order. A repeated uid gets a different number each time. ' +
      'Items fail individually, and the status is still 200.',
    rpc: '/seqsvr.v1.SeqService/NextMany',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { uids: fields.uidsField, strict: fields.strictField },
    responseSchema: 'SequenceList',
    example: { path: {}, body: { uids: ['7', '7'] }, answer: { items: ['1', '2'].map((seq) => ({ uid: '7', seq })) } },
    run: ({ uids, strict }, context) => nextMany(uids, strict, context),
  }),
  endpoint({
    method: 'POST',
    path: '/v1/keys:nextMany',
    name: 'nextManyKeys',
    doc:
      'Allocates one number per key, in input order. A repeated key gets a different number each time. ' +
      'Items fail individually, and the status is still 200.',
    rpc: '/seqsvr.v1.SeqService/NextManyKeys',
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { keys: fields.keysField, strict: fields.strictField },
    responseSchema: 'KeySequenceList',
    example: {
      path: {},
      body: { keys: ['orders', 'refunds'] },
      answer: { items: ['orders', 'refunds'].map((key) => ({ key, seq: '1' })) },
    },
    run: ({ keys, strict }, context) => nextMany(keys, strict, context),
  }),
  endpoint({
    method: 'GET',
    path: '/v1/routes',
    name: 'routes',
    doc:
      'Returns the routing table known to this node. ' +
      'It is meant for tools, since requests are routed automatically.',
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
          {
            firstSection: 0,
            lastSection: 42_949,
            firstUid: '0',
            lastUid: '4294967295',
            alloc: 'alloc-1',
            address: '127.0.0.1:7091',
            epoch: '1',
          },
        ],
      },
    },
    run: ({ fromSection, limit }, { backend }) => {
      const table = backend().table();
      if (table === undefined)
        throw new SeqError('UNAVAILABLE', 'this node has no routing table yet', { definite: true });
      const { version, geometry } = table;
      const routes = routeRowsOf(table, { fromSection, limit: limit + 1 });
      const more = routes.length > limit ? routes.pop()?.firstSection : undefined;
      return { version: versionToWire(version), geometry, routes, ...optional('nextSection', more) };
    },
  }),
];

interface OperationSpec<Type extends OperationType> {
  readonly doc: string;
  /** A field for each argument of the operation. */
  readonly fields: {
    readonly [Name in Exclude<keyof OperationOf<Type, Target>, 'type' | 'counter'>]: Field<
      OperationOf<Type, Target>[Name]
    >;
  };
  /** Set if the operation does not take `strict`. */
  readonly isNeverStrict?: true;
  /** Set if the response does not repeat the uid or key. */
  readonly omitsCounter?: true;
  readonly schemaNames: { readonly uid: string; readonly key: string };
  /** The properties of the response, apart from the uid or key. */
  readonly response: Readonly<Record<string, JsonSchema>>;
  readonly optionalInResponse?: readonly string[];
  readonly example: {
    readonly uid: string;
    readonly key: string;
    readonly body: object;
    readonly answer: object;
    readonly answerForKey?: object;
  };
  readonly bodyOf: (result: Results[Type], operation: OperationOf<Type, Target>) => object;
}

// It ties the spec to the operation that is passed to it.
// oxlint-disable-next-line typescript/no-unnecessary-type-parameters
function operationEndpoint<Type extends OperationType>(type: Type, kind: 'uid' | 'key'): Endpoint {
  const spec: OperationSpec<Type> = OPERATION_SPECS[type];
  const { example } = spec;
  const named = <Value>(value: Value) => {
    if (spec.omitsCounter) return {};
    return kind === 'uid' ? { uid: value } : { key: value };
  };
  const { exampleRequest, exampleAnswer, counterSchema, ...form } = kind === 'uid' ? uidForm(type) : keyForm(type);
  return endpoint<Fields, Fields, Fields>({
    ...form,
    doc: spec.doc,
    rpc: `/seqsvr.v1.SeqService/${OPERATIONS[type].methods[kind]}`,
    isCall: true,
    responseSchema: spec.schemaNames[kind],
    definition: objectSchema({ ...named(counterSchema), ...spec.response }, spec.optionalInResponse),
    example: { ...exampleRequest, answer: { ...named(example[kind]), ...exampleAnswer } },
    run: async (values, context) => {
      const { [kind]: name, strict } = values;
      // The type of `spec.fields` guarantees that the values include the arguments of this operation.
      const operation = checked<Type, Target>(
        Object.assign(values, { type, counter: name }) as OperationOf<Type, Target>,
      );
      const outcome = await performOne(operation, strict === true, context);
      if (outcome instanceof SeqError) throw outcome;
      return Object.assign(named(name), spec.bodyOf(outcome, operation));
    },
  });
}

/** What differs between an operation's endpoint for uids and its endpoint for keys. */
interface EndpointForm extends Pick<Endpoint, 'method' | 'path' | 'name' | 'pathFields' | 'queryFields'> {
  readonly bodyFields?: Fields;
  readonly counterSchema: JsonSchema;
  readonly exampleRequest: Omit<Example, 'answer'>;
  readonly exampleAnswer: object;
}

/** A uid is part of the path. `current` is a GET of that path, so its arguments are in the query. */
function uidForm(type: OperationType): EndpointForm {
  const { example } = OPERATION_SPECS[type];
  const common = {
    name: type,
    pathFields: { uid: fields.uidField },
    counterSchema: fields.UID_SCHEMA,
    exampleAnswer: example.answer,
  };
  if (type === 'current') {
    return {
      ...common,
      method: 'GET',
      path: '/v1/uids/{uid}',
      queryFields: argumentFields(type, fields.strictQueryField),
      exampleRequest: { path: { uid: example.uid } },
    };
  }
  return {
    ...common,
    method: 'POST',
    path: `/v1/uids/{uid}:${type}`,
    queryFields: NO_FIELDS,
    bodyFields: argumentFields(type, fields.strictField),
    exampleRequest: { path: { uid: example.uid }, body: example.body },
  };
}

/** A key may be any text, so it is part of the body. */
function keyForm(type: OperationType): EndpointForm {
  const { example } = OPERATION_SPECS[type];
  return {
    method: 'POST',
    path: `/v1/keys:${type}`,
    name: `${type}Key`,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: { key: fields.keyField, ...argumentFields(type, fields.strictField) },
    counterSchema: fields.KEY_SCHEMA,
    exampleRequest: { path: {}, body: { key: example.key, ...example.body } },
    exampleAnswer: example.answerForKey ?? example.answer,
  };
}

function argumentFields(type: OperationType, strict: Field<boolean | undefined>): Fields {
  const spec = OPERATION_SPECS[type];
  return spec.isNeverStrict ? spec.fields : { ...spec.fields, strict };
}

/** Each item is the body of a request for one counter, with its `uid` or `key`. */
// It ties the spec to the operations that are passed to it.
// oxlint-disable-next-line typescript/no-unnecessary-type-parameters
function manyEndpoint<Type extends ManyType>(type: Type): Endpoint {
  const spec: OperationSpec<Type> = OPERATION_SPECS[type];
  const { waitMs: waitMsField, ...itemFields }: Fields = spec.fields;
  const { waitMs: _, ...exampleBody }: { readonly waitMs?: number } = spec.example.body;
  const name = OPERATIONS[type].methods.many;
  const names = { uid: fields.UID_SCHEMA, key: fields.KEY_SCHEMA };
  const answered = objectSchema({ ...names, ...spec.response }, ['uid', 'key', ...(spec.optionalInResponse ?? [])]);
  const failed = objectSchema({ ...names, error: { $ref: '#/components/schemas/Error' } }, ['uid', 'key']);
  return endpoint<Fields, Fields, Fields>({
    method: 'POST',
    path: `/v1/counters:${type}Many`,
    name: `${type}Many`,
    doc: `${MANY_DOCS[type]} Items fail individually, and the status is still 200.`,
    rpc: `/seqsvr.v1.SeqService/${name}`,
    isCall: true,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    bodyFields: {
      items: fields.itemsField(itemFields),
      ...optional('waitMs', waitMsField),
      strict: fields.strictField,
    },
    responseSchema: `${name}Items`,
    definition: objectSchema({ items: { type: 'array', items: { oneOf: [answered, failed] } } }),
    example: {
      path: {},
      body: { items: MANY_EXAMPLE.map((counter) => ({ ...counter, ...exampleBody })) },
      answer: { items: MANY_EXAMPLE.map((counter) => ({ ...counter, ...spec.example.answer })) },
    },
    run: async ({ items, waitMs, strict }, context) => {
      const operations = (items as object[]).map((item) =>
        checked<Type, Target>({ type, waitMs, ...item } as unknown as OperationOf<Type, Target>),
      );
      const outcomes = await performMany(type, operations, strict === true, context);
      const bodies = operations.map((operation, at) =>
        itemBody(operation, outcomes[at] as Outcome<Type>, (result) => spec.bodyOf(result, operation)),
      );
      return { items: bodies };
    },
  });
}

async function nextMany(counters: readonly Target[], strict: boolean | undefined, context: RequestContext) {
  const operations = counters.map((counter) => ({ type: 'next', counter, count: 1, floor: 0n }) as const);
  const outcomes = await performMany('next', operations, strict === true, context);
  const items = operations.map((operation, at) =>
    itemBody<'next'>(operation, outcomes[at] as Outcome<'next'>, ({ first }) => ({ seq: first })),
  );
  return { items };
}

function performOne<Type extends OperationType>(
  operation: OperationOf<Type, Target>,
  strict: boolean,
  context: RequestContext,
): Outcome<Type> | Promise<Outcome<Type>> {
  const backend = context.backend();
  sample([operation], context);
  backend.charge(context.terms.holder.name, costOf(operation));
  const polled = tryPoll([operation], strict, context);
  return polled?.then(([state]) => state as Outcome<Type>) ?? backend.perform(operation, { strict, ...context.terms });
}

function performMany<Type extends OperationType>(
  type: Type,
  operations: readonly OperationOf<Type, Target>[],
  strict: boolean,
  context: RequestContext,
): Promise<Outcome<Type>[]> {
  const backend = context.backend();
  sample(operations, context);
  backend.charge(context.terms.holder.name, costOf({ type }, operations.length));
  const polled = tryPoll(operations, strict, context) as Promise<Outcome<Type>[]> | undefined;
  return polled ?? backend.performAll<Type>(operations, { strict, ...context.terms });
}

function sample(operations: readonly Operation<Target>[], { backend, terms }: RequestContext): void {
  const { sampler } = backend();
  if (sampler.isActive) for (const operation of operations) sampler.note([operation.counter], operation, terms.caller);
}

/** Returns `undefined` unless the operations are a long poll. */
function tryPoll(
  operations: readonly Operation<Target>[],
  strict: boolean,
  { backend, terms, park }: RequestContext,
): Promise<Outcome<'stable'>[]> | undefined {
  const polls = pollsOf(operations);
  return (
    polls && new GatewayPoll(backend(), polls, { ...terms, strict, waitMs: polls[0].waitMs, ending: park() }).all()
  );
}

function itemBody<Type extends OperationType>(
  { counter }: Operation<Target>,
  outcome: Outcome<Type>,
  bodyOf: (result: Results[Type]) => object,
): object {
  const body = outcome instanceof SeqError ? { error: errorBody(outcome) } : bodyOf(outcome);
  return typeof counter === 'string' ? { key: counter, ...body } : { uid: counter, ...body };
}

/** The context of one request. */
export interface RequestContext {
  /** Throws UNAVAILABLE while the node starts. */
  readonly backend: () => Backend;
  /** Throws UNAVAILABLE while the node is starting, draining or cut off. */
  readonly requireReady: () => void;
  /** The caller and its remaining time. */
  readonly terms: Omit<GatewayCall, 'strict'>;
  /**
   * Counts the request as a long poll, and returns the signal that ends its wait when the gateway stops. Throws
   * RESOURCE_EXHAUSTED if the caller has its share of them.
   */
  readonly park: () => CancelSignal;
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
  /** The response schema, if the endpoint defines it itself. */
  readonly definition?: JsonSchema;
  /** Omitted if the response is too long to show. */
  readonly example?: Example;
}

/** One method and path that the gateway serves. */
export interface Endpoint extends EndpointInfo {
  readonly pathFields: Fields;
  readonly queryFields: Fields;
  /** `undefined` if the endpoint accepts no body. */
  readonly bodyFields: Fields | undefined;
  /** Throws or rejects with a SeqError. */
  readonly answer: (raw: RawRequest, context: RequestContext) => object | Promise<object>;
}

/** The definition of an endpoint. `run` receives the parsed values of its fields. */
interface EndpointSpec<Path extends Fields, Query extends Fields, Body extends Fields> extends EndpointInfo {
  readonly pathFields: Path;
  readonly queryFields: Query;
  readonly bodyFields?: Body;
  readonly run: (
    values: ValuesOf<Path> & ValuesOf<Query> & ValuesOf<Body>,
    context: RequestContext,
  ) => object | Promise<object>;
}

export function endpoint<Path extends Fields, Query extends Fields, Body extends Fields = typeof NO_FIELDS>(
  spec: EndpointSpec<Path, Query, Body>,
): Endpoint {
  const { run, ...rest } = spec;
  return {
    ...rest,
    bodyFields: spec.bodyFields,
    answer: (raw, context) => {
      const values = {};
      readFields(spec.pathFields, raw.path, 'the path', values);
      readFields(spec.queryFields, raw.query, 'the query', values);
      readFields(spec.bodyFields ?? NO_FIELDS, raw.body, 'the body', values);
      return run(values as Parameters<typeof run>[0], context);
    },
  };
}
