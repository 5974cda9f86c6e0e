import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse } from 'yaml';
import { systemClock } from '../../../src/base/clock.ts';
import { COMMANDS } from '../../harness/interfaces/commands.ts';
import { scaled } from '../../harness/slowdown.ts';

async function run(...args: string[]) {
  let out = '';
  let talk = '';
  // Imported as the program imports its commands, so that both have the same SeqError, whatever loads the tests.
  const { runProgram } = await import('../../../src/cli/program.ts');
  const output = { out: (text: string) => void (out += text), talk: (line: string) => void (talk += `${line}\n`) };
  const code = await runProgram(args, { name: 'seqctl', output });
  return { code, out, talk };
}

const pages = new Map<string, ReturnType<typeof run>>();

/** yargs needs about 50 ms to lay out a page, so the tests share each one. */
function help(...path: readonly string[]): ReturnType<typeof run> {
  const page = pages.get(path.join(' ')) ?? run(...path, '--help');
  pages.set(path.join(' '), page);
  return page;
}

describe('program', () => {
  const nodes = Object.entries(COMMANDS).flatMap(([group, commands]) => [
    [group],
    ...commands.map((command) => [group, command]),
  ]);
  for (const path of [[], ...nodes]) {
    it(`prints examples first, grouped flags and a valid "See also" in the help of '${path.join(' ')}'`, async () => {
      const { code, out, talk } = await help(...path);
      expect([code, talk]).to.deep.equal([0, '']);
      const titles = [...out.matchAll(/^[A-Z][A-Za-z ]*:$/gm)].map(([title]) => title);
      expect(titles[0]).to.equal('Examples:');
      expect(titles.at(-1)).to.equal('General:');
      expect(Math.max(...out.split('\n').map((line) => line.length))).to.be.at.most(120);
      // An example is of this command or of one below it.
      expect(out.slice(out.indexOf('Examples:')).split('\n')[1]?.trim()).to.match(
        new RegExp(`^seqctl ${path.join(' ')}`),
      );
      const further = /\nSee also: ([^:]+)\n$/.exec(out)?.[1]?.split(/,\s+/) ?? [];
      expect(further).to.have.length.greaterThan(0);
      for (const command of further) {
        const [name, group = '', leaf] = command.replace(/ --help$/, '').split(' ');
        expect([name, leaf === undefined ? [] : [leaf]]).to.deep.equal([
          'seqctl',
          leaf === undefined ? [] : COMMANDS[group]?.filter((one) => one === leaf),
        ]);
        expect(Object.keys(COMMANDS), command).to.include(group);
      }
    });
  }

  it('lists exactly the commands of COMMANDS in the help', async () => {
    const listed = async (...path: string[]): Promise<string[]> => {
      const { out } = await help(...path);
      const part = out.match(/\n(?:Commands|Advanced commands):\n(?: .*\n)+/g)?.join('') ?? '';
      return [...part.matchAll(/^ {2}seqctl (\S.*?)(?: {2,}| <| \[|$)/gm)].map(
        ([, command = '']) => command.split(' ').at(-1) ?? '',
      );
    };
    expect(await listed()).to.have.members(Object.keys(COMMANDS));
    for (const [group, commands] of Object.entries(COMMANDS))
      expect(await listed(group), group).to.have.members([...commands]);
  });

  it('lists the everyday commands apart from the others, on the main page only', async () => {
    const [everyday, advanced] = (await help()).out.split(/^(?:Commands|Advanced commands):$/m).slice(1);
    expect(everyday).to.contain('seqctl snapshot ').and.not.contain('seqctl arbiter ');
    expect(advanced).to.contain('seqctl arbiter ').and.not.contain('seqctl snapshot ');
    expect((await help('arbiter')).out).to.not.contain('Advanced');
  });

  it('offers --dry-run for each mutating cluster command and --watch for each list', async () => {
    for (const group of [
      'cluster',
      'endpoint',
      'route',
      'alarm',
      'member',
      'leader',
      'section',
      'alloc',
      'arbiter',
      'policy',
      'lease',
      'set',
      'store',
    ]) {
      for (const command of COMMANDS[group] ?? []) {
        const { out } = await help(group, command);
        const looks = [
          'list',
          'show',
          'status',
          'can-stop',
          'history',
          'health',
          'hash',
          'info',
          'version',
          'check',
          'diff',
          'explain',
        ].includes(command);
        expect(out.includes('--dry-run'), `${group} ${command}`).to.equal(!looks);
        if (['list', 'status', 'history', 'health'].includes(command))
          expect(out, `${group} ${command}`).to.include('--watch');
      }
    }
  });

  const wrong: readonly [readonly string[], string][] = [
    ...Object.entries(COMMANDS).flatMap(([group, commands]): [readonly string[], string][] =>
      commands.length === 0 ? [] : [[[group], `${group} needs a command: ${commands.join(' or ')}`]],
    ),
    [[], `seqctl needs a command: ${Object.keys(COMMANDS).join(', ')}`],
    [['foo'], `unknown command 'foo'; there are ${Object.keys(COMMANDS).join(', ')}`],
    [['member', 'lst'], "unknown command 'lst'; did you mean list?"],
    [['memebr', 'list'], "unknown command 'memebr'; did you mean member?"],
    [['member', 'add', 'd'], 'Not enough'],
    [
      ['member', 'add', 'd e', 'h:1'],
      "NAME must be 1 to 63 of [A-Za-z0-9._-], starting with a letter or digit, got 'd e'",
    ],
    [['member', 'add', 'd', 'h'], "an address must be host:port with a port in [0, 65535], got 'h'"],
    [['member', 'add', 'd', '0.0.0.0:1'], "ADDR must be host:port that others can dial, got '0.0.0.0:1'"],
    [['member', 'add', 'd', 'h:0'], 'got '],
    [['member', 'remove'], 'Not enough'],
    [['member', 'update', 'd'], 'an update needs --peer-address or --address, got neither'],
    [['member', 'update', 'd', '--address', 'h'], "got 'h'"],
    [['member', 'replace', 'd', 'e'], 'both NEWNAME and ADDR, or neither'],
    [['leader', 'transfer', 'd e'], "got 'd e'"],
    [['seq', 'next', '1', '--_', 'x'], 'invalid flag name'],
    [['section', 'mvoe', '1', '--to', 'a'], "unknown command 'mvoe'; did you mean move?"],
    [['polcy', 'show'], "unknown command 'polcy'; did you mean policy?"],
    [['section', 'show', '1..2'], 'section show must be given one section, got 1..2'],
    [['section', 'show', 'x'], "sections must be ID or FIRST..LAST, whole numbers from 0, got 'x'"],
    [['section', 'move', '5..3', '--to', 'a'], "got '5..3'"],
    [['section', 'move', '5'], 'Missing required argument: to'],
    [['section', 'move', '5', '--to', 'a b'], "got 'a b'"],
    [['section', 'list', '--alloc', 'a b'], "got 'a b'"],
    [['arbiter', 'history', '--limit', '0'], '--limit must be at least 1, got 0'],
    [['arbiter', 'history', '--limit', 'all'], "--limit must be a whole number, got 'all'"],
    [['policy', 'set'], 'policy set needs one of --placement, --standby, --moves, --silent-share, got none'],
    [
      ['lease', 'set', '--dry-run'],
      'lease set needs one of --lease, --drift, --margin, --write-timeout to try, got none',
    ],
    [['alloc', 'drain', 'a b'], "got 'a b'"],
    [['alloc', 'remove'], 'Not enough'],
    [['set', 'add', 'west'], 'Missing required argument: seeds'],
    [['set', 'add', 'west', '--seeds', 'h:0'], "a seed must be host:port that clients can dial, got 'h:0'"],
    [['set', 'add', 'w t', '--seeds', 'h:1'], "got 'w t'"],
    [['set', 'add', 'west', '--seeds', 'h:1', '--home', '-'], "got '-'"],
    [['store', 'recover', '--config', 'x'], 'force-new-cluster'],
    [['store', 'recover', '--no-force-new-cluster', '--config', 'x'], '--force-new-cluster is required'],
    [['store', 'recover', '--force-new-cluster', '--config', '/nowhere.yaml'], "'/nowhere.yaml' cannot be read"],
    [
      ['store', 'recover', '--force-new-cluster', '--config', 'x', '--bump', '0'],
      "--bump must be a whole number in [1, 281474976710656], got '0'",
    ],
    [
      ['store', 'recover', '--force-new-cluster', '--config', 'deploy/config/alloc.yaml'],
      'only a store has data to recover',
    ],
    [['cluster', 'foo'], "unknown command 'foo'; there are create, status"],
    [['sqe', 'next', '42'], "unknown command 'sqe'; did you mean seq?"],
    [['seq', 'nxt', '42'], "unknown command 'nxt'; did you mean next?"],
    [['version', 'now'], 'Unknown argument: now'],
    [['seq', 'next'], 'a uid or --key TEXT is required'],
    [['seq', 'next', '42', '43'], 'Unknown argument: 43'],
    [
      ['seq', 'next', '42', '--fast'],
      'unknown flag --fast; there are --key, --floor, --count, --endpoints, ' +
        '--timeout, --context, --ca, --cert, --token-file, --tls-key, --output',
    ],
    [
      ['seq', 'next', '42', '--endpoint=a:1'],
      "unknown flag --endpoint; did you mean --endpoints?\nsee 'seqctl seq next --help'",
    ],
    [['bench', '--rat', '5', '--yes'], 'unknown flag --rat; did you mean --rate?'],
    [['seq', 'next', '42', '-o', 'xml'], "--output must be one of table, wide, json, yaml, or id for lists, got 'xml'"],
    [
      ['leader', 'step-down', '-o', 'id'],
      'leader step-down does not support -o id; use one of table, wide, json, yaml',
    ],
    [['config', 'set-context', 'a', '--default-output', 'id'], 'only lists support it'],
    [['section', 'split', '5'], "unknown command 'section split': the section size is fixed"],
    [['store', 'quota'], "unknown command 'store quota': the state has a fixed size"],
    [
      ['route', 'diff', '1', 'now'],
      "a version must be GENERATION.NUMBER or NUMBER, as route history shows it, got 'now'",
    ],
    [['route', 'history', '--limit', '0'], '--limit must be at least 1, got 0'],
    [['section', 'pin', 'all'], "sections must be ID or FIRST..LAST, whole numbers from 0, got 'all'"],
    [
      ['alarm', 'disarm', '--alarm', 'FIRE'],
      "an alarm must be one of CORRUPT, DELETED, NOSPACE, CLOCK_JUMP, ORDER, CERTIFICATE, TOKENS, got 'FIRE'",
    ],
    [['seq', 'next', '42', '--timeout', '5'], "got '5'"],
    [['seq', 'next', '42', '--timeout', '0s'], 'at least 1ms'],
    [['seq', 'next', '42', '--endpoints', 'localhost'], 'localhost'],
    [['seq', 'next', '42', '--endpoints', 'a:1,,b:2'], 'comma-separated list'],
    [['seq', 'next', 'x'], "uid must be a whole number, got 'x'"],
    [['seq', 'next', '-1'], "uid must be in [0, 18446744073709551615], got '-1'"],
    [['seq', 'next', '18446744073709551616'], "got '18446744073709551616'"],
    [['seq', 'next', '--', '-1'], "uid must be in [0, 18446744073709551615], got '-1'"],
    [['seq', 'next', '--', '--fast'], 'a uid or --key TEXT is required'],
    [['seq', 'next', '42', '--endpoints', 'a:0'], "an endpoint must have a port in [1, 65535], got 'a:0'"],
    [['seq', 'next', '1.5'], "got '1.5'"],
    [['seq', 'next', '42', '-n', '0'], 'count must be a whole number in [1,'],
    [['seq', 'next', '42', '-n', 'many'], "count must be a whole number in [1, 1000000], got 'many'"],
    [['seq', 'current', '-5'], '-5'],
    [['cluster', 'status', '--endpoints', 'x'], 'an address must be host:port'],
    [['dev', '--port', 'abc'], "--port must be a whole number, got 'abc'"],
    [['dev', '--port', '65536'], '--port must be a whole number in [0, 65535], got 65536'],
    [['dev', '--stores', 'abc'], "--stores must be a whole number, got 'abc'"],
    [['dev', '--allocs', '2.5'], "--allocs must be a whole number, got '2.5'"],
    [['dev', '--data', ''], "--data must name a new or empty folder, or one that seqsvr dev made, got ''"],
    [['bench', '--rate', 'x', '--yes'], "--rate must be a whole number, got 'x'"],
    [['bench', '--clients', '0', '--yes'], '--clients must be in [1, 1000], got 0'],
    [
      ['bench', '--clients', '1000', '--callers', '1001', '--yes'],
      '--clients times --callers times --many must be at most 1000000, got 1001000',
    ],
    [['bench', '--many', '10001', '--yes'], '--many must be in [1, 10000], got 10001'],
    [['bench', '--duration', '0s', '--yes'], '--duration must be 1ms to 24h, got 0s'],
    [['bench', '--warm-up', '25h', '--yes'], '--warm-up must be 0ms to 24h, got 25h'],
    [
      ['bench', '--callers', '10000', '--many', '101', '--yes'],
      '--callers times --many must be at most 1000000, got 1010000',
    ],
    [['check', 'perf', '--load', 'xxl', '--yes'], "--load must be one of s, m, l, xl, got 'xxl'"],
    [['member', 'list', '--watch', '--every', '10ms'], '--every must be at least 100ms, got 10ms'],
    [['seq', 'tail', '42', '--every', '10ms'], '--every must be at least 50ms, got 10ms'],
    [['seq', 'tail', '42', '-n', '0'], '--count must be at least 1, got 0'],
    [['config', 'set-context', 'a b'], "got 'a b'"],
    [['config', 'set-context', 'a', '--endpoints', 'h'], "got 'h'"],
    [['cluster', 'info', '--context', 'nowhere'], "--context must name a context, got 'nowhere'"],
    [['start'], 'config'],
    [['start', '--config', '/nowhere.yaml'], "'/nowhere.yaml' cannot be read"],
  ];
  for (const [args, words] of wrong) {
    it(`rejects '${args.join(' ')}' with exit code 2 and the reason on stderr`, async () => {
      const { code, out, talk } = await run(...args);
      expect(talk).to.include(words);
      expect([code, out]).to.deep.equal([2, '']);
    });
  }

  it('exits with 3 and prints the address when the endpoint is unreachable', async () => {
    // Port 1 is reserved: nobody listens there.
    for (const args of [
      ['seq', 'next', '42'],
      ['cluster', 'status'],
      ['route', 'show'],
      ['member', 'list'],
      ['leader', 'show'],
      ['section', 'list'],
      ['alloc', 'drain', 'a'],
      ['set', 'list'],
    ]) {
      const { code, out, talk } = await run(...args, '--endpoints', '127.0.0.1:1', '--timeout', '600ms');
      expect(talk).to.include('127.0.0.1:1').and.not.to.include('    at ');
      expect([code, out]).to.deep.equal([3, '']);
    }
  });

  it('applies --timeout to the whole command when the server accepts but never responds', async () => {
    const sockets = new Set<Socket>();
    const silent = createServer((socket) => sockets.add(socket.on('error', () => socket.destroy()))).listen(
      0,
      '127.0.0.1',
    );
    await once(silent, 'listening');
    const endpoint = `127.0.0.1:${(silent.address() as AddressInfo).port}`;
    const lines = [
      'seq next 42',
      'seq tail 42',
      'cluster status',
      'cluster info',
      'cluster version',
      'version --server',
      'endpoint health',
      'endpoint health --cluster',
      'endpoint hash',
      'route show',
      'route history',
      'route explain 42',
      'member list --watch',
      'member remove a --yes',
      'leader transfer',
      'section rebalance --yes',
      'alloc drain a',
      'arbiter pause --yes',
      'set list',
      'alarm list',
      `snapshot save ${join(tmpdir(), `seqsvr-none-${process.pid}.snap`)}`,
    ];
    try {
      // What the commands need is loaded before anything is measured.
      await Promise.all(lines.map((line) => run(...line.split(' '), '--endpoints', endpoint, '--timeout', '1ms')));
      const startMs = systemClock.nowMs();
      const ended = await Promise.all(
        lines.map(async (line) => {
          const { code, talk } = await run(...line.split(' '), '--endpoints', endpoint, '--timeout', '400ms');
          return { line, code, talk, tookMs: systemClock.nowMs() - startMs };
        }),
      );
      for (const { line, code, talk, tookMs } of ended) {
        expect(code, `${line}: ${talk}`).to.equal(3);
        // A command that ignored the flag would wait for 5 s.
        expect(tookMs, line).to.be.below(scaled(3_000, { timerMs: 400, atMostMs: 4_900 }));
      }
    } finally {
      silent.close();
      for (const socket of sockets) socket.destroy();
    }
  });

  it('prints only errors with --quiet, and logs each RPC with --verbose', async () => {
    const asked = ['member', 'list', '--endpoints', '127.0.0.1:1', '--timeout', '150ms'];
    expect((await run(...asked, '--verbose')).talk).to.match(
      /^127\.0\.0\.1:1 AdminService\/GetStatus: UNAVAILABLE after \d+ms\n/,
    );
    expect((await run(...asked, '--quiet')).talk).to.match(/^error /);
    const [plain, quiet] = [
      await run('member', 'list', '--watch', ...asked.slice(2)),
      await run('member', 'list', '--watch', '--quiet', ...asked.slice(2)),
    ];
    expect([plain.talk === '', quiet.talk, quiet.code]).to.deep.equal([false, '', 3]);
  });

  it('exits with 3 within 3 s when all connections are refused and --timeout is not given', async () => {
    for (const command of [
      ['seq', 'next', '42'],
      ['seq', 'current', '007'],
      ['cluster', 'status'],
      ['route', 'show'],
    ]) {
      const startMs = systemClock.nowMs();
      const { code, talk } = await run(...command, '--endpoints', '127.0.0.1:1,127.0.0.1:2');
      expect(talk)
        .to.include('error UNAVAILABLE: nothing is listening at 127.0.0.1:1, 127.0.0.1:2')
        .and.to.include('is the cluster running?');
      expect(talk).not.to.match(/npm start|seqsvr dev/);
      expect([code, systemClock.nowMs() - startMs < 3_000]).to.deep.equal([3, true]);
    }
  });

  it('suggests checking the cluster, not a longer --timeout, when connections are refused', async () => {
    const { code, talk } = await run('seq', 'next', '42', '--endpoints', '127.0.0.1:1', '--timeout', '300ms');
    expect(talk)
      .to.include('error TIMEOUT')
      .and.to.include('is the cluster running?')
      .and.not.to.include('longer --timeout');
    expect(code).to.equal(3);
  });

  it('accepts connection flags before the command', async () => {
    expect((await run('--endpoints', '127.0.0.1:1', '--timeout', '50ms', 'route', 'show')).talk).to.include(
      '127.0.0.1:1',
    );
  });

  it('falls back to SEQSVR_ variables for absent flags, and ignores unrelated variables', async () => {
    process.env['SEQSVR_ENDPOINTS'] = '127.0.0.1:2';
    process.env['SEQSVR_SOMETHING_ELSE'] = '1';
    try {
      const options = ['route', 'show', '--timeout', '50ms'];
      const { CONNECTION_OPTIONS, fromEnv, parseConnection } = await import('../../../src/cli/connect/connection.ts');
      // Read when a command runs, not when the module is loaded, which was before this test.
      expect(parseConnection({}).endpoints).to.deep.equal(['127.0.0.1:2']);
      expect(parseConnection({ endpoints: 'h:1' }).endpoints).to.deep.equal(['h:1']);
      process.env['SEQSVR_PORT'] = '7';
      expect(fromEnv('port', { type: 'string', default: '1', describe: 'd' }).default).to.equal('7');
      process.env['SEQSVR_PORT'] = 'abc';
      expect((await run('dev')).talk).to.include("--port must be a whole number, got 'abc'");
      expect(CONNECTION_OPTIONS.endpoints.describe).to.include('SEQSVR_ENDPOINTS');
      expect((await run(...options)).code).to.equal(3);
    } finally {
      delete process.env['SEQSVR_ENDPOINTS'];
      delete process.env['SEQSVR_PORT'];
      delete process.env['SEQSVR_SOMETHING_ELSE'];
    }
  });

  it('prints its version as text, JSON and YAML', async () => {
    expect((await run('version')).out).to.match(/^seqsvr \d+\.\d+\.\d+ \(node v\d+/);
    const { apiVersion, kind, version } = JSON.parse((await run('version', '-o', 'json')).out);
    expect([apiVersion, kind]).to.deep.equal(['seqsvr/v1', 'Version']);
    expect((await run('--version')).out.trim()).to.equal(version);
    expect(parse((await run('version', '-o', 'yaml')).out)).to.deep.include({ apiVersion, kind, version });
  });
});
