import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { Agent, request } from 'node:https';
import { connect as connectPlain } from 'node:net';
import { join } from 'node:path';
import { connect, type ConnectionOptions } from 'node:tls';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { type KeyedCertificate, makeCa } from '../../../../src/cli/cert/x509.ts';
import type { ClientCore } from '../../../../src/client/core.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { sharedCore } from '../../../../src/gateway/backend.ts';
import { ALL_ENDPOINTS } from '../../../../src/gateway/http/openapi.ts';
import { HttpGateway } from '../../../../src/gateway/http/server.ts';
import type { Cost } from '../../../../src/model/operation.ts';
import { ACCESS, type Principal, type Role, ROLES } from '../../../../src/rpc/auth/access.ts';
import { Authenticator } from '../../../../src/rpc/auth/authenticator.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { backendTo } from '../../../harness/fixtures/backend.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { ca, leaf, strangers, today, yesterday } from '../../../harness/fixtures/certificates.ts';
import { untilTrue } from '../../../harness/until.ts';
import { skip } from '../../../harness/skip.ts';
import type { Reply } from './client.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const TOKENS: Readonly<Record<string, Principal>> = {
  'token-of-bob': { role: 'client', name: 'bob' },
  'token-of-a-scraper': { role: 'monitor', name: 'scraper' },
};
/** Who may ask for what, once more and by hand: a slip in the table under test must not be a slip here. */
const MAY: Readonly<Record<string, readonly Role[] | 'anyone'>> = {
  next: ['client', 'alloc', 'admin', 'gateway'],
  current: ['client', 'alloc', 'admin', 'gateway'],
  advance: ['client', 'alloc', 'admin', 'gateway'],
  nextMany: ['client', 'alloc', 'admin', 'gateway'],
  ...Object.fromEntries(
    [
      'nextKey',
      'currentKey',
      'nextManyKeys',
      'advanceKey',
      'reserve',
      'settle',
      'stable',
      'reserveKey',
      'settleKey',
      'stableKey',
    ].map((name) => [name, ['client', 'alloc', 'admin', 'gateway']] as const),
  ),
  reserveMany: ['client', 'alloc', 'admin', 'gateway'],
  settleMany: ['client', 'alloc', 'admin', 'gateway'],
  stableMany: ['client', 'alloc', 'admin', 'gateway'],
  routes: ROLES,
  ready: 'anyone',
  describe: ROLES,
};
const alice = await leaf({ role: 'client', name: 'alice' }, { isServer: false });

describe('the HTTP port with TLS', () => {
  let memory: MemorySeqServer;
  let core: ClientCore;
  let gateway: HttpGateway;
  let identity: TlsIdentity;
  let refused: string[];
  let isStopped: boolean;
  let charged: [string, Cost][];

  beforeEach(async () => {
    [refused, charged, isStopped] = [[], [], false];
    memory = await MemorySeqServer.start();
    core = sharedCore({ endpoints: [memory.address] });
    identity = new TlsIdentity({ ca: ca.cert, ...(await leaf({ role: 'alloc', name: 'a1' })) });
    gateway = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      observe: () => undefined,
      onBug: (error) => expect.fail(String(error)),
      // As a node without tokens has it: the gRPC port cuts who has no certificate, and here they are told.
      security: {
        identity,
        isCertificateRequired: true,
        authenticator: new Authenticator((token) => TOKENS[token]),
        onRefused: (why) => refused.push(why),
      },
      limits: { drainMs: 50 },
    });
    gateway.serve(
      backendTo(memory.address, {
        core,
        table: () => memory.table,
        charge: (quotaKey, cost) => charged.push([quotaKey, cost]),
      }),
    );
  });
  afterEach(async function () {
    try {
      // Whatever a test had rejected, a valid call succeeds afterwards and nothing is left behind.
      if (this.currentTest?.state === 'passed') await expectIdle(...(isStopped ? [] : [goodCall]), gateway);
    } finally {
      await gateway.stop();
      await core.close();
      await memory.close();
    }
  });

  async function goodCall(): Promise<void> {
    identity.replace({ ca: ca.cert, ...(await leaf({ role: 'alloc', name: 'a1' })) });
    gateway.serve(backendTo(memory.address, { core, table: () => memory.table }));
    expect((await ask({ own: alice })).status).to.equal(200);
  }

  interface TestRequest {
    readonly method?: string;
    readonly path?: string;
    readonly own?: KeyedCertificate | undefined;
    readonly token?: string | undefined;
    readonly roots?: string;
    readonly body?: string;
  }

  function ask(
    { method = 'GET', path = '/v1/uids/42', own, token, roots = ca.cert, body = '' }: TestRequest,
    agent: Agent | false = false,
  ): Promise<Reply> {
    const headers = {
      ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
      ...(body === '' ? {} : { 'content-type': 'application/json' }),
    };
    const [host = '', port] = gateway.address.split(':');
    return new Promise((resolve, reject) => {
      const asked = request({ host, port, path, method, headers, agent, ca: roots, ...own }, (response) => {
        let text = '';
        response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk));
        response.once('end', () =>
          resolve({ status: response.statusCode ?? 0, headers: response.headers, text, json: JSON.parse(text) }),
        );
      });
      asked.once('error', reject);
      asked.end(body);
    });
  }
  const failure = (asking: TestRequest): Promise<string> => ask(asking).then(({ text }) => `answered ${text}`, String);

  it('returns 200, 401 or 403 for each role and endpoint according to the access matrix', async () => {
    const callers: readonly [Role | undefined, KeyedCertificate | undefined][] = [
      [undefined, undefined],
      [undefined, await leaf({ role: 'root' as 'admin', name: 'x' })],
      ...(await Promise.all(
        ROLES.map(async (role): Promise<[Role, KeyedCertificate]> => [role, await leaf({ role, name: 'x' })]),
      )),
    ];
    expect(ALL_ENDPOINTS.map(({ name }) => name)).to.have.members(Object.keys(MAY));
    for (const [role, own] of callers) {
      // One connection for each caller saves most of the handshakes.
      const agent = new Agent({ keepAlive: true });
      for (const { name, method, path, example } of ALL_ENDPOINTS) {
        const body = example?.body === undefined ? '' : JSON.stringify(example.body);
        const { status, headers, json } = await ask(
          { method, path: path.replace('{uid}', example?.path['uid'] ?? ''), own, body },
          agent,
        );
        const may = MAY[name];
        const wanted = may === 'anyone' ? 200 : role === undefined ? 401 : may?.includes(role) ? 200 : 403;
        expect(status, `${role ?? 'nobody'} asks for ${name}`).to.equal(wanted);
        if (wanted === 200) continue;
        expect(json.error?.['code']).to.equal(wanted === 401 ? 'UNAUTHENTICATED' : 'PERMISSION_DENIED');
        expect(json.error).to.include({ definite: true, retryable: false });
        expect(headers['www-authenticate']).to.equal(wanted === 401 ? 'Bearer' : undefined);
      }
      agent.destroy();
    }
    // The first role advances the uid to 5,000, and the three other roles that may call take 5 each.
    expect(memory.lastSeqOf(42)).to.equal(5_015n);
  });

  it('maps every endpoint to a gRPC method that has an access rule and is not audited', () => {
    for (const { rpc } of ALL_ENDPOINTS) expect(ACCESS.get(rpc)?.isAudited, rpc).to.equal(false);
  });

  it('authenticates by bearer token, and prefers a certificate to a token', async () => {
    expect((await ask({ token: 'token-of-bob' })).status).to.equal(200);
    expect((await ask({ token: 'token-of-a-scraper' })).json.error?.['message']).to.include(
      "monitor 'scraper' may not call /seqsvr.v1.SeqService/Current",
    );
    const unknown = await ask({ token: 'token-of-bo' });
    expect([unknown.status, unknown.json.error?.['code'], unknown.text.includes('token-of-bo')]).to.deep.equal([
      401,
      'UNAUTHENTICATED',
      false,
    ]);
    // A certificate that has a role counts before a token.
    expect((await ask({ token: 'token-of-a-scraper', own: alice })).status).to.equal(200);
  });

  it('returns 401 before it validates the request', async () => {
    const { status } = await ask({ method: 'POST', path: '/v1/uids/x:next?count=1', body: 'x' });
    expect(status).to.equal(401);
    expect(memory.callCounts.next).to.equal(0);
  });

  it("charges the quota to the authenticated caller's name", async () => {
    await ask({ method: 'POST', path: '/v1/uids/42:next', own: alice, body: '{"count":7}' });
    await ask({ method: 'POST', path: '/v1/uids:nextMany', token: 'token-of-bob', body: '{"uids":["1","2"]}' });
    await ask({ own: alice });
    await ask({ path: '/v1/routes', own: alice });
    expect(charged).to.deep.equal([
      ["client 'alice'", { opCount: 1, numberCount: 7 }],
      ["client 'bob'", { opCount: 2, numberCount: 2 }],
      ["client 'alice'", { opCount: 1, numberCount: 0 }],
    ]);
  });

  for (const [why, making, word] of [
    ['has expired', leaf({ role: 'client', name: 'x' }, { validity: yesterday }), 'CERT_HAS_EXPIRED'],
    [
      'is signed by another root with the same name',
      leaf({ role: 'admin', name: 'x' }, { by: strangers }),
      /UNABLE_TO|SIGNATURE/,
    ],
  ] as const) {
    it(`disconnects a caller whose certificate ${why}, even with a valid token`, async () => {
      expect(await failure({ own: await making, token: 'token-of-bob' })).to.match(/ECONNRESET|socket hang up/);
      expect(refused[0]).to.match(new RegExp(word));
    });
  }

  it('uses a replaced certificate and root for new connections', async () => {
    const newRoot = await makeCa({ name: 'new root', validity: today, random });
    const newClient = await leaf({ role: 'client', name: 'alice' }, { by: newRoot, isServer: false });
    expect((await ask({ own: alice })).status).to.equal(200);
    identity.replace({ ca: newRoot.cert, ...(await leaf({ role: 'alloc', name: 'a1' }, { by: newRoot })) });
    expect((await ask({ own: newClient, roots: newRoot.cert })).status).to.equal(200);
    expect(await failure({ own: alice, roots: newRoot.cert })).to.match(/ECONNRESET|socket hang up/);
  });

  it('closes connections when their root is removed, after answering a request in flight', async () => {
    const port = Number(gateway.address.split(':')[1]);
    const initialData = 'POST /v1/uids/42:next HTTP/1.1\r\nhost: localhost\r\n\r\n';
    const lines = await Promise.all(
      [0, 1].map(async () => {
        const socket = connect({ port, host: '127.0.0.1', ca: ca.cert, ...alice }).setEncoding('utf8');
        const line = { socket, received: '' };
        socket.on('data', (chunk: string) => (line.received += chunk));
        await once(socket, 'secureConnect');
        return line;
      }),
    );
    const [idle, busy] = lines as [(typeof lines)[0], (typeof lines)[0]];
    idle.socket.write(initialData);
    await untilTrue(() => idle.received.includes('"seq":"1"'));
    memory.inject({ method: 'next', fault: { type: 'delay', delayMs: 100 } });
    busy.socket.write(initialData);
    await untilTrue(() => memory.callCounts.next >= 2);
    const over = lines.map(({ socket }) => once(socket, 'close'));
    const newRoot = await makeCa({ name: 'new root', validity: today, random });
    identity.replace({ ca: newRoot.cert, ...(await leaf({ role: 'alloc', name: 'a1' }, { by: newRoot })) });
    await Promise.all(over);
    expect(busy.received).to.include('HTTP/1.1 200').and.to.include('"seq":"2"');
  });

  it('accepts TLS 1.2 and 1.3, and rejects TLS 1.1 and plaintext', async () => {
    const port = Number(gateway.address.split(':')[1]);
    const handshake = async (options: ConnectionOptions): Promise<string | null> => {
      const socket = connect({ port, host: '127.0.0.1', ca: ca.cert, ...options });
      await once(socket, 'secureConnect');
      const spoken = socket.getProtocol();
      socket.destroy();
      return spoken;
    };
    expect(await handshake({})).to.equal('TLSv1.3');
    expect(await handshake({ maxVersion: 'TLSv1.2' })).to.equal('TLSv1.2');
    // Security level 0, for OpenSSL itself would not speak it otherwise, and the server were not asked.
    const old = { minVersion: 'TLSv1.1', maxVersion: 'TLSv1.1', ciphers: 'DEFAULT@SECLEVEL=0' } as const;
    expect(await handshake(old).catch(String)).to.match(/alert protocol version|ECONNRESET/i);
    const plain = connectPlain(port, '127.0.0.1').on('error', () => undefined);
    plain.write('GET /v1/uids/42 HTTP/1.1\r\nhost: localhost\r\n\r\n');
    let received = '';
    plain.setEncoding('latin1').on('data', (chunk: string) => (received += chunk));
    await once(plain, 'close');
    expect(received).to.not.include('HTTP/1.1');
  });

  it('counts a connection as open before its handshake, and closes it on stop', async () => {
    await ask({ own: alice });
    await untilTrue(() => gateway.stats.openCount === 0);
    const silent = connectPlain(Number(gateway.address.split(':')[1]), '127.0.0.1').on('error', () => undefined);
    await untilTrue(() => gateway.stats.openCount > 0);
    const over = once(silent.resume(), 'close');
    await gateway.stop();
    isStopped = true;
    await over;
    await untilTrue(() => gateway.stats.openCount === 0);
    gateway = await HttpGateway.start({
      address: '127.0.0.1:0',
      clock,
      observe: () => undefined,
      onBug: () => undefined,
    });
  });

  it('answers curl with --cert and --key, and curl with a token', async function () {
    const curl = async (args: readonly string[]): Promise<string> => (await promisify(execFile)('curl', args)).stdout;
    if ((await curl(['--version']).catch(() => undefined)) === undefined) skip(this, 'curl is not installed');
    const folder = temporaryFolder();
    const file = (name: string): string => join(folder, name);
    await Promise.all([
      writeFile(file('ca'), ca.cert),
      writeFile(file('crt'), alice.cert),
      writeFile(file('key'), alice.key),
    ]);
    const url = `https://${gateway.address}/v1/uids/7:next`;
    const fixed = ['--silent', '--noproxy', '*', '--cacert', file('ca'), '-X', 'POST', url];
    expect(JSON.parse(await curl([...fixed, '--cert', file('crt'), '--key', file('key')]))).to.include({ seq: '1' });
    expect(JSON.parse(await curl([...fixed, '-H', 'authorization: Bearer token-of-bob']))).to.include({ seq: '2' });
    expect(JSON.parse(await curl(fixed)).error).to.include({ code: 'UNAUTHENTICATED' });
  });
});
