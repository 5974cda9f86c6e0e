import { type ErrorCode, ERRORS } from '../../base/errors.ts';
import { ACCESS } from '../../rpc/auth/access.ts';
import { type Example, endpoint, type Endpoint, ENDPOINTS } from './endpoints.ts';
import {
  COUNT_SCHEMA,
  type Fields,
  type JsonSchema,
  KEY_SCHEMA,
  NO_FIELDS,
  objectSchema,
  schemaOf,
  SEQ_SCHEMA,
  UID_SCHEMA,
} from './fields.ts';
import { GATEWAY_LIMITS } from './limits.ts';
import { HTTP_STATUS, PreparedJson } from './response.ts';

/** The header and the query parameter that set a call's timeout. */
export const READY_PATH = '/readyz';
export const TIMEOUT_HEADER = 'Seqsvr-Timeout';
export const TIMEOUT_PARAMETER = 'timeout';

let prepared: PreparedJson | undefined;

/** Error codes that SeqClient handles itself, so HTTP clients never see them. */
const INTERNAL: readonly ErrorCode[] = ['NOT_OWNER', 'NOT_LEADER'];

/** The API endpoints plus the readiness check and the OpenAPI description. */
export const ALL_ENDPOINTS: readonly Endpoint[] = [
  ...ENDPOINTS,
  endpoint({
    method: 'GET',
    path: READY_PATH,
    name: 'ready',
    doc:
      'Readiness check for load balancers. Returns 503 while the node is starting, draining or cut off. ' +
      'A draining node serves requests until it stops.',
    rpc: '/grpc.health.v1.Health/Check',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    responseSchema: 'Readiness',
    run: (_values, { requireReady }) => {
      requireReady();
      return { ready: true };
    },
  }),
  endpoint({
    method: 'GET',
    path: '/openapi.json',
    name: 'describe',
    doc: 'This description.',
    rpc: '/seqsvr.v1.RouteService/GetRoute',
    isCall: false,
    pathFields: NO_FIELDS,
    queryFields: NO_FIELDS,
    responseSchema: 'Description',
    run: () => (prepared ??= new PreparedJson(OPENAPI)),
  }),
];

const UID = UID_SCHEMA;
const KEY = KEY_SCHEMA;
const SEQ = SEQ_SCHEMA;
const UINT64: JsonSchema = { type: 'string', pattern: '^(0|[1-9]\\d{0,19})$' };
const COUNT = COUNT_SCHEMA;
const TEXT: JsonSchema = { type: 'string' };
const EPOCH: JsonSchema = { ...UINT64, description: 'Increases whenever the section changes owner.' };

/** The response schemas by name. */
export const SCHEMAS: Readonly<Record<string, JsonSchema>> = {
  ...Object.fromEntries(
    ENDPOINTS.flatMap(({ responseSchema, definition }) =>
      definition === undefined ? [] : [[responseSchema, definition]],
    ),
  ),
  SequenceList: objectSchema({ items: { type: 'array', items: { oneOf: [ref('SequenceItem'), ref('FailedItem')] } } }),
  SequenceItem: objectSchema({ uid: UID, seq: SEQ }),
  FailedItem: objectSchema({ uid: UID, error: ref('Error') }),
  KeySequenceList: objectSchema({
    items: { type: 'array', items: { oneOf: [ref('KeySequenceItem'), ref('FailedKeyItem')] } },
  }),
  KeySequenceItem: objectSchema({ key: KEY, seq: SEQ }),
  FailedKeyItem: objectSchema({ key: KEY, error: ref('Error') }),
  RoutingTable: objectSchema(
    {
      version: objectSchema({ generation: UINT64, value: UINT64 }),
      geometry: objectSchema({ firstUid: UID, lastUid: UID, uidsPerSection: COUNT }),
      routes: { type: 'array', items: ref('SectionRoute') },
      nextSection: {
        ...COUNT,
        description: 'Present if there are more entries. Pass it as `fromSection` to get the next page.',
      },
    },
    ['nextSection'],
  ),
  SectionRoute: objectSchema({
    firstSection: COUNT,
    lastSection: COUNT,
    firstUid: UID,
    lastUid: UID,
    alloc: { ...TEXT, description: "The AllocSvr that owns the sections, or '' if they have no owner." },
    address: { ...TEXT, description: 'The gRPC address of the owner.' },
    epoch: EPOCH,
  }),
  Error: objectSchema(
    {
      code: { type: 'string', enum: [...Object.keys(ERRORS), 'INTERNAL'] },
      message: TEXT,
      retryable: { type: 'boolean', description: 'The same request may succeed later.' },
      definite: {
        type: 'boolean',
        description:
          'If true, nothing was allocated. If false, a number may have been allocated and lost, which causes a gap.',
      },
      retryAfterMs: { ...COUNT, description: 'The suggested delay before a retry, if any.' },
    },
    ['retryAfterMs'],
  ),
  Readiness: objectSchema({
    ready: { type: 'boolean', description: 'Always true. A node that is not ready responds with 503.' },
  }),
  Description: { type: 'object', description: 'OpenAPI 3.1.' },
  ErrorAnswer: objectSchema({ error: ref('Error') }),
};

/** The OpenAPI 3.1 description, generated from the endpoints. */
export const OPENAPI = {
  openapi: '3.1.0',
  info: {
    title: 'seqsvr',
    version: '1',
    summary: 'Every uid or key has a 64-bit number that only ever grows.',
    description:
      '64-bit numbers are strings in both directions, because most JSON parsers would lose precision. ' +
      'Gaps are allowed, so differences are not counts. ' +
      'Unknown fields in a body or query are rejected. Retrying a request is always safe.',
    license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
  },
  servers: [{ url: '/' }],
  // Either scheme is sufficient, and a gateway without TLS requires neither.
  security: [{ certificate: [] }, { token: [] }, {}],
  paths: pathsOf(ALL_ENDPOINTS),
  components: {
    securitySchemes: {
      certificate: {
        type: 'mutualTLS',
        description: 'A certificate with a URI `seqsvr://ROLE/NAME` among its alternative names.',
      },
      token: { type: 'http', scheme: 'bearer' },
    },
    schemas: SCHEMAS,
    responses: { Error: { description: errorsText(), content: jsonOf(ref('ErrorAnswer')) } },
  },
};

function pathsOf(endpoints: readonly Endpoint[]): Record<string, Record<string, object>> {
  const paths: Record<string, Record<string, object>> = {};
  for (const one of endpoints) paths[one.path] = { ...paths[one.path], [one.method.toLowerCase()]: operationOf(one) };
  return paths;
}

function operationOf({
  name,
  doc,
  rpc,
  isCall,
  pathFields,
  queryFields,
  bodyFields,
  responseSchema,
  example,
}: Endpoint): object {
  const parameters = [
    ...parametersOf('path', pathFields, example?.path),
    ...parametersOf('query', queryFields),
    ...(isCall ? timeoutParameters() : []),
  ];
  return {
    operationId: name,
    summary: doc,
    description: `Roles allowed when TLS is enabled: ${rolesOf(rpc)}.`,
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(bodyFields === undefined ? {} : { requestBody: bodyOf(bodyFields, example) }),
    responses: {
      200: { description: 'Success.', content: jsonOf(ref(responseSchema), example?.answer) },
      default: { $ref: '#/components/responses/Error' },
    },
  };
}

function rolesOf(rpc: string): string {
  const roles = ACCESS.get(rpc)?.roles ?? [];
  return roles === 'anyone' ? roles : roles.join(', ');
}

function parametersOf(
  location: 'path' | 'query',
  fields: Fields,
  examples: Readonly<Record<string, string>> = {},
): object[] {
  return Object.entries(fields).map(([name, { doc, schema, isRequired }]) => ({
    name,
    in: location,
    required: isRequired,
    description: doc,
    schema,
    ...(examples[name] === undefined ? {} : { example: examples[name] }),
  }));
}

function timeoutParameters(): object[] {
  const { timeoutDefaultMs, timeoutMaxMs } = GATEWAY_LIMITS;
  const description =
    `The timeout of the call: 1ms to ${timeoutMaxMs / 1_000}s, with its unit; ` +
    `by default ${timeoutDefaultMs / 1_000}s. Use either the query parameter or the header.`;
  const schema = { type: 'string', pattern: '^\\d{1,6}(ms|s)$' };
  return [
    { name: TIMEOUT_PARAMETER, in: 'query', required: false, description, schema },
    { name: TIMEOUT_HEADER, in: 'header', required: false, description, schema },
  ];
}

function bodyOf(fields: Fields, example: Example | undefined): object {
  return {
    required: Object.values(fields).some(({ isRequired }) => isRequired),
    content: jsonOf(schemaOf(fields), example?.body),
  };
}

function jsonOf(schema: JsonSchema, example?: object): object {
  return { 'application/json': { schema, ...(example === undefined ? {} : { example }) } };
}

/** Lists the HTTP status of each error code. */
function errorsText(): string {
  const codes = (Object.keys(ERRORS) as ErrorCode[]).filter((code) => !INTERNAL.includes(code));
  const lines = codes.map((code) => `- ${HTTP_STATUS[code]} \`${code}\`: ${ERRORS[code].doc}`).sort();
  return (
    'The request failed. HTTP-specific errors have the status 404, ' +
    `405, 408, 413, 415 or 431 instead of 400.\n\n${lines.join('\n')}`
  );
}

export function ref(name: string): JsonSchema {
  return { $ref: `#/components/schemas/${name}` };
}
