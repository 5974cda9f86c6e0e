import { execFileSync } from 'node:child_process';
import { type IncomingMessage, request } from 'node:http';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { type Principal, ROLES } from '../../../src/rpc/auth/access.ts';
import type { AuditEvent } from '../../../src/rpc/auth/audit.ts';
import { AdminServer } from '../../../src/telemetry/admin-server.ts';
import { DebugHandler, type DebugOptions, type Slice } from '../../../src/telemetry/debug-handler.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { debugParts } from './debug-fixture.ts';

interface Reply {
  readonly status: number;
  readonly text: string;
  readonly json: Readonly<Record<string, unknown>>;
}

describe('/debug of an admin port without TLS', () => {
  let server: AdminServer;
  let audited: AuditEvent[];
  let parts: DebugOptions;

  beforeEach(async () => {
    audited = [];
    const pages = { numbers: ({ from, limit }: Slice) => ({ from, limit, seq: 2n ** 63n - 1n }) };
    parts = debugParts({ pages, audited });
    const metrics = { contentType: 'text/plain', render: () => Promise.resolve('') };
    const onBug = (error: unknown): void => void expect.fail(String(error));
    server = await AdminServer.start({
      address: '127.0.0.1:0',
      clock: systemClock,
      metrics,
      checks: [],
      debug: parts,
      onBug,
    });
  });
  afterEach(() => server.close());

  function ask(path: string, method = 'GET', headers: Readonly<Record<string, string>> = {}): Promise<Reply> {
    const [host, port] = server.address.split(':');
    return new Promise((resolve, reject) => {
      request({ host, port, path, method, headers, agent: false }, (response) => {
        let text = '';
        response.setEncoding('utf8');
        response.on('data', (chunk: string) => (text += chunk));
        response.once('end', () =>
          resolve({
            status: response.statusCode ?? 0,
            text,
            json: JSON.parse(text === '' ? '{}' : text) as Reply['json'],
          }),
        );
      })
        .once('error', reject)
        .end();
    });
  }

  it('returns a page as JSON with bigints as strings, and validates from and limit', async () => {
    expect((await ask('/debug/numbers')).json).to.deep.equal({ from: 0, limit: 1000, seq: '9223372036854775807' });
    expect((await ask('/debug/numbers?from=7&limit=2')).json).to.include({ from: 7, limit: 2 });
    for (const query of ['limit=0', 'limit=10001', 'limit=x', 'from=-1', 'from=']) {
      const { status, json } = await ask(`/debug/numbers?${query}`);
      expect([status, json['code']], query).to.deep.equal([400, 'INVALID_ARGUMENT']);
    }
    expect(audited.every(({ outcome }) => outcome === 'INVALID_ARGUMENT')).to.equal(true);
  });

  it('returns NOT_FOUND for an unknown page, and 405 for a wrong method', async () => {
    expect((await ask('/debug/nothing')).json).to.include({ code: 'NOT_FOUND' });
    expect((await ask('/debug/loglevel', 'POST')).json['message']).to.equal('/debug/loglevel takes GET, PUT, got POST');
    expect((await ask('/debug/loglevel', 'HEAD')).status).to.equal(200);
    expect((await ask('/debug/heap')).status).to.equal(405);
  });

  it('PUT /debug/loglevel sets the level for forMs and writes an audit event', async () => {
    expect((await ask('/debug/loglevel')).json).to.deep.equal({ level: 'info', usual: 'info' });
    const { json } = await ask('/debug/loglevel?level=debug&forMs=60000', 'PUT');
    expect(json).to.include({ level: 'debug', usual: 'info' });
    expect(json['leftMs']).to.be.within(50_000, 60_000);
    expect(parts.threshold.isWritten('debug')).to.equal(true);
    parts.threshold.set('info');
    expect(audited).to.have.length(1);
    expect(audited[0]).to.include({
      method: 'PUT /debug/loglevel',
      who: 'unknown',
      arguments: 'level=debug&forMs=60000',
      outcome: 'OK',
    });
  });

  it('rejects an invalid level or forMs, and keeps the current level', async () => {
    const { status, json } = await ask('/debug/loglevel?level=loud', 'PUT');
    expect([status, json]).to.deep.equal([
      400,
      { code: 'INVALID_ARGUMENT', message: "level must be one of debug, info, warn, error, got 'loud'" },
    ]);
    expect((await ask('/debug/loglevel?level=debug&forMs=1.5', 'PUT')).json['message']).to.equal(
      "forMs must be a whole number, got '1.5'",
    );
    expect(parts.threshold.level).to.equal('info');
  });

  it('records one CPU profile at a time, for at most 60 s', async () => {
    const first = ask('/debug/profile?forMs=200', 'POST');
    // The first one has begun once the second is refused.
    let second = await ask('/debug/profile?forMs=1', 'POST');
    while (second.status === 200) second = await ask('/debug/profile?forMs=1', 'POST');
    expect([second.status, second.json['message']]).to.deep.equal([
      429,
      'a CPU profile is in progress, and only one can run at a time',
    ]);
    expect((await first).json).to.include.keys('nodes', 'samples', 'timeDeltas');
    expect((await ask('/debug/profile?forMs=60001', 'POST')).json['message']).to.equal(
      'forMs must be in [1, 60000], got 60001',
    );
    expect((await ask('/debug/profile?forMs=1', 'POST')).status).to.equal(200);
  });

  it('rejects a heap snapshot with INVALID_ARGUMENT if the heap exceeds maxMb', async () => {
    const { status, json } = await ask('/debug/heap?maxMb=1', 'POST');
    expect([status, json['code']]).to.deep.equal([400, 'INVALID_ARGUMENT']);
  });

  it('streams one heap snapshot at a time, and allows a profile once it has been read', () => {
    // In a process of its own: the heap of all tests takes seconds.
    const script = `
      import { text } from 'node:stream/consumers';
      const { Profiler } = await import(
        '${pathToFileURL(join(projectRoot, 'src/telemetry/debug-handler.ts')).href}');
      const { systemClock: clock } = await import('${pathToFileURL(join(projectRoot, 'src/base/clock.ts')).href}');
      const profiler = new Profiler({ clock });
      const snapshot = profiler.heapSnapshot({ maxMb: 100 });
      let refusal = '';
      try { profiler.heapSnapshot({ maxMb: 100 }); } catch (error) { refusal = error.message; }
      const { nodes } = JSON.parse(await text(snapshot));
      await profiler.cpuProfile(1, new AbortController().signal);
      console.log(JSON.stringify({ refusal, hasNodes: nodes.length > 1000 }));`;
    const said = execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' });
    expect(JSON.parse(said)).to.deep.equal({
      refusal: 'a heap snapshot is in progress, and only one can run at a time',
      hasNodes: true,
    });
  });

  it('returns 403 for a foreign Host header, against DNS rebinding', async () => {
    const { status, json } = await ask('/debug/numbers', 'GET', { host: 'evil.example:7072' });
    expect([status, json['code']]).to.deep.equal([403, 'PERMISSION_DENIED']);
    expect((await ask('/debug/numbers', 'GET', { host: 'localhost:7072' })).status).to.equal(200);
    expect(audited.map(({ outcome }) => outcome)).to.deep.equal(['PERMISSION_DENIED']);
  });

  /** What the desk answers to a look from that address. */
  async function statusFor(remoteAddress: string, identify?: () => Principal | undefined): Promise<number> {
    const asked = {
      method: 'GET',
      url: '/debug/numbers',
      headers: { host: '10.0.0.1' },
      socket: { remoteAddress, remotePort: 1 },
    };
    const signal = {
      aborted: false,
      reason: undefined,
      addEventListener: () => undefined,
      removeEventListener: () => undefined,
    };
    return (await new DebugHandler(parts).answer(asked as unknown as IncomingMessage, { identify, signal })).status;
  }

  it('with authentication, allows only admins, from any address, and audits denials', async () => {
    for (const role of ROLES)
      expect(await statusFor('10.0.0.9', () => ({ role, name: 'x' })), role).to.equal(role === 'admin' ? 200 : 403);
    expect(await statusFor('127.0.0.1', () => undefined)).to.equal(401);
    expect(audited.map(({ role, who, outcome }) => `${role} ${who} ${outcome}`)).to.deep.equal([
      ...ROLES.filter((role) => role !== 'admin').map((role) => `${role} x PERMISSION_DENIED`),
      ' unknown UNAUTHENTICATED',
    ]);
  });

  it('returns 403 for callers that are not on loopback', async () => {
    const from = (remoteAddress: string): Promise<number> => statusFor(remoteAddress);
    expect(
      await Promise.all(
        ['127.0.0.1', '::1', '::ffff:127.0.0.1', '10.0.0.9', '::ffff:10.0.0.9', 'fe80::1', ''].map(from),
      ),
    ).to.deep.equal([200, 200, 200, 403, 403, 403, 403]);
  });
});
