import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { redisPairs } from '../../../../src/cli/import/redis.ts';
import { freePort } from '../../../harness/ports.ts';

type Reply = string | null | Error | readonly Reply[];
/** What a server answers, by command. */
type Script = Readonly<Record<string, Reply | (() => Reply)>>;

const STANDALONE = { 'HELLO 2': ['server', 'redis', 'mode', 'standalone', 'role', 'master'] };
const SCAN = 'scan 0 MATCH seq:* COUNT 2000';
const GONE: Script = {
  'HELLO 2': ['mode', 'standalone', 'role', 'replica'],
  'info replication': 'role:slave\r\nmaster_link_status:down\r\n',
};

/** What a real one does is tried in test/live/import.test.ts; here are the states that it is seldom in. */
describe('an import from Redis', () => {
  let server: Server;
  let script: Script;
  let heard: string[];
  const sockets: Socket[] = [];

  beforeEach(async () => {
    heard = [];
    server = createServer((socket) => {
      sockets.push(socket);
      socket.on('error', () => undefined);
      socket.on('data', (bytes) => {
        for (const command of commandsIn(bytes.toString())) {
          heard.push(command);
          // It speaks RESP2 alone, as Redis 5 does.
          const told = script[command];
          const known = typeof told === 'function' ? told() : told;
          const reply = known === undefined ? new Error(`ERR unknown command '${command}'`) : known;
          if (reply === 'hang up') socket.destroy();
          else socket.write(encoded(reply));
        }
      });
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  });

  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
    server.close();
  });

  it('scans all keys under the literal prefix, and skips those that are no counter of a uid', async () => {
    script = {
      ...STANDALONE,
      'auth alice geheim': 'OK',
      'select 3': 'OK',
      'scan 0 MATCH s\\[1\\]:* COUNT 2000': [
        '9',
        ['s[1]:7', 's[1]:note', 's[1]:8', 's[1]:list', 's[1]:7:lock', 's[1]:version'],
      ],
      'get s[1]:7': '55',
      'get s[1]:note': 'hello',
      'get s[1]:8': null,
      'get s[1]:list': new Error('WRONGTYPE no string'),
      'type s[1]:list': 'list',
      'scan 9 MATCH s\\[1\\]:* COUNT 2000': ['0', ['s[1]:{42}']],
      'get s[1]:{42}': '70',
    };
    const source = { prefix: 's[1]:', database: 3, username: 'alice', password: 'geheim', except: ['version'] };
    expect(await imported(source)).to.equal('7:55 42:70, not s[1]:7:lock s[1]:version s[1]:note s[1]:8 s[1]:list');
  });

  it('with hasKeys imports the text after the prefix as a key, if its value is a number', async () => {
    const names = ['seq:007', 'seq:{7}:inbox', 'seq:note', 'seq:version'];
    script = {
      ...STANDALONE,
      [SCAN]: ['0', names],
      'get seq:007': '5',
      'get seq:{7}:inbox': '6',
      'get seq:note': 'hello',
    };
    expect(await imported({ hasKeys: true, except: ['version'] })).to.equal(
      "'007':5 '{7}:inbox':6, not seq:version seq:note",
    );
  });

  it('rejects a key name that is not UTF-8 instead of treating it as deleted', async () => {
    script = { ...STANDALONE, [SCAN]: ['0', ['seq:caf\ufffd']], 'get seq:caf\ufffd': null };
    expect(await imported({ hasKeys: true })).to.include('a key must be well-formed UTF-8');
  });

  it('reads only the start of each value', async () => {
    script = {
      ...STANDALONE,
      [SCAN]: ['0', ['seq:a', 'seq:page']],
      'getrange seq:a 0 127': '5',
      'getrange seq:page 0 127': '<html>',
    };
    expect(await imported({ hasKeys: true })).to.equal("'a':5, not seq:page");
  });

  it('skips a value that may be a counter only if --except names it', async () => {
    const other = new Error('WRONGTYPE');
    const numbers = [
      '500.5',
      ' 500',
      '"500"',
      '500\n',
      'i:500;',
      '["java.lang.Long",500]',
      '{"seq":500}',
      '\0\0\0\0\0\0\u0001t',
    ];
    const cases: readonly (readonly [hasKeys: boolean, value: Reply, type?: Reply])[] = [
      ...numbers.map((value) => [true, value] as const),
      [false, '500'],
      [false, other, 'hash'],
      [true, other, 'zset'],
      [true, other, new Error('NOPERM')],
    ];
    for (const [hasKeys, value, type = 'string'] of cases) {
      script = {
        ...STANDALONE,
        [SCAN]: ['0', ['seq:7:inbox']],
        'getrange seq:7:inbox 0 127': value,
        'type seq:7:inbox': type,
      };
      expect(await imported({ hasKeys }), String(value)).to.match(
        /^INVALID_ARGUMENT redis key 'seq:7:inbox' .* --except '7:inbox'/,
      );
      expect(await imported({ hasKeys, except: ['*:inbox'] })).to.equal(', not seq:7:inbox');
    }
  });

  it('with an empty prefix rejects a prefixed counter instead of skipping it', async () => {
    script = {
      ...STANDALONE,
      'scan 0 MATCH * COUNT 2000': ['0', ['7', 'hits', 'seq:8']],
      'get 7': '5',
      'get seq:8': '6',
    };
    expect(await imported({ prefix: '' })).to.include("redis key 'seq:8' holds the number '6'");
  });

  it('sends a host name as TLS SNI, but never an IP address', async () => {
    for (const host of ['localhost', '127.0.0.1']) {
      const greetings: Buffer[] = [];
      const listener = createServer((socket) =>
        socket.once('data', (bytes: Buffer) => (greetings.push(bytes), socket.destroy())),
      );
      await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve));
      await imported({ host, port: (listener.address() as AddressInfo).port, tls: {} });
      listener.close();
      expect(
        greetings.map((bytes) => bytes.includes(host)),
        host,
      ).to.deep.equal([host === 'localhost']);
    }
  });

  it('works with Redis 6.0, whose HELLO needs an argument and, in early releases, a permission', async () => {
    const redis60 = {
      HELLO: new Error("ERR wrong number of arguments for 'hello' command"),
      [SCAN]: ['0', ['seq:1']],
      'get seq:1': '5',
    };
    script = { ...redis60, ...STANDALONE };
    expect(await imported()).to.equal('1:5');
    script = { ...redis60, 'HELLO 2': new Error('NOPERM'), info: 'redis_mode:standalone\r\nrole:master\r\n' };
    expect(await imported()).to.equal('1:5');
  });

  it('falls back to INFO when the server does not support HELLO', async () => {
    script = {
      info: 'redis_version:5.0.7\r\nredis_mode:standalone\r\nrole:master\r\n',
      [SCAN]: ['0', ['seq:1']],
      'get seq:1': '5',
    };
    expect(await imported()).to.equal('1:5');
    script = { info: 'redis_mode:sentinel\r\n' };
    expect(await imported()).to.contain('is a Sentinel: give the address of the master');
  });

  it('fails on an unreadable counter, a server error or a replica without its master', async () => {
    for (const [change, why] of [
      [
        { ...STANDALONE, [SCAN]: ['0', ['seq:7']], 'get seq:7': 'x' },
        "INVALID_ARGUMENT redis key 'seq:7': an allocated number must be",
      ],
      [
        { ...STANDALONE, [SCAN]: ['0', ['seq:7']], 'get seq:7': new Error('WRONGTYPE') },
        "INVALID_ARGUMENT redis key 'seq:7' holds a list, a hash or another type instead of a number",
      ],
      [
        { ...STANDALONE, [SCAN]: ['0', ['seq:al']], 'get seq:al': '5' },
        "INVALID_ARGUMENT redis key 'seq:al' holds the number '5', and 'al' is not a uid",
      ],
      [
        { ...STANDALONE, [SCAN]: ['0', ['seq:7']], 'get seq:7': new Error('NOPERM no') },
        'INVALID_ARGUMENT redis at 127.0.0.1',
      ],
      [{ ...STANDALONE, [SCAN]: new Error('NOAUTH no') }, "answered 'NOAUTH no'"],
      [{ ...STANDALONE, [SCAN]: new Error('LOADING wait') }, 'UNAVAILABLE redis at 127.0.0.1'],
      [{ ...STANDALONE, [SCAN]: 'hang up' }, 'UNAVAILABLE redis at 127.0.0.1'],
      [GONE, 'is a replica that has lost its master: its data may be stale'],
    ] as const) {
      script = change;
      expect(await imported(), why).to.contain(why);
    }
  });

  it('fails when SELECT is denied instead of reading another database', async () => {
    script = { ...STANDALONE, 'select 3': new Error('NOPERM no'), [SCAN]: ['0', ['seq:7']], 'get seq:7': '5' };
    expect(await imported({ database: 3 }))
      .to.contain('INVALID_ARGUMENT redis at 127.0.0.1')
      .and.to.contain("answered 'NOPERM no'");
  });

  it('requires all Redis Cluster slots to be assigned and not migrating during the scan', async () => {
    const { port } = server.address() as AddressInfo;
    const nodes = (slots: string) =>
      `a1 :${port}@1 myself,master - 0 0 1 connected ${slots}\nb2 h:2@1 slave a1 0 0 1 connected\n`;
    const cluster = {
      'HELLO 2': ['mode', 'cluster', 'role', 'master'],
      // A node that never met another does not know its own address.
      'cluster SLOTS': [],
      [SCAN]: ['0', ['seq:7']],
      'get seq:7': '5',
    };
    for (const [slots, comes] of [
      ['0-16383', '7:5'],
      ['0-99 101 102-16383', 'UNAVAILABLE only 16383 of the 16384 slots'],
      ['0-16383 [100->-b2]', 'UNAVAILABLE slots of the Redis Cluster are moving'],
    ] as const) {
      script = { ...cluster, 'cluster NODES': nodes(slots) };
      expect(await imported(), slots).to.contain(comes);
    }
    const askedBefore = () => heard.includes(SCAN);
    heard = [];
    // The master has other slots once the keys are read.
    script = { ...cluster, 'cluster NODES': () => nodes(askedBefore() ? '0-8000 8001-16383' : '0-16383') };
    expect(await imported()).to.contain('UNAVAILABLE slots of the Redis Cluster are moving');
    script = { ...cluster, 'cluster NODES': nodes('0-16383') };
    expect(await imported({ database: 1 })).to.contain('a Redis Cluster has only database 0');
    heard = [];
    expect(await imported()).to.equal('7:5');
    expect(heard.filter((command) => command === 'cluster NODES').length, 'before and after').to.equal(2);
  });

  it('fails with UNAVAILABLE when the connection is refused', async () => {
    const port = await freePort();
    expect(await imported({ port })).to.equal(
      `UNAVAILABLE redis at 127.0.0.1:${port}: connect ECONNREFUSED 127.0.0.1:${port}`,
    );
  });

  /** What came: `uid:number`, and the keys that were passed over; or the refusal. */
  async function imported(change: Partial<Parameters<typeof redisPairs>[0]> = {}): Promise<string> {
    const { port } = server.address() as AddressInfo;
    const login = { database: 0, username: undefined, password: undefined, tls: undefined };
    const ignored: string[] = [];
    const pairs: string[] = [];
    const source = {
      host: '127.0.0.1',
      port,
      ...login,
      prefix: 'seq:',
      except: [],
      onIgnored: (key: string) => ignored.push(key),
      ...change,
    };
    try {
      for await (const { uid, key, seq } of redisPairs(source)) pairs.push(`${uid ?? `'${key}'`}:${seq}`);
    } catch (error) {
      if (error instanceof SeqError) return `${error.code} ${error.message}`;
      throw error;
    }
    return ignored.length === 0 ? pairs.join(' ') : `${pairs.join(' ')}, not ${ignored.join(' ')}`;
  }
});

/** Of whole commands: small ones come in one piece on loopback. */
function commandsIn(text: string): string[] {
  return text
    .split(/(?:^|\r\n)\*\d+\r\n/)
    .slice(1)
    .map((command) =>
      command
        .split('\r\n')
        .filter((_, at) => at % 2 === 1)
        .join(' '),
    );
}

function encoded(reply: Reply): string {
  if (reply === null) return '$-1\r\n';
  if (reply instanceof Error) return `-${reply.message}\r\n`;
  if (typeof reply === 'string') return `$${Buffer.byteLength(reply)}\r\n${reply}\r\n`;
  return `*${reply.length}\r\n${reply.map(encoded).join('')}`;
}
