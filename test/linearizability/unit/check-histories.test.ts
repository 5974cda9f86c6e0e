import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { skip } from '../../harness/skip.ts';
import { findUpstream, notFetched } from '../../harness/upstream.ts';
import { checkHistories } from '../check-histories.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

/** Spaces in one line, tabs in the next, as in the recorded logs. */
const WRITE_READ = 'INFO  jepsen.util - 0\t:invoke\t:write\t3\nINFO  jepsen.util - 0   :ok   :write   3\n';

describe('check-histories', () => {
  let folder = '';
  beforeEach(() => {
    folder = temporaryFolder();
  });

  function check(files: Readonly<Record<string, string>>): {
    readonly code: number;
    readonly lines: readonly string[];
  } {
    for (const [name, text] of Object.entries(files)) {
      mkdirSync(dirname(join(folder, name)), { recursive: true });
      writeFileSync(join(folder, name), text);
    }
    const lines: string[] = [];
    return { code: checkHistories(folder, { print: (line) => lines.push(line) }), lines };
  }

  function etcd(text: string, expected: string): { readonly code: number; readonly lines: readonly string[] } {
    return check({
      'expected.tsv': `file\tmodel\texpected\njepsen/a.log\tetcd-cas-register\t${expected}\n`,
      'jepsen/a.log': text,
    });
  }

  function keyValue(text: string, expected: string): { readonly code: number; readonly lines: readonly string[] } {
    return check({ 'expected.tsv': `kv/a.txt kv-get-put-append (partition by key) ${expected}\r\n`, 'kv/a.txt': text });
  }

  it('prints a line for each file, then how many verdicts are right', () => {
    const { code, lines } = etcd(
      `${WRITE_READ}INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t3\n`,
      'ok',
    );
    expect(lines[0]).to.match(/^ok {3}jepsen\/a\.log ok, [\d.]+ ms$/);
    expect([code, lines.at(-1)]).to.deep.equal([0, 'histories: 1/1 verdicts, 0 unknown']);
  });

  it('fails on a verdict that is not the expected one', () => {
    const { code, lines } = etcd(
      `${WRITE_READ}INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\tnil\n`,
      'ok',
    );
    expect(lines[0]).to.match(/^FAIL jepsen\/a\.log illegal, expected ok/);
    expect([code, lines.at(-1)]).to.deep.equal([1, 'histories: 0/1 verdicts, 0 unknown']);
  });

  it('treats an empty file as linearizable', () => expect(etcd('', 'ok').code).to.equal(0));

  it('leaves a call open after :info, so that it may happen later', () => {
    const open = 'INFO  jepsen.util - 1\t:invoke\t:write\t9\nINFO  jepsen.util - 1\t:info\t:write\t:timed-out\n';
    const reads = ['3', '9'].map(
      (value) => `INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t${value}\n`,
    );
    expect(etcd(open + WRITE_READ + reads.join(''), 'ok').code).to.equal(0);
  });

  it('ignores a timed-out read, and flags a failed compare-and-set whose value matched', () => {
    const read = 'INFO  jepsen.util - 2\t:invoke\t:read\tnil\nINFO  jepsen.util - 2\t:fail\t:read\t:timed-out\n';
    const cas = 'INFO  jepsen.util - 2\t:invoke\t:cas\t[3 4]\nINFO  jepsen.util - 2\t:fail\t:cas\t[3 4]\n';
    expect(etcd(WRITE_READ + read, 'ok').code).to.equal(0);
    expect(etcd(WRITE_READ + cas, 'illegal').code).to.equal(0);
  });

  it('ignores log lines that belong to no client process', () => {
    expect(
      etcd(`INFO  jepsen.core - hello\nINFO  jepsen.util - :nemesis\t:info\t:start\tnil\n${WRITE_READ}`, 'ok').code,
    ).to.equal(0);
  });

  it('checks key-value histories, and flags a get that misses a completed append', () => {
    const append =
      '{:process 1, :type :invoke, :f :append, :key "a", :value "x"}\n' +
      '{:process 1, :type :ok, :f :append, :key "a", :value "x"}\n';
    const get = (value: string) =>
      '{:process 2, :type :invoke, :f :get, :key "a", :value nil}\n' +
      `{:process 2, :type :ok, :f :get, :key "a", :value "${value}"}\n`;
    expect(keyValue(append + get('x'), 'ok').code).to.equal(0);
    expect(keyValue(append + get(''), 'illegal').code).to.equal(0);
  });

  it('allows a put that never returned to have taken effect', () => {
    const open = '{:process 1, :type :invoke, :f :put, :key "a", :value "x"}\n';
    const get =
      '{:process 2, :type :invoke, :f :get, :key "a", :value nil}\n' +
      '{:process 2, :type :ok, :f :get, :key "a", :value "x"}\n';
    expect(keyValue(open + get, 'ok').code).to.equal(0);
  });

  for (const { name, text, rule } of [
    {
      name: 'a return without a call',
      text: 'INFO  jepsen.util - 0\t:ok\t:write\t3\n',
      rule: 'line 1: process 0 returns',
    },
    {
      name: 'a call before the last one has ended',
      text: WRITE_READ.split('\n')[0]!.concat('\n').repeat(2),
      rule: 'line 2: process 0 invokes',
    },
    {
      name: 'an unknown operation',
      text: 'INFO  jepsen.util - 0\t:invoke\t:drop\t3\n',
      rule: "line 1: a call is read, write N or cas [N N], got 'drop 3'",
    },
    {
      name: 'a non-numeric read result',
      text: 'INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\tx\n',
      rule: 'line 2: a read returns',
    },
  ]) {
    it(`reports a history with ${name} as unreadable, with the reason`, () => {
      const { code, lines } = etcd(text, 'ok');
      expect(code).to.equal(1);
      expect(lines[0]).to.include('unreadable').and.to.include(rule);
    });
  }

  it('exits with 1 and reports a missing file or an unknown model', () => {
    const { code, lines } = check({ 'expected.tsv': 'gone.log etcd-cas-register ok\na.log queue ok\n', 'a.log': '' });
    expect(code).to.equal(1);
    expect(lines[0]).to.include('ENOENT');
    expect(lines[1]).to.include("no model is called 'queue'");
  });

  it("reports 'unknown' and exits with 1 when the search exceeds stepsMax", () => {
    const calls = Array.from({ length: 14 }, (_, at) => at);
    const text = [
      ...calls.map((at) => `INFO  jepsen.util - ${at} :invoke :write ${at}`),
      ...calls.map((at) => `INFO  jepsen.util - ${at} :ok :write ${at}`),
      'INFO  jepsen.util - 0 :invoke :read nil',
      'INFO  jepsen.util - 0 :ok :read 99',
    ].join('\n');
    writeFileSync(join(folder, 'a.log'), text);
    writeFileSync(join(folder, 'expected.tsv'), 'a.log etcd-cas-register illegal\n');
    const lines: string[] = [];
    const code = checkHistories(folder, {
      print: (line) => lines.push(line),
      limits: { bytesMax: 2 ** 30, stepsMax: 10_000 },
    });
    expect([code, lines.at(-1)]).to.deep.equal([1, 'histories: 0/1 verdicts, 1 unknown']);
  });

  it('exits with 2 when expected.tsv is missing', () => {
    expect(check({})).to.deep.equal({ code: 2, lines: [`no expected.tsv in ${folder}`] });
  });

  it('reads the expected verdicts from the Go tests of a Porcupine checkout, and fails on a different one', () => {
    const calls = [
      'checkJepsen(t, 7, true)',
      'checkJepsen(t, 12, false)',
      'checkKv(t, "a", true, true)',
      'checkKv(t, "a", true, false)',
    ];
    const { code, lines } = check({
      'porcupine_test.go': calls.map((call) => `\t${call}\n`).join(''),
      'test_data/jepsen/etcd_007.log': WRITE_READ,
      'test_data/jepsen/etcd_012.log': WRITE_READ,
      'test_data/kv/a.txt': '{:process 0, :type :invoke, :f :put, :key "k", :value "v"}\n',
    });
    expect(lines[1]).to.include('FAIL test_data/jepsen/etcd_012.log ok, expected illegal');
    expect([code, lines.at(-1)]).to.deep.equal([1, 'histories: 2/3 verdicts, 0 unknown']);
  });

  it('agrees with Porcupine on all of its recorded histories', function () {
    this.timeout(60_000);
    const upstream = findUpstream('porcupine') ?? skip(this, notFetched('porcupine'));
    const lines: string[] = [];
    const code = checkHistories(upstream, { print: (line) => lines.push(line) });
    expect(lines.filter((line) => line.startsWith('FAIL'))).to.deep.equal([]);
    expect(code).to.equal(0);
  });
});
