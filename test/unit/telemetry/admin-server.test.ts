import { request } from 'node:http';
import { connect } from 'node:net';
import { expect } from 'chai';
import { systemClock as clock } from '../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../src/base/errors.ts';
import { AdminServer, type AdminServerOptions } from '../../../src/telemetry/admin-server.ts';
import { debugParts } from './debug-fixture.ts';

interface Reply {
  readonly status: number;
  readonly headers: Readonly<Record<string, unknown>>;
  readonly text: string;
}

describe('AdminServer', () => {
  const running: AdminServer[] = [];
  let bugs: unknown[];
  let failing: string[];

  const start = async (change: Partial<AdminServerOptions> = {}): Promise<AdminServer> => {
    const checks = ['lease', 'table'].map((name) => ({ name, isPassed: () => !failing.includes(name) }));
    const metrics = {
      contentType: 'text/plain; version=0.0.4',
      render: () => Promise.resolve('x 1\n'),
    };
    const server = await AdminServer.start({
      address: '127.0.0.1:0',
      clock,
      metrics,
      checks,
      debug: debugParts(),
      onBug: (error) => bugs.push(error),
      ...change,
    });
    running.push(server);
    return server;
  };

  beforeEach(() => {
    bugs = [];
    failing = [];
  });
  afterEach(async () => {
    for (const server of running.splice(0)) await server.close();
  });

  it('serves /metrics with the content type of the registry', async () => {
    const { status, headers, text } = await ask(await start(), '/metrics');
    expect([status, headers['content-type'], text]).to.deep.equal([200, 'text/plain; version=0.0.4', 'x 1\n']);
  });

  it('returns 200 for /livez regardless of checks, and for /readyz only if all checks pass', async () => {
    const server = await start();
    expect(await ask(server, '/readyz')).to.include({ status: 200, text: 'ok\n' });
    failing = ['table'];
    expect(await ask(server, '/livez')).to.include({ status: 200, text: 'ok\n' });
    expect(await ask(server, '/readyz')).to.include({ status: 503, text: 'not ready: table\n' });
  });

  it('answers /primary with 200 only if the node is ready and active', async () => {
    let isActive = true;
    const server = await start({ primary: { isActive: () => isActive, balancers: { report: () => undefined } } });
    const statuses = () =>
      Promise.all(['GET', 'HEAD', 'OPTIONS', 'POST'].map(async (verb) => (await ask(server, '/primary', verb)).status));
    expect(await statuses()).to.deep.equal([200, 200, 200, 405]);
    failing = ['lease'];
    expect(await statuses()).to.deep.equal([503, 503, 503, 405]);
    [failing, isActive] = [[], false];
    expect(await statuses()).to.deep.equal([503, 503, 503, 405]);
    expect((await ask(await start(), '/primary')).status, 'a store or a gateway').to.equal(503);
  });

  it('reports that a balancer prefers another node only if it sees one primary and this is a standby', async () => {
    let isActive = false;
    const reports: boolean[] = [];
    const balancers = { report: (_: unknown, prefersAnother: boolean) => reports.push(prefersAnother) };
    const server = await start({ primary: { isActive: () => isActive, balancers } });
    for (const query of ['', '?primaries=0', '?primaries=1', '?primaries=2']) await ask(server, `/primary${query}`);
    isActive = true;
    await ask(server, '/primary?primaries=1');
    expect(reports).to.deep.equal([false, true, false, false]);
  });

  it('lists the result of each check for /readyz?verbose', async () => {
    failing = ['lease'];
    const { text } = await ask(await start(), '/readyz?verbose');
    expect(text).to.equal('[-] lease failed\n[+] table ok\nnot ready: lease\n');
  });

  it('answers HEAD without a body, other methods with 405 and other paths with 404', async () => {
    const server = await start();
    expect(await ask(server, '/metrics', 'HEAD')).to.include({ status: 200, text: '' });
    const refused = await ask(server, '/livez', 'POST');
    expect([refused.status, refused.headers['allow']]).to.deep.equal([405, 'GET, HEAD']);
    for (const path of ['/', '/metricsx', '//', '/%zz']) expect((await ask(server, path)).status, path).to.equal(404);
  });

  it('accepts an absolute URL as the request target, as a proxy sends it', async () => {
    const server = await start();
    expect((await ask(server, 'http://node-1:9090/livez')).text).to.equal('ok\n');
    expect((await ask(server, 'http://node-1:9090/readyz?verbose')).text).to.include('[+]');
    expect((await ask(server, 'http://node-1:9090')).status).to.equal(404);
  });

  it('sends Connection: close if it did not read the request body', async () => {
    const { status, headers } = await ask(await start(), '/livez', 'POST', 'x'.repeat(10));
    expect([status, headers['connection']]).to.deep.equal([405, 'close']);
  });

  it('renders /metrics once for concurrent requests, and again for a later one', async () => {
    let pageCount = 0;
    const metrics = {
      contentType: 'text/plain',
      // A page that takes a turn, so that the second question meets the first one's page.
      render: () => new Promise<string>((resolve) => clock.defer(() => resolve(`page ${++pageCount}\n`))),
    };
    const server = await start({ metrics });
    // Both come in one packet, hence in one turn.
    const question = 'GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n';
    const socket = connect(placeOf(server), () => socket.write(`${question}${question}`));
    let text = '';
    await new Promise<void>((resolve) =>
      socket.on('data', (chunk) => {
        text += String(chunk);
        if (text.split('page ').length > 2) resolve();
      }),
    );
    socket.destroy();
    expect(text.match(/page \d/g)).to.deep.equal(['page 1', 'page 1']);
    expect((await ask(server, '/metrics')).text).to.equal('page 2\n');
  });

  it('returns 500 and calls onBug when rendering or a check throws', async () => {
    const bug = new Error('the secret');
    const metrics = { contentType: 'text/plain', render: () => Promise.reject(bug) };
    const isPassed = (): boolean => {
      throw bug;
    };
    const server = await start({ metrics, checks: [{ name: 'x', isPassed }] });
    const { status, text } = await ask(server, '/metrics');
    expect([status, text.includes('the secret')]).to.deep.equal([500, false]);
    expect((await ask(server, '/readyz')).status).to.equal(500);
    expect(bugs).to.deep.equal([bug, bug]);
  });

  it('start rejects with INVALID_ARGUMENT for a used port, UNAVAILABLE for a non-local address', async () => {
    const { address } = await start();
    const port = address.slice(address.lastIndexOf(':') + 1);
    await expectRefusal(start({ address }), `cannot listen on ${address}: port ${port} is in use by another process`);
    await expectRefusal(start({ address: '203.0.113.1:0' }), 'cannot listen on 203.0.113.1:0', 'UNAVAILABLE');
  });

  it('close frees the port and closes idle connections', async () => {
    const server = await start();
    const { host, port } = placeOf(server);
    const idle = connect({ host, port });
    await new Promise<void>((resolve) => idle.once('connect', () => resolve()));
    const isCut = new Promise<void>((resolve) => idle.once('close', () => resolve()));
    idle.on('error', () => undefined);
    await ask(server, '/livez');
    await running.pop()?.close();
    await isCut;
    await start({ address: server.address });
  });
});

function placeOf({ address }: AdminServer): { readonly host: string; readonly port: number } {
  const [host = '', port] = address.split(':');
  return { host, port: Number(port) };
}

function ask(server: AdminServer, path: string, method = 'GET', body = ''): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const asked = request({ ...placeOf(server), path, method, agent: false }, (response) => {
      let text = '';
      response.setEncoding('utf8');
      response.on('data', (chunk: string) => {
        text += chunk;
      });
      response.once('end', () => resolve({ status: response.statusCode ?? 0, headers: response.headers, text }));
    });
    asked.once('error', reject);
    asked.end(body);
  });
}

async function expectRefusal(
  starting: Promise<unknown>,
  why: string,
  code: ErrorCode = 'INVALID_ARGUMENT',
): Promise<void> {
  const error = await starting.then(
    () => undefined,
    (reason: unknown) => reason,
  );
  expect(SeqError.is(error, code), String(error)).to.equal(true);
  expect((error as SeqError).message).to.include(why);
}
