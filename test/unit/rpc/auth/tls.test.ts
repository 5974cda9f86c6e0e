import { once } from 'node:events';
import { connect as connectPlain } from 'node:net';
import { connect, type ConnectionOptions } from 'node:tls';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { type KeyedCertificate, makeCa } from '../../../../src/cli/cert/x509.ts';
import type { AuditEvent } from '../../../../src/rpc/auth/audit.ts';
import { Authenticator } from '../../../../src/rpc/auth/authenticator.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { AdminServiceService } from '../../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { RouteServiceService, SeqServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { FAULTS_MAX } from '../../../../src/rpc/server/abuse-tracker.ts';
import { TOKEN_CHECK_EVERY_MS } from '../../../../src/rpc/server/call-limiter.ts';
import { EXPIRY_CHECK_EVERY_MS } from '../../../../src/rpc/server/connection-age.ts';
import { LISTENER_LIMITS } from '../../../../src/rpc/server/listener.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { frame, PREFACE, TYPES } from '../../../harness/network/raw-http2.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { ca, DAY_MS, leaf, nowMs, strangers, today, yesterday } from '../../../harness/fixtures/certificates.ts';
import { eventually, untilTrue } from '../../../harness/until.ts';
import { errorOf } from '../fixture.ts';

const TOKEN = 'seqsvr-token-of-bob';
const alloc = await leaf({ role: 'alloc', name: 'a1' });
const client = await leaf({ role: 'client', name: 'alice' }, { isServer: false });

describe('a gRPC port with TLS', () => {
  const toEnd: (() => unknown)[] = [];
  let refused: string[] = [];
  let trail: AuditEvent[] = [];
  /** Whose share each call for the route used up. */
  let payers: (string | undefined)[] = [];
  let identity: TlsIdentity;
  /** What the server says: by default at once. */
  let answered: object | Promise<object>;

  let isRevoked: boolean;

  beforeEach(() => {
    answered = {};
    refused = [];
    trail = [];
    payers = [];
    isRevoked = false;
  });
  afterEach(async () => {
    for (const end of toEnd.splice(0).reverse()) await end();
  });

  async function serve({ own = alloc, isCertificateRequired = true, clock = systemClock } = {}): Promise<GrpcServer> {
    identity = new TlsIdentity({ ca: ca.cert, ...own });
    const handlers = new Handlers({ clock: systemClock, onBug: (error) => expect.fail(String(error)) });
    const authenticator = new Authenticator((token) =>
      token === TOKEN && !isRevoked ? { role: 'client', name: 'bob' } : undefined,
    );
    const server = await GrpcServer.start({
      address: '127.0.0.1:0',
      clock,
      audit: (event) => trail.push(event),
      security: { identity, authenticator, isCertificateRequired, onRefused: (why) => refused.push(why) },
      services: [
        {
          definition: RouteServiceService,
          implementation: {
            getRoute: handlers.unary((_request, { quotaKey: payer }) => (payers.push(payer), answered)),
          },
        },
        {
          definition: SeqServiceService,
          implementation: { watch: handlers.duplex((stream) => void stream.resume().write({ events: [] })) },
        },
        { definition: AdminServiceService, implementation: { transferLeader: handlers.unary(() => ({})) } },
      ],
    });
    toEnd.push(() => server.cut());
    return server;
  }

  function dial(
    address: string,
    own: KeyedCertificate | undefined,
    options: { readonly roots?: string; readonly token?: string } = {},
  ): GrpcChannel {
    const material = { ca: options.roots ?? ca.cert, ...own };
    const channel = new GrpcChannel({
      address,
      clock: systemClock,
      security: { identity: new TlsIdentity(material), token: options.token },
    });
    toEnd.push(() => channel.close());
    return channel;
  }

  // A server gives a call up by its own clock, which some tests move by the grace period.
  const route = (channel: GrpcChannel) =>
    channel.call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: 3 * LISTENER_LIMITS.expiryGraceMs });
  const transfer = (channel: GrpcChannel) =>
    channel.call(AdminServiceService.transferLeader, { name: '' }, { timeoutMs: 2_000 });

  it('serves a caller with a trusted certificate, by IP address and by host name', async () => {
    const { address } = await serve();
    await route(dial(address, client));
    await route(dial(address.replace('127.0.0.1', 'localhost'), client));
    expect(refused).to.deep.equal([]);
  });

  it('returns a definite PERMISSION_DENIED for a method that the role may not call', async () => {
    const server = await serve();
    const error = await errorOf(transfer(dial(server.address, client)));
    expect([error.code, error.definite]).to.deep.equal(['PERMISSION_DENIED', true]);
    expect(error.message).to.contain("client 'alice' may not call /seqsvr.v1.AdminService/TransferLeader");
    expect(server.stats.calls.deniedCount).to.equal(1);
    await transfer(dial(server.address, await leaf({ role: 'admin', name: 'carol' })));
  });

  for (const [why, making, word] of [
    ['has expired', leaf({ role: 'client', name: 'x' }, { validity: yesterday }), 'CERT_HAS_EXPIRED'],
    [
      'is not yet valid',
      leaf({ role: 'client', name: 'x' }, { validity: { fromMs: nowMs + DAY_MS, toMs: nowMs + 2 * DAY_MS } }),
      'CERT_NOT_YET_VALID',
    ],
    [
      'is signed by another root with the same name',
      leaf({ role: 'admin', name: 'x' }, { by: strangers }),
      /UNABLE_TO|SIGNATURE/,
    ],
    ['is missing', undefined, 'NO_CERTIFICATE'],
  ] as const) {
    it(`disconnects a caller whose certificate ${why}`, async () => {
      const { address } = await serve();
      const error = await errorOf(route(dial(address, await making)));
      expect(error.code).to.equal('UNAVAILABLE');
      expect(refused[0]).to.match(new RegExp(word));
    });
  }

  it('disconnects a caller with an untrusted certificate even if certificates are optional', async () => {
    const { address } = await serve({ isCertificateRequired: false });
    const bad = await leaf({ role: 'client', name: 'x' }, { by: strangers });
    expect((await errorOf(route(dial(address, bad, { token: TOKEN })))).code).to.equal('UNAVAILABLE');
  });

  it('ends an open stream once its token is revoked, and no other', async () => {
    const clock = new VirtualClock();
    clock.jumpWall(nowMs - clock.wallMs());
    const { address, stats } = await serve({ isCertificateRequired: false, clock });
    const channels = [
      dial(address, undefined, { token: TOKEN }),
      dial(address, await leaf({ role: 'client', name: 'a' })),
    ];
    const [byToken, byCertificate] = channels.map((channel) => channel.duplexStream(SeqServiceService.watch));
    byCertificate!.on('error', () => undefined);
    await Promise.all([once(byToken!, 'data'), once(byCertificate!, 'data')]);
    clock.advance(TOKEN_CHECK_EVERY_MS);
    expect(stats.calls.deniedCount).to.equal(0);
    isRevoked = true;
    clock.advance(TOKEN_CHECK_EVERY_MS);
    expect(stats.calls.deniedCount).to.equal(1);
    const [error] = await once(byToken!, 'error');
    expect(channels[0]!.errorOf(error)).to.include({ code: 'UNAUTHENTICATED', definite: false });
  });

  for (const [role, isBlocked] of [
    ['gateway', false],
    ['alloc', false],
    ['client', true],
  ] as const) {
    const title =
      `${isBlocked ? 'blocks' : 'still serves'} a caller with the role ${role} ` +
      'after another caller at its IP address floods PING frames';
    it(title, async () => {
      const server = await serve();
      const certificate = await leaf({ role, name: 'a' });
      await route(dial(server.address, certificate));
      const neighbour = connect({
        port: Number(server.address.split(':')[1]),
        host: '127.0.0.1',
        ca: ca.cert,
        ALPNProtocols: ['h2'],
        ...(await leaf({ role: 'client', name: 'b' })),
      });
      const pings = Array.from({ length: 100 }, () => frame({ type: TYPES.ping, payload: Buffer.alloc(8) }));
      neighbour.on('error', () => undefined).resume();
      neighbour.write(Buffer.concat([PREFACE, frame({ type: TYPES.settings }), ...pings]));
      await new Promise((resolve) => neighbour.once('close', resolve));
      const outcome = await route(dial(server.address, certificate)).then(
        () => 'served',
        () => 'refused',
      );
      expect([outcome, server.stats.connections.blockedCount]).to.deep.equal(
        isBlocked ? ['refused', 1] : ['served', 0],
      );
    });
  }

  it('authenticates by token, and returns UNAUTHENTICATED for a wrong or missing one', async () => {
    const { address } = await serve({ isCertificateRequired: false });
    await route(dial(address, undefined, { token: TOKEN }));
    expect((await errorOf(transfer(dial(address, undefined, { token: TOKEN })))).code).to.equal('PERMISSION_DENIED');
    for (const token of ['seqsvr-token-of-bo', undefined]) {
      expect((await errorOf(route(dial(address, undefined, token === undefined ? {} : { token })))).code).to.equal(
        'UNAUTHENTICATED',
      );
    }
  });

  it('returns UNAUTHENTICATED for a trusted certificate without a valid role', async () => {
    const { address } = await serve();
    const nobody = await leaf({ role: 'root' as 'admin', name: 'x' });
    expect((await errorOf(route(dial(address, nobody)))).code).to.equal('UNAUTHENTICATED');
  });

  for (const [why, making] of [
    ['has expired', leaf({ role: 'alloc', name: 'a1' }, { validity: yesterday })],
    ['is signed by another root', leaf({ role: 'alloc', name: 'a1' }, { by: strangers })],
    ['is for another host', leaf({ role: 'alloc', name: 'a1' }, { hosts: ['127.0.0.2', 'other.example'] })],
    ['is a client certificate', leaf({ role: 'client', name: 'alice' }, { isServer: false })],
  ] as const) {
    it(`is rejected by the client when the server certificate ${why}`, async () => {
      const { address } = await serve({ own: await making });
      expect((await errorOf(route(dial(address, client)))).code).to.equal('UNAVAILABLE');
    });
  }

  it('accepts TLS 1.2 and 1.3, and rejects TLS 1.1 and the ALPN protocol http/1.1', async () => {
    const { address } = await serve();
    const handshake = async (options: ConnectionOptions): Promise<string | null> => {
      const socket = connect({
        port: Number(address.split(':')[1]),
        host: '127.0.0.1',
        ca: ca.cert,
        ...client,
        ALPNProtocols: ['h2'],
        ...options,
      });
      toEnd.push(() => socket.destroy());
      await once(socket, 'secureConnect');
      return socket.getProtocol();
    };
    expect(await handshake({})).to.equal('TLSv1.3');
    expect(await handshake({ maxVersion: 'TLSv1.2' })).to.equal('TLSv1.2');
    // Security level 0, for OpenSSL itself would not speak it otherwise, and the server were not asked.
    const old = { minVersion: 'TLSv1.1', maxVersion: 'TLSv1.1', ciphers: 'DEFAULT@SECLEVEL=0' } as const;
    expect(await handshake(old).catch((error: unknown) => String(error))).to.match(
      /alert protocol version|ECONNRESET/i,
    );
    expect(await handshake({ ALPNProtocols: ['http/1.1'] }).catch((error: unknown) => String(error))).to.match(
      /no application protocol|ECONNRESET/i,
    );
  });

  it('closes a plaintext HTTP/2 connection', async () => {
    const server = await serve();
    const socket = connectPlain(Number(server.address.split(':')[1]), '127.0.0.1').on('error', () => undefined);
    socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
    await once(socket.resume(), 'close');
    expect(server.stats.connections.wrongProtocolCount).to.equal(1);
  });

  it('uses a replaced certificate and root for new connections', async () => {
    const { address } = await serve();
    const newRoot = await makeCa({ name: 'new root', validity: today, random });
    const newClient = await leaf({ role: 'client', name: 'alice' }, { by: newRoot, isServer: false });
    identity.replace({ ca: newRoot.cert, ...(await leaf({ role: 'alloc', name: 'a1' }, { by: newRoot })) });
    await route(dial(address, newClient, { roots: newRoot.cert }));
    expect((await errorOf(route(dial(address, client)))).code).to.equal('UNAVAILABLE');
    expect((await errorOf(route(dial(address, client, { roots: newRoot.cert })))).code).to.equal('UNAVAILABLE');
  });

  for (const [how, joined] of [
    ['concatenated', (one: string, other: string) => one + other],
    ['joined without a line end between them', (one: string, other: string) => one.trimEnd() + other.trimEnd()],
    [
      'indented, with CRLF line endings',
      (one: string, other: string) => (one + other).replaceAll(/^(?=.)/gm, '    ').replaceAll('\n', '\r\n'),
    ],
  ] as const) {
    it(`accepts callers of both roots during a rotation when the roots are ${how}`, async () => {
      const { address } = await serve();
      const newRoot = await makeCa({ name: 'new root', validity: today, random });
      const newClient = await leaf({ role: 'client', name: 'alice' }, { by: newRoot, isServer: false });
      identity.replace({ ca: joined(ca.cert, newRoot.cert), ...alloc });
      for (const own of [client, newClient]) await route(dial(address, own));
    });
  }

  it('keeps its roots when only some of the new ones can be read', async () => {
    const { address } = await serve();
    const newRoot = await makeCa({ name: 'new root', validity: today, random });
    const half = newRoot.cert + ca.cert.replaceAll(/^(?=.)/gm, '> ');
    expect(() => identity.replace({ ca: half, ...alloc })).to.throw('must come in pairs');
    await route(dial(address, client));
  });

  describe('connection expiry', () => {
    let clock: VirtualClock;
    let server: GrpcServer;
    const open = () => server.stats.connections.openCount;

    beforeEach(async () => {
      clock = new VirtualClock();
      clock.jumpWall(nowMs - clock.wallMs());
    });

    // Before its age ends it.
    const HALF_DAY_MS = DAY_MS / 2;
    for (const [whose, ownHalves, callersHalves] of [
      ['its caller', 3, 1],
      ['the server', 1, 3],
    ] as const) {
      it(`forces a reconnect when the certificate of ${whose} has expired`, async () => {
        const lasting = (halves: number) => ({
          validity: { fromMs: nowMs - DAY_MS, toMs: nowMs + halves * HALF_DAY_MS },
        });
        server = await serve({ clock, own: await leaf({ role: 'alloc', name: 'a1' }, lasting(ownHalves)) });
        const channel = dial(server.address, await leaf({ role: 'client', name: 'x' }, lasting(callersHalves)));
        await route(channel);
        clock.advance(HALF_DAY_MS - 1_000);
        await route(channel);
        expect([open(), server.stats.connections.expiredCount]).to.deep.equal([1, 0]);
        clock.advance(EXPIRY_CHECK_EVERY_MS + 1_000);
        expect(server.stats.connections.expiredCount).to.equal(1);
        await untilTrue(() => open() === 0);
        // The client may not have read the end of its connection yet.
        await eventually('the client connects anew', () => route(channel));
        expect(open()).to.equal(1);
      });
    }

    it('closes a connection when a root is removed, but not when one is added', async () => {
      server = await serve({ clock });
      await route(dial(server.address, client));
      identity.replace({ ca: strangers.cert + ca.cert, ...alloc });
      expect(server.stats.connections.expiredCount).to.equal(0);
      identity.replace({ ca: strangers.cert, ...alloc });
      expect(server.stats.connections.expiredCount).to.equal(1);
      await untilTrue(() => open() === 0);
    });

    it('lets a call in flight finish, but only within expiryGraceMs', async () => {
      server = await serve({ clock });
      const answers: ((answer: object) => void)[] = [];
      const ask = async (): Promise<Promise<unknown>[]> => {
        answered = new Promise((resolve) => answers.push(resolve));
        const asked = route(dial(server.address, client));
        await untilTrue(() => server.stats.calls.openCount === 1);
        return [asked];
      };
      const [patient] = await ask();
      identity.replace({ ca: strangers.cert, ...alloc });
      clock.advance(LISTENER_LIMITS.expiryGraceMs - 1);
      answers[0]?.({});
      await patient;
      await untilTrue(() => open() === 0);
      identity.replace({ ca: ca.cert + strangers.cert, ...alloc });
      const [late] = await ask();
      identity.replace({ ca: ca.cert, ...alloc });
      clock.advance(LISTENER_LIMITS.expiryGraceMs);
      expect((await errorOf(late ?? Promise.resolve())).code).to.equal('UNAVAILABLE');
    });

    it('leaves no timer behind when the server is closed', async () => {
      server = await serve({ clock });
      server.cut();
      expect(clock.timerCount).to.equal(0);
    });
  });

  it('stops counting a connection as open when either side closes it', async () => {
    const server = await serve();
    const good = dial(server.address, client);
    await route(good);
    expect(server.stats.connections.openCount).to.equal(1);
    good.close();
    await errorOf(route(dial(server.address, undefined)));
    await untilTrue(() => server.stats.connections.openCount === 0);
  });

  it('does not penalize a connection for repeated PERMISSION_DENIED calls', async () => {
    const { address } = await serve();
    const channel = dial(address, client);
    for (let asked = 0; asked < FAULTS_MAX + 10; asked++)
      expect((await errorOf(transfer(channel))).code).to.equal('PERMISSION_DENIED');
    await route(channel);
  });

  it('audits every change with its caller, address, subject and outcome, including denied ones', async () => {
    const { address } = await serve({ isCertificateRequired: false });
    const ask = (channel: GrpcChannel, name: string) =>
      channel.call(AdminServiceService.transferLeader, { name }, { timeoutMs: 2_000 });
    await ask(dial(address, await leaf({ role: 'admin', name: 'carol' })), 's2');
    await errorOf(ask(dial(address, client), 's3'));
    await errorOf(ask(dial(address, undefined), 's4'));
    await route(dial(address, client));
    expect(trail.map(({ who, role, method, outcome }) => [who, role, method, outcome])).to.deep.equal([
      ['carol', 'admin', '/seqsvr.v1.AdminService/TransferLeader', 'OK'],
      ['alice', 'client', '/seqsvr.v1.AdminService/TransferLeader', 'PERMISSION_DENIED'],
      ['unknown', '', '/seqsvr.v1.AdminService/TransferLeader', 'UNAUTHENTICATED'],
    ]);
    expect(trail[0]?.arguments).to.equal('{"name":"s2"}');
    expect(trail[0]?.from).to.match(/^127\.0\.0\.1:\d+$/);
    expect(trail[1]?.details).to.contain("client 'alice' may not call");
  });

  it('uses the certificate or token name as quotaKey, and honours a forwarder only from a node', async () => {
    const { address } = await serve({ isCertificateRequired: false });
    await route(dial(address, client));
    await route(dial(address, undefined, { token: TOKEN }));
    for (const own of [alloc, client]) {
      const security = { identity: new TlsIdentity({ ca: ca.cert, ...own }) };
      const channel = new GrpcChannel({ address, clock: systemClock, security, forwarder: 'gateway-1' });
      toEnd.push(() => channel.close());
      await route(channel);
    }
    expect(payers).to.deep.equal(["client 'alice'", "client 'bob'", undefined, "client 'alice'"]);
  });

  it('keeps its current credentials when the replacement is invalid', async () => {
    const { address } = await serve();
    expect(() => identity.replace({ ca: ca.cert, cert: alloc.cert, key: client.key })).to.throw(
      'invalid TLS credentials',
    );
    expect(() => identity.replace({ ca: 'x', ...alloc })).to.throw('the CA file contains no certificate');
    await route(dial(address, client));
  });

  it('authorizes a channel by its new certificate after the client replaces it', async () => {
    const { address } = await serve();
    const own = new TlsIdentity({ ca: ca.cert, ...client });
    const channel = new GrpcChannel({ address, clock: systemClock, security: { identity: own } });
    toEnd.push(() => channel.close());
    expect((await errorOf(transfer(channel))).code).to.equal('PERMISSION_DENIED');
    own.replace({ ca: ca.cert, ...(await leaf({ role: 'admin', name: 'carol' })) });
    await transfer(channel);
  });

  it('finishes an open call on the old connection after the client replaces its certificate', async () => {
    const { address } = await serve();
    const own = new TlsIdentity({ ca: ca.cert, ...client });
    const channel = new GrpcChannel({ address, clock: systemClock, security: { identity: own } });
    toEnd.push(() => channel.close());
    let answer: (response: object) => void = () => undefined;
    answered = new Promise((resolve) => (answer = resolve));
    const openCall = route(channel);
    await untilTrue(() => payers.length === 1);
    own.replace({ ca: ca.cert, ...(await leaf({ role: 'admin', name: 'carol' })) });
    await transfer(channel);
    expect(channel.underWay).to.deep.equal({ channelCalls: 1, formerConnections: 1 });
    answer({});
    await openCall;
    expect(channel.underWay).to.deep.equal({ channelCalls: 0, formerConnections: 0 });
  });
});
