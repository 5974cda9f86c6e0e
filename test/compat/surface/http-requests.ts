import type { JsonSchema } from '../../../src/gateway/http/fields.ts';
import type { Question } from './cluster.ts';

interface Parameter {
  readonly name: string;
  readonly in: 'path' | 'query' | 'header';
  readonly required: boolean;
}

interface Operation {
  readonly parameters?: readonly Parameter[];
  readonly requestBody?: { readonly content: { readonly 'application/json': { readonly schema: JsonSchema } } };
  readonly responses: {
    readonly 200: { readonly content: { readonly 'application/json': { readonly schema: JsonSchema } } };
  };
}

/** As much of docs/openapi.json as it takes to ask everything that it describes. */
export interface Description {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, JsonSchema>> };
}

export interface Asked {
  readonly what: string;
  readonly question: Question;
  /** Of its answer. */
  readonly schema: JsonSchema;
}

/** A good value for everything that a request may carry. */
const VALUES: Readonly<Record<string, unknown>> = {
  uid: '42',
  uids: ['7', '8', '7'],
  key: 'inbox/ada',
  keys: ['a', 'b', 'a'],
  id: '0123456789abcdef0123456789abcdef',
  seq: '1',
  to: '100',
  after: '0',
  waitMs: 1,
  count: 5,
  floor: '1',
  strict: true,
  timeout: '2s',
  'Seqsvr-Timeout': '2s',
  fromSection: 1,
  limit: 2,
  cancel: true,
  token: '1',
};
/** The `items` of a request on many counters. Writers name their reservation, and readers cannot. */
const COUNTERS = [{ uid: VALUES['uid'] }, { key: VALUES['key'] }];
const RESERVATIONS = COUNTERS.map((counter) => ({ ...counter, id: VALUES['id'] }));

/**
 * Each operation with what it must have, and again with each thing that it may have. Pure; throws for one that VALUES
 * does not know.
 */
export function requestsOf({ paths }: Description): Asked[] {
  return Object.entries(paths).flatMap(([path, operations]) =>
    Object.entries(operations).flatMap(([method, operation]) => {
      const { parameters = [], requestBody, responses } = operation;
      const body = requestBody?.content['application/json'].schema;
      const { properties = {}, required = [] } = (body ?? {}) as {
        readonly properties?: object;
        readonly required?: readonly string[];
      };
      const inBody = Object.keys(properties).map((name) => ({
        name,
        in: 'body' as const,
        required: required.includes(name),
      }));
      const all = [...parameters, ...inBody];
      const needed = all.filter((one) => one.required);
      const { schema } = responses[200].content['application/json'];
      return [undefined, ...all.filter((one) => !one.required)].map((extra) => {
        const parts = extra === undefined ? needed : [...needed, extra];
        const of = (place: string): [string, unknown][] =>
          parts.filter((one) => one.in === place).map(({ name }) => [name, valueOf(name, path)]);
        const query = new URLSearchParams(
          of('query').map(([name, value]): [string, string] => [name, String(value)]),
        ).toString();
        const question = {
          method: method.toUpperCase(),
          path:
            of('path').reduce((asked, [name, value]) => asked.replace(`{${name}}`, String(value)), path) +
            (query === '' ? '' : `?${query}`),
          headers: Object.fromEntries(of('header').map(([name, value]): [string, string] => [name, String(value)])),
          ...(body === undefined ? {} : { body: Object.fromEntries(of('body')) }),
        };
        return {
          what: `${question.method} ${path}${extra === undefined ? '' : ` with ${extra.name}`}`,
          question,
          schema,
        };
      });
    }),
  );
}

function valueOf(name: string, path: string): unknown {
  if (name === 'items') return path.endsWith(':stableMany') ? COUNTERS : RESERVATIONS;
  const value = VALUES[name];
  if (value === undefined) throw new Error(`there is no value for ${name}`);
  return value;
}
