import { ENDPOINTS } from '../../../src/gateway/http/endpoints.ts';
import { GATEWAY_LIMITS } from '../../../src/gateway/http/limits.ts';
import { parseBody, readHead, matchEndpoint } from '../../../src/gateway/http/request.ts';
import { HttpError } from '../../../src/gateway/http/response.ts';
import { SEQ_MAX, toEpoch, UID_MAX } from '../../../src/model/ids.ts';
import type { Operation } from '../../../src/model/operation.ts';
import { fakeBackend } from '../../harness/fixtures/backend.ts';
import { mustHold, type Outcome, refusalOf, type Target } from '../target.ts';

const PATHS = [
  '/v1/uids/42:next',
  '/v1/uids/18446744073709551615:next',
  '/v1/uids/0',
  ...ENDPOINTS.map(({ path }) => path.replace('{uid}', '7')),
  '/openapi.json',
  '/',
];
const QUERIES = [
  '',
  '?timeout=1s',
  '?timeout=30001ms',
  '?floor=5',
  '?strict=true',
  '?limit=2&fromSection=1',
  '?__proto__=1',
  '?floor=1&floor=2',
  '?%00',
];
const HEADERS = [
  'content-type: application/json',
  'content-type: application/json; charset="utf-8"',
  'content-type: text/plain',
  'content-length: 2',
  'transfer-encoding: chunked',
  'host: localhost:7080',
  'host: [::1]',
  'host: evil',
  'origin: null',
  'sec-fetch-site: none',
  'seqsvr-timeout: 5ms',
  'seqsvr-timeout: 0s',
];
const BODIES = [
  '',
  '{}',
  '{"count":5,"floor":"9223372036854775807","strict":true}',
  '{"count":1e6}',
  '{"uids":["1","1","18446744073709551615"]}',
  '{"uids":[],"strict":false}',
  '{"__proto__":{"count":1}}',
  '[{"count":1}]',
  '{"key":"\\ud83d\\ude00"}',
  '{"key":"\\ud83d"}',
  '{"keys":["007","",7]}',
  '{"key":"a","to":"9223372036854775808"}',
  '{"id":"\\udc00","seq":"0"}',
  '{"after":"9223372036854775807","waitMs":60000}',
  '{"floor":"-0"}',
  '"\\ud800"',
];

const VALID = [
  ...ENDPOINTS.filter(({ method }) => method === 'POST').map(
    ({ path, example }) => `POST ${path.replace('{uid}', '7')}\n${HEADERS[0]}\n\n${JSON.stringify(example?.body)}`,
  ),
  'POST /v1/uids/42:next?timeout=5s\ncontent-type: application/json\n\n{"count":5,"floor":"7","strict":true}',
  'POST /v1/uids/0:next\n\n',
  'GET /v1/uids/18446744073709551615?floor=9223372036854775807&strict=false\n' +
    'seqsvr-timeout: 30s\nhost: 127.0.0.1:7080\n\n',
  'POST /v1/uids:nextMany\ncontent-type: application/json; charset=utf-8\n\n{"uids":["1","1","18446744073709551615"]}',
  'GET /v1/routes?fromSection=0&limit=1000\n\n',
  'GET /openapi.json\n\n',
];

/** An answer to any operation, with news for any cursor below it. */
const ANSWER = {
  first: SEQ_MAX,
  last: SEQ_MAX,
  seq: SEQ_MAX,
  exact: true,
  lastsMs: 1,
  outcome: 'late',
  type: 'stability',
  stable: SEQ_MAX,
  latest: SEQ_MAX,
  latestStableInMs: 1,
  epoch: toEpoch(1),
} as const;
/** Ends each long poll at once. */
const STOPPING = AbortSignal.abort();

/** Its owners check that they are asked only what a client of ours would ask. */
const backend = fakeBackend(
  {
    perform: async (operation, terms) => {
      checkOperation(operation);
      mustHold(terms.timeoutMs >= 1 && terms.timeoutMs <= GATEWAY_LIMITS.timeoutMaxMs, 'a wait is in its bounds');
      mustHold(typeof terms.strict === 'boolean', 'strict is true or false');
      return ANSWER;
    },
  },
  {
    charge: (_payer, { opCount, numberCount }) =>
      mustHold(opCount >= 1 && opCount <= 1_000 && numberCount <= 1_000_000, 'what a call counts for is in its range'),
  },
);

export const httpRequests: Target = {
  name: 'http-requests',
  about: 'what requests of the HTTP gateway carry: path, query, headers, body (gateway/http)',
  shape: { parts: 'one', payload: 'text', words: [...PATHS, ...QUERIES, ...HEADERS, ...BODIES] },
  generate(random) {
    if (random.chance(0.5)) return Buffer.from(random.pick(VALID));
    const headers = random.chance(0.5) ? [HEADERS[0]] : [random.pick(HEADERS), random.pick(HEADERS)];
    const query = random.chance(0.3) ? random.pick(QUERIES) : '';
    const method = random.pick(['GET', 'POST', 'POST', 'POST', 'PUT']);
    return Buffer.from([`${method} ${random.pick(PATHS)}${query}`, ...headers, '', random.pick(BODIES)].join('\n'));
  },
  async feed(input) {
    const text = Buffer.from(input).toString('latin1');
    const end = text.indexOf('\n\n');
    const [line = '', ...lines] = text.slice(0, end < 0 ? text.length : end).split('\n');
    const [method = '', url = ''] = line.split(' ');
    const headers = Object.fromEntries(lines.map((header) => pairOf(header)));
    return outcomeOfRequest({ method, url, headers }, end < 0 ? Buffer.alloc(0) : Buffer.from(input).subarray(end + 2));
  },
};

/** What is no refusal of ours would be answered with 500, which no request may come to. */
async function outcomeOfRequest(
  head: { readonly method: string; readonly url: string; readonly headers: Record<string, string> },
  bytes: Buffer,
): Promise<Outcome> {
  try {
    const { endpoint: route, path } = matchEndpoint(head, true);
    const { query, timeoutMs } = readHead(head, route, GATEWAY_LIMITS);
    const body = parseBody(bytes, head.headers);
    const call = {
      backend: () => backend,
      requireReady: () => undefined,
      terms: { holder: { name: 'fuzzer' }, timeoutMs, signal: undefined },
      park: () => STOPPING,
    };
    const answer = await route.answer({ path, query, body }, call);
    mustHold(typeof answer === 'object', 'an answer is an object');
    return `ok ${route.name}`;
  } catch (error) {
    return error instanceof HttpError ? `${error.status} ${error.message}` : refusalOf(error);
  }
}

function checkOperation(operation: Operation<bigint | string>): void {
  const { counter } = operation;
  const isSeq = (value: unknown, min: bigint): boolean => typeof value === 'bigint' && value >= min && value <= SEQ_MAX;
  if (typeof counter === 'string') checkText(counter, 512);
  else mustHold(typeof counter === 'bigint' && counter >= 0n && counter <= UID_MAX, 'a uid is in its range');
  if ('floor' in operation) mustHold(isSeq(operation.floor, 0n), 'a floor is in its range');
  if ('id' in operation) checkText(operation.id, 128);
  if (operation.type === 'advance') mustHold(isSeq(operation.to, 1n), 'a target is in its range');
  if (operation.type === 'next') {
    const { count } = operation;
    mustHold(Number.isInteger(count) && count >= 1 && count <= 1_000_000, 'a count is in its range');
  }
  if (operation.type !== 'stable') return;
  const { after, waitMs } = operation;
  mustHold(isSeq(after, 0n), 'a cursor is in its range');
  mustHold(Number.isInteger(waitMs) && waitMs >= 0 && waitMs <= 60_000, 'a long poll is in its bounds');
}

function checkText(text: string, bytesMax: number): void {
  const bytes = Buffer.from(text);
  mustHold(
    bytes.toString() === text && bytes.length >= 1 && bytes.length <= bytesMax,
    'a key or an id is well-formed text within its limit',
  );
}

function pairOf(header: string): [string, string] {
  const at = header.indexOf(':');
  return at < 0 ? [header.toLowerCase(), ''] : [header.slice(0, at).toLowerCase(), header.slice(at + 1).trim()];
}
