import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { Redis } from 'ioredis';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqClient } from '../../../../src/client/client.ts';
import type { Backend } from '../../../../src/gateway/backend.ts';
import { backendTo, fakeBackend } from '../../../harness/fixtures/backend.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { SERVERS, type Server } from '../../contract/servers.ts';
import { redisFixture } from './fixture.ts';
import { encode, plain, type RespClient, type Value } from '../../../harness/interfaces/resp.ts';
import { untilTrue } from '../../../harness/until.ts';
import { NO_SETS } from '../../../../src/model/sets.ts';
import { tableOf } from '../../client/tables.ts';

const TABLE = tableOf(1, ['a:1']);

/** A command, and its reply or a pattern for it. */
type Line = readonly [string, Value | RegExp];

const HELLO = { server: 'redis', version: '7.2.0', proto: 3n, id: 1n, mode: 'standalone', role: 'master', modules: [] };

/** Each dialogue has a new connection and keys of its own. */
const DIALOGUES: Readonly<Record<string, readonly Line[]>> = {
  'counts with INCR and INCRBY, in any letter case': [
    ['INCR a', 1n],
    ['incr a', 2n],
    ['IncrBy a 1', 3n],
    ['INCRBY a 1000000', 1_000_003n],
    ['INCR A', 1n],
    ['SEQ.NEXT KEY a count 2 strict', '1000005'],
    ['SEQ.CURRENT key a', ['1000005', 'upperBound']],
  ],
  'rejects a count outside [1, 1000000], and allocates nothing': [
    ...['0', '-1', '1.5', '1e3', '1000001', '+1', ''].map(
      (count): Line => [`INCRBY b ${count}`, /^-REFUSED INVALID_ARGUMENT: .* in \[1, 1000000\]/],
    ),
    ['INCR b', 1n],
  ],
  'rejects invalid arguments with the expected syntax': [
    ['INCR', "-REFUSED wrong number of arguments for 'incr' command: INCR key"],
    ['INCR c d', /^-REFUSED wrong number/],
    ['SEQ.NEXT 42 43', /KEY or UID must come before the name of a counter, got '42'/],
    ['SEQ.NEXT UID ada', /uid must be/],
    ['SEQ.NEXT KEY c COUNT', /got ''/],
    ['SEQ.CURRENT KEY c COUNT 1', /an option must be one of FLOOR, STRICT, got 'COUNT'/],
    ['SEQ.STABLE KEY c 0 d', /1 to 1000 times 'name cursor', got 3 words/],
    ['SEQ.STABLE KEYS c 0', /KEY or UID must come before the name of a counter, got 'KEYS'/],
    ...['', '/', ':', '0'.repeat(21), `${2n ** 63n}`].map(
      (cursor): Line => [`SEQ.STABLE KEY c ${cursor}`, /a cursor must be a whole number/],
    ),
    ['SEQ.STABLE BLOCK 60001 KEY c 0', /BLOCK must be a whole number in \[0, 60000\]/],
    [`SEQ.RESERVE UID${' 1'.repeat(1_001)}`, /1 to 1000 times 'name', got 1001 words/],
    ['SEQ.SETTLE 17 0', /a ticket must be the first item of a reply to SEQ.RESERVE, got '17'/],
    ['INCR c', 1n],
  ],
  'rejects unsupported commands, and suggests an alternative': [
    ['GET e', /^-REFUSED GET is not supported: .*gaps.*SEQ\.CURRENT/],
    ['SET e 5', /^-REFUSED SET is not supported: .*SEQ\.ADVANCE/],
    ...['SET e 5 NX EX 10', 'EXPIRE e 1', 'TTL e'].map(
      (line): Line => [line, /^-REFUSED \w+ is not supported: .*redisIgnoreExpire.*lock a rate limiter permanently/],
    ),
    ...['DEL e', 'DECR e', 'EXPIRE e 1', 'EVAL x 0', 'WATCH e', 'EXISTS e', 'HINCRBY e f 1'].map(
      (line): Line => [line, /^-REFUSED \w+ is not supported: .*; use /],
    ),
    ['SELECT 1', /only database 0/],
    ['LPUSH e 1', /^-REFUSED unknown command 'LPUSH'/],
    ['__proto__', /^-ERR unknown command/],
    ['INCR e', 1n],
  ],
  'advances the counter on SETNX and SET NX, and always replies as if the key existed': [
    ['SETNX f 100', 0n],
    ['SET f 7 NX', null],
    ['SET f 0 nx', null],
    ['SETNX f owner-1', /^-REFUSED INVALID_ARGUMENT/],
    ['INCR f', 101n],
  ],
  'answers the handshakes of clients': [
    ['CLIENT SETINFO LIB-NAME redis-py', 'OK'],
    ['CLIENT MAINT_NOTIFICATIONS on', /^-ERR unknown command 'CLIENT MAINT_NOTIFICATIONS'/],
    ['CLIENT GETNAME', null],
    ['CONFIG GET save', []],
    ['SENTINEL MASTERS', /^-ERR SENTINEL is not supported/],
    ['READONLY', /^-ERR unknown command/],
    ['ROLE', ['master', 0n, []]],
    ['PUNSUBSCRIBE', ['punsubscribe', null, 0n]],
    ['HELLO 4', /^-NOPROTO/],
    ['HELLO 3 AUTH default any SETNAME app', HELLO],
    ['CLIENT GETNAME', 'app'],
    ['COMMAND DOCS', {}],
    ['INFO', /redis_version:7.*redis_mode:standalone.*loading:0/s],
    ['SELECT 0', 'OK'],
    ['GET __Booksleeve_TieBreak', null],
    ['RESET', 'RESET'],
    ['HELLO', Object.entries({ ...HELLO, proto: 2n }).flat(1)],
    ['QUIT', 'OK'],
    ['PING', '-closed'],
  ],
  'runs MULTI as an ordered batch with an error for each item': [
    ['EXEC', '-ERR EXEC without MULTI'],
    ['MULTI', 'OK'],
    ['MULTI', /nested/],
    ...['INCR g', 'SEQ.ADVANCE KEY g 10', 'INCRBY g 0', 'INCR g'].map((line): Line => [line, 'QUEUED']),
    [
      'EXEC',
      [
        1n,
        '10',
        '-REFUSED INVALID_ARGUMENT: a sequence only moves forward, ' +
          "so a count must be a whole number in [1, 1000000], got '0'",
        11n,
      ],
    ],
    ['MULTI', 'OK'],
    ['EXEC', []],
  ],
  'runs nothing of a MULTI that is discarded or holds a refused command': [
    ['MULTI', 'OK'],
    ['INCR h', 'QUEUED'],
    ['DISCARD', 'OK'],
    ['MULTI', 'OK'],
    ['INCR h', 'QUEUED'],
    ['EXPIRE h 60', /not supported/],
    ['INCR h', 'QUEUED'],
    ['EXEC', /^-EXECABORT/],
    ['INCR h', 1n],
  ],
};

const WITHOUT_EXPIRY: readonly Line[] = [
  ['INCR day', 1n],
  ...['EXPIRE day 0', 'pexpire day 1 NX', 'EXPIREAT day 1', 'PEXPIREAT day 1 XX GT'].map((line): Line => [line, 1n]),
  ['TTL day', -1n],
  ['PERSIST day', 0n],
  ['MULTI', 'OK'],
  ['INCR day', 'QUEUED'],
  ['EXPIRE day 60', 'QUEUED'],
  ['EXEC', [2n, 1n]],
  ...['NX EX 60', 'px 1 nx', 'NX EXAT 1', 'KEEPTTL NX'].map(
    (options, at): Line => [`SET day ${at + 7} ${options}`, null],
  ),
  ...['EX 60', 'XX EX 60', 'NX GET', 'NX EX 60 GET', 'NX EX soon'].map(
    (options): Line => [`SET day 100 ${options}`, /^-REFUSED SET is not supported/],
  ),
  ['SET day owner-1 NX EX 60', /^-REFUSED INVALID_ARGUMENT/],
  ['EXPIRE day', /^-REFUSED wrong number/],
  ['DEL day', /^-REFUSED DEL/],
  ['INCR day', 11n],
];

async function play(redis: RespClient, lines: readonly Line[]): Promise<void> {
  const replies = await Promise.all(redis.pipeline(lines.map(([command]) => command)));
  for (const [at, [command, wanted]] of lines.entries()) {
    if (wanted instanceof RegExp) expect(replies[at], command).to.match(wanted);
    else expect(replies[at], command).to.deep.equal(wanted);
  }
}

describe('the commands of the Redis port', () => {
  const { start } = redisFixture();
  let server: Server;
  let client: SeqClient;
  let backend: Backend;

  before(async () => {
    server = await SERVERS['an AllocSvr']!();
    client = SeqClient.lazy({ endpoints: [server.address] });
    backend = backendTo(server.address, { local: server.local });
  });
  after(async () => {
    await Promise.all([client.close(), backend.close()]);
    server.close();
  });

  const startAtOwner = () => start(backend, { limits: { holdMs: 15_000 } });

  for (const [title, lines] of Object.entries(DIALOGUES))
    it(title, async () => play((await startAtOwner()).connect(), lines));

  it('accepts expiry commands as no-ops when ignoresExpire is set', async () => {
    const { connect } = await start(backend, { limits: { holdMs: 15_000 }, ignoresExpire: true });
    await play(connect(), WITHOUT_EXPIRY);
  });

  it("INCR shares a key's counter with gRPC, and its numbers are not immediately stable", async () => {
    const redis = (await startAtOwner()).connect();
    const counter = client.key('\ufeffкл\u{1f511}');
    await counter.write(() => undefined);
    expect(await counter.stability()).to.include({ stable: 1n });
    expect([await redis.call('INCR', counter.key!), await redis.call('INCR', counter.key!)]).to.deep.equal([2n, 3n]);
    expect(await counter.stability()).to.include({ stable: 1n, latest: 3n });
    await client.key('unread').write(() => undefined);
    expect(await redis.say('INCR unread')).to.equal(2n);
    expect((await client.key('unread').stability()).stable ?? 0n).to.satisfy((stable: bigint) => stable < 2n);
  });

  it("takeKey allocates nothing when the command's timestamp is after the lease expiry", async () => {
    const key = { bytes: Buffer.from('leased'), from: 0, to: 6 };
    const own = await SERVERS['an AllocSvr']!();
    const take = (laterMs: number) => {
      const { monoMs, wallMs, uptimeMs } = systemClock.now();
      return own.local?.takeKey(key, 1, {
        monoMs: monoMs + laterMs,
        wallMs: wallMs + laterMs,
        uptimeMs: uptimeMs + laterMs,
      });
    };
    const opener = SeqClient.lazy({ endpoints: [own.address], timeoutMs: 15_000 });
    try {
      // A section is opened by its first call. The slow path returns a bigint.
      await opener.key('leased').next();
      await untilTrue(() => typeof take(0) === 'number');
      expect(take(3_600_000)).to.equal(undefined);
    } finally {
      await opener.close();
      own.close();
    }
  });

  it('rejects a non-UTF-8 key, and suggests StringRedisTemplate for a serialized Java string', async () => {
    const redis = (await startAtOwner()).connect();
    for (const name of ['INCR', 'SEQ.NEXT KEY', 'SEQ.RESERVE KEY']) {
      expect(plain(await redis.call(...name.split(' '), Buffer.of(0xfe)))).to.include('well-formed UTF-8');
    }
    expect(plain(await redis.call('INCR', Buffer.from('aced000574000161', 'hex')))).to.include('StringRedisTemplate');
  });

  it('rejects an HTTP request without running its body, and closes the connection', async () => {
    const { gateway, connect } = await startAtOwner();
    const page = connect();
    const reply = await page.send(`POST / HTTP/1.1\r\nHost: localhost\r\n\r\n${encode('INCR', 'by-page').toString()}`);
    await page.closed;
    expect(plain(reply)).to.match(/^-ERR PROTOCOL: .*httpListen/);
    expect(gateway.stats).to.include({ commandCount: 0, brokenCount: 1 });
  });

  it('answers the inline checks that balancers send, and fails them while it drains', async () => {
    const { gateway, connect } = await startAtOwner();
    const check = connect();
    const ask = async (line: string) => plain(await check.send(`${line}\r\n`));
    expect([await ask('AUTH default "a secret"'), await ask('ping hello')]).to.deep.equal(['OK', 'hello']);
    expect(await ask('info replication')).to.include('role:master');
    gateway.drain();
    for (const line of ['PING', 'info replication', 'ROLE']) expect(await ask(line)).to.match(/^-LOADING/);
    expect(await ask('QUIT')).to.equal('OK');
    await check.closed;
  });

  it('keeps an idle connection open for 14 days, with TCP keepalive enabled', async () => {
    const clock = new VirtualClock();
    const { gateway, connect } = await start(fakeBackend({}), { clock, limits: { lateCheckEveryMs: 3_600_000 } });
    const redis = connect();
    await redis.say('PING');
    clock.advance(14 * 86_400_000);
    expect([await redis.say('PING'), gateway.stats.expiredCount]).to.deep.equal(['PONG', 0]);
    if (process.platform !== 'linux') return;
    // The sixth column names the socket's timer, and 02 is that of the probes.
    const ports = [redis.socket.remotePort, redis.socket.localPort].map((port) => port!.toString(16).padStart(4, '0'));
    const row = new RegExp(`:${ports[0]} \\w+:${ports[1]} \\w+ \\S+ 02:`, 'i');
    await untilTrue(() => row.test(readFileSync('/proc/net/tcp', 'latin1')));
  });

  it('answers an inline PING with LOADING while starting or draining, but serves during a drain', async () => {
    const { gateway, connect } = await start(undefined);
    const redis = connect();
    expect([plain(await redis.send('PING\r\n')), await redis.say('INCR i')]).to.deep.equal(
      Array(2).fill('-LOADING UNAVAILABLE: this node is starting (retry in 200 ms)'),
    );
    expect(await redis.say('INFO')).to.include('loading:1');
    gateway.serve(backend);
    expect(await redis.send('PING\r\n')).to.equal('PONG');
    gateway.drain();
    expect(plain(await redis.send('PING\r\n'))).to.match(/^-LOADING .* draining/);
    expect([await redis.say('PING'), await redis.say('INCR i')]).to.deep.equal(['PONG', 1n]);
    expect([...gateway.stats.failedCounts]).to.deep.equal([['UNAVAILABLE', 1]]);
  });

  it('reports its history and linked sets in INFO, and is not ready before it knows them', async () => {
    const entry = { name: 'a', firstUid: 0n, lastUid: 99n, seeds: [], clusterId: 'own' };
    const sets = [
      entry,
      { ...entry, firstUid: 100n, clusterId: 'b', foundingId: 'f2', formerClusterIds: ['b1', 'b0'] },
      { ...entry, firstUid: 200n, clusterId: 'c' },
    ];
    let table: typeof TABLE | undefined;
    const { connect } = await start(fakeBackend({}, { table: () => table, setMap: () => ({ ...NO_SETS, sets }) }));
    const redis = connect();
    expect(await redis.say('INFO'))
      .to.include('seqsvr_ready:0')
      .and.not.to.include('seqsvr_cluster');
    table = { ...TABLE, clusterId: 'own' };
    expect(await redis.say('INFO')).to.include(`seqsvr_founding:${'0'.repeat(32)}\r\nseqsvr_former_clusters:\r\n`);
    table = { ...table, foundingId: 'f1', formerClusterIds: ['a1', 'a0'] };
    expect(await redis.say('INFO')).to.include(
      'seqsvr_cluster:own\r\nseqsvr_founding:f1\r\nseqsvr_former_clusters:a1,a0\r\n' +
        'seqsvr_linked_sets:b/f2/b1,b0;c//\r\n',
    );
    expect(await redis.say('INFO seqsvr')).to.equal(await redis.say('INFO'));
  });

  it('reports seqsvr_primary:1 in INFO only while it is ready and active, and says when it drains', async () => {
    let [isActive, isCutOff] = [false, false];
    const { gateway, connect } = await start(undefined);
    const redis = connect();
    const expectInfo = async (ready: number, primary: number, draining = 0) =>
      expect(await redis.say('INFO'))
        .to.include(`seqsvr_ready:${ready}\r\nseqsvr_primary:${primary}\r\nseqsvr_draining:${draining}\r\n`)
        .and.to.include('role:master');
    await expectInfo(0, 0);
    gateway.serve(
      fakeBackend(
        {},
        { table: () => TABLE, setMap: () => NO_SETS, isActive: () => isActive, isCutOff: () => isCutOff },
      ),
    );
    await expectInfo(1, 0);
    isActive = true;
    await expectInfo(1, 1);
    isCutOff = true;
    await expectInfo(0, 0);
    isCutOff = false;
    gateway.drain();
    await expectInfo(0, 0, 1);
  });

  it('fails PING for health checks, but not for regular clients, while the cluster is unreachable', async () => {
    let isCutOff = false;
    const { gateway, connect } = await start(fakeBackend({}, { isCutOff: () => isCutOff }));
    const [probe, pooled] = [connect(), connect()];
    expect([await probe.say('AUTH any'), await probe.say('PING'), await pooled.say('SELECT 0')]).to.deep.equal([
      'OK',
      'PONG',
      'OK',
    ]);
    isCutOff = true;
    expect([plain(await pooled.send('PING\r\n')), await probe.say('PING')]).to.deep.equal(
      Array(2).fill('-LOADING UNAVAILABLE: this node is cut off from its cluster'),
    );
    expect(await pooled.say('PING')).to.equal('PONG');
    gateway.drain();
    expect(await probe.say('PING')).to.equal('PONG');
  });

  it('names an expired certificate in a health check, although it also cuts the node off', async () => {
    const { connect } = await start(fakeBackend({}, { isCutOff: () => true, isCertificateExpired: () => true }));
    expect(await connect().say('PING')).to.equal('-LOADING UNAVAILABLE: this node is using an expired certificate');
  });

  it('counts INCR, but not PING, as activity while draining', async () => {
    const clock = new VirtualClock();
    const local = { takeKey: () => 1, takeKeys: () => [], tryServe: () => undefined, explain: () => expect.fail() };
    const { gateway, connect } = await start(fakeBackend({}, { local }), { clock });
    const redis = connect();
    await redis.say('INCR i');
    gateway.drain();
    let isQuiet = false;
    void gateway.untilQuiet().then(() => (isQuiet = true));
    for (const [command, wanted] of [
      ['INCR i', false],
      ['INCR i', false],
      ['PING', false],
      ['PING', true],
    ] as const) {
      await clock.elapse(600);
      expect(isQuiet, command).to.equal(wanted);
      await redis.say(command);
    }
  });

  it('sends a number above 2^53 as a string to a client that would round it', async () => {
    const seqs = [2n ** 53n + 1n, 2n ** 53n + 1n, 5n];
    const { gateway, connect } = await start(
      fakeBackend(
        {},
        {
          local: {
            takeKey: () => seqs.shift(),
            takeKeys: () => [],
            tryServe: () => undefined,
            explain: () => expect.fail(),
          },
        },
      ),
    );
    const ioredis = new Redis(`redis://${gateway.address}`);
    try {
      expect([await connect().say('INCR j'), await ioredis.incr('j'), await ioredis.incr('j')]).to.deep.equal([
        2n ** 53n + 1n,
        '9007199254740993',
        5,
      ]);
    } finally {
      ioredis.disconnect();
    }
  });
});
