import { type ErrorCode, ERRORS } from '../base/errors.js';
import { ACCESS } from '../rpc/auth/access.js';
import { type Example, objectSchema, route, type Route, ROUTES } from './endpoints.js';
import { type Fields, type JsonSchema, NO_FIELDS, SEQ_SCHEMA, UID_SCHEMA } from './fields.js';
import { GATEWAY_LIMITS } from './limits.js';
import { HTTP_STATUS, PreparedJson } from './response.js';

/** The header, and the parameter of a query, that say how long a caller waits. */
export const TIMEOUT_HEADER = 'Seqsvr-Timeout';
export const TIMEOUT_PARAMETER = 'timeout';

let prepared: PreparedJson | undefined;

/** Words between our own parts: a client of ours follows them and shows them to nobody. */
const INTERNAL: readonly ErrorCode[] = ['NOT_OWNER', 'NOT_LEADER'];

/** All routes that there are: those of the table, the one that load balancers ask, and the one that describes them. */
export const ALL_ROUTES: readonly Route[] = [
  ...ROUTES,
  route({
    method: 'GET',
    path: '/readyz',
    name: 'ready',
    doc: 'Whether requests should come here: 503 while the node starts, and from the moment when it begins to stop. It still serves until it has stopped.',
    rpc: '/grpc.health.v1.Health/Check',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    answers: 'Readiness',
    run: (_values, { requireReady }) => {
      requireReady();
      return { ready: true };
    },
  }),
  route({
    method: 'GET',
    path: '/openapi.json',
    name: 'describe',
    doc: 'This description.',
    rpc: '/seqsvr.v1.RouteService/GetRoute',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    answers: 'Description',
    run: () => (prepared ??= new PreparedJson(OPENAPI)),
  }),
];

const UID = UID_SCHEMA;
const SEQ = SEQ_SCHEMA;

const UINT64: JsonSchema = { type: 'string', pattern: '^(0|[1-9]\\d{0,19})$' };

const COUNT: JsonSchema = { type: 'integer', minimum: 0 };

const TEXT: JsonSchema = { type: 'string' };

const EPOCH: JsonSchema = { ...UINT64, description: 'Counts the owners of a section.' };

/** What answers look like, by name. */
export const SCHEMAS: Readonly<Record<string, JsonSchema>> = {
  Sequence: objectSchema({ uid: UID, seq: { ...SEQ, description: 'The last number handed out: `last`.' }, first: SEQ, last: SEQ }),
  CurrentSequence: objectSchema({ uid: UID, seq: SEQ, exact: { type: 'boolean', description: 'false: `seq` is an upper bound.' } }),
  SequenceList: objectSchema({ items: { type: 'array', items: { oneOf: [ref('SequenceItem'), ref('FailedItem')] } } }),
  SequenceItem: objectSchema({ uid: UID, seq: SEQ }),
  FailedItem: objectSchema({ uid: UID, error: ref('Error') }),
  RoutingTable: objectSchema(
    {
      version: objectSchema({ generation: UINT64, value: UINT64 }),
      geometry: objectSchema({ firstUid: UID, lastUid: UID, uidsPerSection: COUNT }),
      routes: { type: 'array', items: ref('SectionRoute') },
      nextSection: { ...COUNT, description: 'There is more: ask again with `fromSection` of this.' },
    },
    ['nextSection'],
  ),
  SectionRoute: objectSchema({
    firstSection: COUNT,
    lastSection: COUNT,
    firstUid: UID,
    lastUid: UID,
    alloc: { ...TEXT, description: "The AllocSvr that serves them; '' while nobody does." },
    address: { ...TEXT, description: 'Its gRPC address.' },
    epoch: EPOCH,
  }),
  Error: objectSchema(
    {
      code: { type: 'string', enum: [...Object.keys(ERRORS), 'INTERNAL'] },
      message: TEXT,
      retryable: { type: 'boolean', description: 'The same request may succeed later.' },
      definite: { type: 'boolean', description: 'true: nothing was handed out. false: a number may have been taken and lost, which costs a gap.' },
      retryAfterMs: { ...COUNT, description: 'When to come again, where the server says so.' },
    },
    ['retryAfterMs'],
  ),
  Readiness: objectSchema({ ready: { type: 'boolean', description: 'true; who is not answers 503.' } }),
  Description: { type: 'object', description: 'OpenAPI 3.1.' },
  ErrorAnswer: objectSchema({ error: ref('Error') }),
};

/** The gateway in OpenAPI 3.1, made from the routes. */
export const OPENAPI = {
  openapi: '3.1.0',
  info: {
    title: 'seqsvr',
    version: '1',
    summary: 'Every uid has a 64-bit number that only ever grows.',
    description:
      'Numbers of 64 bits are text in both directions, for most readers of JSON lose their last digits. Gaps are allowed, so differences are not counts. ' +
      'An unknown key of a body or a query is refused. Repeating a request is always safe.',
    license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
  },
  servers: [{ url: '/' }],
  // Any of them; a gateway without TLS asks for none.
  security: [{ certificate: [] }, { token: [] }, {}],
  paths: pathsOf(ALL_ROUTES),
  components: {
    securitySchemes: {
      certificate: { type: 'mutualTLS', description: 'A certificate with a URI `seqsvr://ROLE/NAME` among its alternative names.' },
      token: { type: 'http', scheme: 'bearer' },
    },
    schemas: SCHEMAS,
    responses: { Error: { description: errorsText(), content: jsonOf(ref('ErrorAnswer')) } },
  },
};

function pathsOf(routes: readonly Route[]): Record<string, Record<string, object>> {
  const paths: Record<string, Record<string, object>> = {};
  for (const one of routes) paths[one.path] = { ...paths[one.path], [one.method.toLowerCase()]: operationOf(one) };
  return paths;
}

function operationOf({ name, doc, rpc, isCall, pathFields, queryFields, bodyFields, answers, example }: Route): object {
  const parameters = [
    ...parametersOf('path', pathFields, example?.path),
    ...parametersOf('query', queryFields),
    ...(isCall ? timeoutParameters() : []),
  ];
  return {
    operationId: name,
    summary: doc,
    description: `With TLS for the roles ${rolesOf(rpc)}.`,
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(bodyFields === undefined ? {} : { requestBody: bodyOf(bodyFields, example) }),
    responses: {
      200: { description: 'It is as asked.', content: jsonOf(ref(answers), example?.answer) },
      default: { $ref: '#/components/responses/Error' },
    },
  };
}

function rolesOf(rpc: string): string {
  const roles = ACCESS.get(rpc)?.roles ?? [];
  return roles === 'anyone' ? roles : roles.join(', ');
}

function parametersOf(place: 'path' | 'query', fields: Fields, examples: Readonly<Record<string, string>> = {}): object[] {
  return Object.entries(fields).map(([name, { doc, schema, isRequired }]) => ({
    name,
    in: place,
    required: isRequired,
    description: doc,
    schema,
    ...(examples[name] === undefined ? {} : { example: examples[name] }),
  }));
}

function timeoutParameters(): object[] {
  const { timeoutDefaultMs, timeoutMaxMs } = GATEWAY_LIMITS;
  const description = `How long the caller waits: 1ms to ${timeoutMaxMs / 1_000}s, with its unit; by default ${timeoutDefaultMs / 1_000}s. Said in one place.`;
  const schema = { type: 'string', pattern: '^\\d{1,6}(ms|s)$' };
  return [
    { name: TIMEOUT_PARAMETER, in: 'query', required: false, description, schema },
    { name: TIMEOUT_HEADER, in: 'header', required: false, description, schema },
  ];
}

function bodyOf(fields: Fields, example: Example | undefined): object {
  const optional = Object.entries(fields).flatMap(([key, { isRequired }]) => (isRequired ? [] : [key]));
  const properties = Object.fromEntries(Object.entries(fields).map(([key, { doc, schema }]) => [key, { ...schema, description: doc }]));
  return { required: optional.length < Object.keys(fields).length, content: jsonOf(objectSchema(properties, optional), example?.body) };
}

function jsonOf(schema: JsonSchema, example?: object): object {
  return { 'application/json': { schema, ...(example === undefined ? {} : { example }) } };
}

/** Which status comes with which codes. */
function errorsText(): string {
  const codes = (Object.keys(ERRORS) as ErrorCode[]).filter((code) => !INTERNAL.includes(code));
  const lines = codes.map((code) => `- ${HTTP_STATUS[code]} \`${code}\`: ${ERRORS[code].doc}`).sort();
  return `Why not. A request that is wrong as HTTP has 404, 405, 408, 413, 415 or 431 instead of 400.\n\n${lines.join('\n')}`;
}

export function ref(name: string): JsonSchema {
  return { $ref: `#/components/schemas/${name}` };
}
