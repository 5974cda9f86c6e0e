import type { IncomingMessage } from 'node:http';
import { expect } from 'chai';
import { Canceller } from '../../../src/base/cancellation.ts';
import { ConsoleHandler } from '../../../src/console/handler.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import { ROLES } from '../../../src/rpc/auth/access.ts';
import type { Identify } from '../../../src/telemetry/admin-server.ts';
import { DebugHandler } from '../../../src/telemetry/debug-handler.ts';
import { debugParts } from '../telemetry/debug-fixture.ts';
import { sampleOf } from '../../harness/fixtures/console.ts';

function requestOf(line: string, headers: object = {}): IncomingMessage {
  const [method, url] = line.split(' ');
  return { method, url, headers: { host: '127.0.0.1:7079', ...headers }, socket: {} } as IncomingMessage;
}

describe('ConsoleHandler', () => {
  const killed: unknown[] = [];
  const acts = new Map([['kill', (query: URLSearchParams) => void killed.push(query.get('node'))]]);
  const table = { ...sampleOf().table, keySlots: makeKeySlots(1_024, new Uint8Array(16)) };
  const handler = new ConsoleHandler({
    overview: async () => ({}),
    table: async () => table,
    acts,
    hostName: 's1.test',
  });
  const statusOf = async (line: string, headers?: object, identify?: Identify): Promise<number> =>
    (await handler.answer(requestOf(line, headers), identify)).status;

  it('shows data only to monitors and admins', async () => {
    for (const role of ROLES) {
      expect(await statusOf('GET /console/api/overview', {}, () => ({ role, name: 'x' })), role).to.equal(
        ['admin', 'monitor'].includes(role) ? 200 : 403,
      );
    }
    expect(await statusOf('GET /console/api/overview', {}, () => undefined)).to.equal(401);
  });

  it('finds the section of a uid or key for those who may read the overview', async () => {
    const find = async (query: string) =>
      JSON.parse((await handler.answer(requestOf(`GET /console/api/section?${query}`), undefined)).body as string);
    expect(await find('uid=4294967295')).to.deep.equal({ counter: 'uid 4294967295', section: 42_949 });
    expect((await find('key=orders')).section).to.be.at.least(42_950);
    for (const query of ['uid=4294967296', 'uid=x', 'key=', ''])
      expect(await find(query), query).to.include({ code: 'INVALID_ARGUMENT' });
    expect(await statusOf('GET /console/api/section?uid=1', {}, () => ({ role: 'client', name: 'x' }))).to.equal(403);
  });

  it('serves the page without authentication, with a strict Content-Security-Policy', async () => {
    const { status, headers } = await handler.answer(requestOf('GET /console/'), () => undefined);
    expect(status).to.equal(200);
    expect(headers?.['content-security-policy'])
      .to.include("default-src 'none'")
      .and.include("frame-ancestors 'none'")
      .and.not.include('unsafe');
  });

  it('returns 404 for path traversal and unknown files', async () => {
    for (const path of ['../handler.js', '%2e%2e/handler.js', 'missing.css', 'a.constructor'])
      expect(await statusOf(`GET /console/${path}`), path).to.equal(404);
  });

  it('returns 403 for a foreign Host header without TLS', async () => {
    for (const host of ['localhost:1', '[::1]:1', 's1.test:7072'])
      expect(await statusOf('GET /console/api/overview', { host }), host).to.equal(200);
    expect(await statusOf('GET /console/api/overview', { host: 'other.test:7072' })).to.equal(403);
  });

  it('runs an action only for a same-origin POST', async () => {
    for (const origin of ['http://127.0.0.1:8000', 'http://other.test', 'null'])
      expect(await statusOf('POST /console/api/kill?node=a1', { origin }), origin).to.equal(403);
    expect(await statusOf('GET /console/api/kill?node=a1')).to.equal(405);
    expect(await statusOf('POST /console/api/kill?node=a2', { origin: 'http://127.0.0.1:7079' })).to.equal(200);
    expect(killed).to.deep.equal(['a2']);
  });

  it("does not let a web page use the browser's admin certificate for /debug", async () => {
    const debug = new DebugHandler(debugParts());
    const admin = { identify: () => ({ role: 'admin', name: 'ada' }) as const, signal: new Canceller() };
    expect(
      (await debug.answer(requestOf('GET /debug/loglevel', { origin: 'https://other.test' }), admin)).status,
    ).to.equal(403);
    expect((await debug.answer(requestOf('GET /debug/loglevel'), admin)).status).to.equal(200);
  });
});
