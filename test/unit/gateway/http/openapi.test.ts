import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { ERRORS, SeqError } from '../../../../src/base/errors.ts';
import type { ClientCore } from '../../../../src/client/core.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { sharedCore } from '../../../../src/gateway/backend.ts';
import { ENDPOINTS } from '../../../../src/gateway/http/endpoints.ts';
import { ALL_ENDPOINTS, OPENAPI, ref, SCHEMAS } from '../../../../src/gateway/http/openapi.ts';
import { HTTP_STATUS } from '../../../../src/gateway/http/response.ts';
import { HttpGateway } from '../../../../src/gateway/http/server.ts';
import { backendTo, fakeBackend } from '../../../harness/fixtures/backend.ts';
import { ask, type Reply } from './client.ts';
import { faultsOf, resolve } from '../../../harness/interfaces/json-schema.ts';

describe("the HTTP port's OpenAPI document", () => {
  let memory: MemorySeqServer;
  let core: ClientCore;
  let gateway: HttpGateway;

  beforeEach(async () => {
    memory = await MemorySeqServer.start();
    core = sharedCore({ endpoints: [memory.address] });
    gateway = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      observe: () => undefined,
      onBug: (error) => {
        throw error;
      },
    });
    gateway.serve(backendTo(memory.address, { core, table: () => memory.table }));
  });
  afterEach(async () => {
    await gateway.stop();
    await core.close();
    await memory.close();
  });

  it('is served unchanged at /openapi.json', async () => {
    const { status, json } = await ask(gateway.address, { path: '/openapi.json' });
    expect([status, json]).to.deep.equal([200, JSON.parse(JSON.stringify(OPENAPI))]);
  });

  it('lists every endpoint once, with a unique name, all path parameters and resolvable schemas', () => {
    const names = ALL_ENDPOINTS.map(({ name }) => name);
    expect(new Set(names).size).to.equal(names.length);
    const described = Object.entries(OPENAPI.paths).flatMap(([path, methods]) =>
      Object.keys(methods).map((method) => `${method} ${path}`),
    );
    expect(described).to.have.members(ALL_ENDPOINTS.map(({ method, path }) => `${method.toLowerCase()} ${path}`));
    for (const { path, pathFields } of ALL_ENDPOINTS) {
      expect(
        [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => name),
        path,
      ).to.have.members(Object.keys(pathFields));
    }
    const refs = [...JSON.stringify(OPENAPI).matchAll(/"\$ref":"(#\/components\/schemas\/\w+)"/g)];
    expect(refs.length).to.be.greaterThan(10);
    for (const [, name] of refs) resolve(name!, SCHEMAS);
  });

  it('has examples that match the schemas and the actual responses', async () => {
    expect(ENDPOINTS.length).to.be.greaterThan(3);
    for (const { method, path, isCall, responseSchema: answers, example } of ENDPOINTS) {
      const asked = path.replaceAll(/\{(\w+)\}/g, (_whole, key: string) => example!.path[key] ?? '');
      const { status, json } = await ask(gateway.address, {
        method,
        path: asked,
        ...(example!.body === undefined ? {} : { body: example!.body }),
      });
      expect(status, path).to.equal(200);
      expect(faultsOf(json, ref(answers), SCHEMAS), path).to.deep.equal([]);
      expect(faultsOf(example!.answer, ref(answers), SCHEMAS), path).to.deep.equal([]);
      // What says something of the cluster differs from cluster to cluster, and the time left and the token from call
      // to call.
      if (isCall) expect(withoutVarying(json)).to.deep.equal(withoutVarying(example!.answer));
    }
  });

  it('has body schemas that reject exactly the values that the gateway rejects', async () => {
    const values = [
      0,
      1,
      1_000_000,
      1_000_001,
      -1,
      1.5,
      true,
      null,
      {},
      [],
      '0',
      '1',
      '01',
      '-1',
      '-0',
      '',
      'x',
      ['1'],
      ['01'],
      [1],
      ['1', null],
      many(1_000),
      many(1_001),
    ];
    let refusedCount = 0;
    for (const { method, path, bodyFields, example } of ENDPOINTS) {
      for (const [key, field] of Object.entries(bodyFields ?? {})) {
        for (const value of values) {
          const body = { ...example?.body, waitMs: undefined, [key]: value };
          const isFaulty = faultsOf(value, field.schema, SCHEMAS).length > 0;
          // A valid floor waits out its timeout. An invalid body must not time out before it is read.
          const target = `${path.replace('{uid}', '1')}?timeout=${isFaulty ? '15s' : '20ms'}`;
          const { status, json } = await ask(gateway.address, { method, path: target, body });
          const isRefused = status === 400 && json.error?.['code'] === 'INVALID_ARGUMENT';
          expect(isRefused, `${path} ${key} ${JSON.stringify(value).slice(0, 40)}`).to.equal(isFaulty);
          refusedCount += Number(isRefused);
        }
      }
    }
    expect(refusedCount).to.be.greaterThan(80);
  });

  it('is enforced with 400 when a required field is missing', async () => {
    const { status, json } = await ask(gateway.address, { method: 'POST', path: '/v1/uids:nextMany', body: {} });
    expect([status, json.error?.['message']]).to.deep.equal([400, 'uids must be an array, got undefined']);
  });

  it('has an ErrorAnswer schema that matches the response for every error code', async () => {
    const check = ({ json }: Reply): void => {
      expect(faultsOf(json, ref('ErrorAnswer'), SCHEMAS)).to.deep.equal([]);
    };
    check(await ask(gateway.address, { path: '/nowhere' }));
    check(await ask(gateway.address, { path: '/v1/uids/x' }));
    for (const code of Object.keys(ERRORS) as (keyof typeof ERRORS)[]) {
      const fail = (): Promise<never> => Promise.reject(new SeqError(code, 'no', { retryAfterMs: 5 }));
      gateway.serve(fakeBackend({ perform: fail }));
      const reply = await ask(gateway.address, { path: '/v1/uids/1' });
      expect(reply.status, code).to.equal(HTTP_STATUS[code]);
      check(reply);
    }
  });

  it('documents the HTTP status of error codes, and omits NOT_OWNER', () => {
    const { description } = OPENAPI.components.responses.Error;
    expect(description)
      .to.include('- 429 `RESOURCE_EXHAUSTED`')
      .and.to.include('- 409 `OUT_OF_RANGE`')
      .and.not.include('NOT_OWNER');
  });

  describe('endpoints', () => {
    it('nextMany returns a separate result or error for each uid', async () => {
      memory.setLastSeq(7, 2n ** 63n - 1n);
      const { status, json } = await ask(gateway.address, {
        method: 'POST',
        path: '/v1/uids:nextMany',
        body: { uids: ['7', '8', '4294967296'] },
      });
      expect(status).to.equal(200);
      expect(faultsOf(json, ref('SequenceList'), SCHEMAS)).to.deep.equal([]);
      const items = json['items'] as {
        readonly uid: string;
        readonly seq?: string;
        readonly error?: { readonly code: string };
      }[];
      expect(items.map(({ uid, seq, error }) => [uid, seq ?? error?.code])).to.deep.equal([
        ['7', 'OUT_OF_RANGE'],
        ['8', '1'],
        ['4294967296', 'INVALID_ARGUMENT'],
      ]);
    });

    it('nextMany reports the index of an invalid uid, and allocates nothing', async () => {
      const { json } = await ask(gateway.address, {
        method: 'POST',
        path: '/v1/uids:nextMany',
        body: { uids: ['1', 'x'] },
      });
      expect(json.error?.['message']).to.include('uids[1] must be a decimal number').and.to.include("'x'");
      expect(memory.callCounts.nextMany).to.equal(0);
    });

    it('/v1/routes paginates by limit and fromSection, and rejects invalid parameters', async () => {
      const { table } = memory;
      const [run] = table.runs;
      memory.setTable({
        ...table,
        runs: [1, 2, run!.sectionCount - 3].map((sectionCount) => ({ ...run!, sectionCount })),
      });
      const page = async (query: string): Promise<readonly unknown[]> => {
        const { json } = await ask(gateway.address, { path: `/v1/routes?${query}` });
        expect(faultsOf(json, ref('RoutingTable'), SCHEMAS)).to.deep.equal([]);
        return [
          (json['routes'] as { firstSection: number }[]).map(({ firstSection }) => firstSection),
          json['nextSection'],
        ];
      };
      expect(await page('limit=2')).to.deep.equal([[0, 1], 3]);
      expect(await page('limit=2&fromSection=3')).to.deep.equal([[3], undefined]);
      for (const [query, rule] of [
        ['limit=0', 'limit must be a whole number in [1, 1000]'],
        ['limit=1001', 'limit must be'],
        ['fromSection=-1', 'fromSection must be'],
        ['timeout=1s', "unknown key 'timeout'"],
      ] as const) {
        const { status, json } = await ask(gateway.address, { path: `/v1/routes?${query}` });
        expect(status, query).to.equal(400);
        expect(json.error?.['message']).to.include(rule);
      }
    });

    it('/v1/routes returns 503 before there is a routing table', async () => {
      gateway.serve(backendTo(memory.address, { core, table: () => undefined }));
      expect((await ask(gateway.address, { path: '/v1/routes' })).status).to.equal(503);
    });
  });
});

function withoutVarying(answer: object): unknown {
  return JSON.parse(
    JSON.stringify(answer, (key, value: unknown) => (['lastsMs', 'leftMs', 'token'].includes(key) ? 0 : value)),
  );
}

function many(count: number): string[] {
  return Array.from({ length: count }, (_, at) => String(at));
}
