import { inspect } from 'node:util';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { tail } from '../../../../src/cli/seq/command.ts';
import { untilKnown } from '../../../../src/cli/seq/stable.ts';
import { parseCounterArgs } from '../../../../src/cli/connect/connection.ts';
import type { Format } from '../../../../src/cli/print/output.ts';
import { runProgram } from '../../../../src/cli/program.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** What is seen at each look: a number, or why none. */
type Poll = bigint | SeqError;

async function follow(
  looks: readonly Poll[],
  { count, format = 'table' }: { readonly count?: number; readonly format?: Format } = {},
) {
  const clock = new VirtualClock();
  const left = [...looks];
  const data: string[] = [];
  const told: string[] = [];
  const output = { out: (text: string) => void data.push(text), talk: (line: string) => void told.push(line) };
  const current = (): Promise<{ seq: bigint; exact: boolean }> => {
    const poll = left.shift();
    if (poll === undefined) throw new Error('it looked once too often');
    return typeof poll === 'bigint' ? Promise.resolve({ seq: poll, exact: true }) : Promise.reject(poll);
  };
  const running = tail(
    { uid: 42n },
    { current, clock, output },
    { everyMs: 100, count, endMs: clock.nowMs() + looks.length * 100, format },
  );
  let code: number | Error | undefined;
  running.then(
    (value) => (code = value),
    (error: Error) => (code = error),
  );
  for (let turn = 0; turn < looks.length + 1; turn += 1) await clock.elapse(100);
  return { code, data, told };
}

const OUTAGE = new SeqError('UNAVAILABLE', 'nobody is there');

describe('seq tail', () => {
  it('prints the current number, and again only when it increases', async () => {
    expect(await follow([5n, 5n, 7n, 7n, 8n])).to.deep.equal({ code: 0, data: ['5\n', '7\n', '8\n'], told: [] });
  });

  it('exits after --count lines', async () => {
    expect((await follow([5n, 6n, 7n, 8n], { count: 2 })).data).to.deep.equal(['5\n', '6\n']);
  });

  it('reports each outage once and keeps polling', async () => {
    const { code, data, told } = await follow([5n, OUTAGE, OUTAGE, 6n, OUTAGE, 7n]);
    expect([code, data]).to.deep.equal([0, ['5\n', '6\n', '7\n']]);
    expect(told).to.deep.equal(Array.from({ length: 2 }, () => 'error UNAVAILABLE: nobody is there; retrying'));
  });

  it('exits with 3 when every poll failed', async () => {
    expect((await follow([OUTAGE, OUTAGE])).code).to.equal(3);
  });

  it('fails immediately on a non-retryable error', async () => {
    expect((await follow([new SeqError('PERMISSION_DENIED', 'no')])).code).to.be.instanceOf(SeqError);
  });

  it('prints one JSON line or one YAML document per number', async () => {
    const { data } = await follow([5n, 6n], { format: 'json' });
    expect(data.map((line) => line.split('\n').length)).to.deep.equal([2, 2]);
    expect(JSON.parse(data[1] ?? '')).to.include({
      apiVersion: 'seqsvr/v1',
      kind: 'CurrentSequence',
      uid: '42',
      seq: '6',
      exact: true,
    });
    expect((await follow([5n], { format: 'yaml' })).data[0]).to.match(/^---\napiVersion: seqsvr\/v1\n/);
  });
});

describe('--key', () => {
  it('is passed on verbatim even if it looks like a number, boolean, command or flag', async () => {
    await using server = await MemorySeqServer.start();
    for (const flags of [
      ...['007', '7', '1e3', 'true', 'help', 'tail', '"a"', ' a'].map((key) => ['--key', key]),
      ['--key=-x'],
    ]) {
      let printed = '';
      const output = { out: (text: string) => void (printed += text), talk: (line: string) => expect.fail(line) };
      await runProgram(['seq', 'next', '--endpoints', server.address, '-o', 'json', ...flags], {
        name: 'seqctl',
        output,
      });
      expect(JSON.parse(printed)).to.deep.equal({
        apiVersion: 'seqsvr/v1',
        kind: 'Sequence',
        key: flags[1] ?? '-x',
        seq: '1',
      });
    }
  });

  it('means the TLS key file when a uid is given, and the counter key otherwise', () => {
    const tls = { ca: 'ca.crt', cert: 'ada.crt', key: 'ada.key', tokenFile: undefined };
    expect(parseCounterArgs({ ...tls, uid: '42' })).to.deep.include({ counter: { uid: 42n }, tls });
    expect(parseCounterArgs({ ...tls, key: '42', 'tls-key': 'ada.key' })).to.deep.include({
      counter: { key: '42' },
      tls,
    });
  });

  for (const [flags, rule] of [
    [{}, 'a uid or --key TEXT is required'],
    [{ uid: '42', key: 'a' }, 'not both'],
    [{ uid: 'invoice-2026' }, 'for text, use --key'],
    [{ key: '' }, '1 to 512 bytes'],
    [{ key: 'caf\ufffd' }, 'well-formed UTF-8'],
    [{ ca: 'ca.crt', cert: 'ada.crt', key: 'ada.key' }, '--tls-key'],
  ] as const) {
    it(`parseCounterArgs throws an error containing "${rule}" for the arguments ${inspect(flags)}`, () =>
      expect(() => parseCounterArgs(flags)).to.throw(SeqError, rule));
  }
});

describe('seq stable while the stable number is unknown', () => {
  const unknown = { latest: 102n, latestStableInMs: 9_800 };
  const output = { out: () => undefined, talk: () => undefined };

  it('returns the latest number only after latestStableInMs has passed', async () => {
    const clock = new VirtualClock();
    const seen: bigint[] = [];
    void untilKnown(unknown, { after: 100n, endMs: Number.POSITIVE_INFINITY, clock, output }).then(({ stable }) =>
      seen.push(stable),
    );
    await clock.elapse(9_799);
    expect(seen).to.deep.equal([]);
    await clock.elapse(1);
    expect(seen).to.deep.equal([102n]);
  });

  it('fails immediately with TIMEOUT if latestStableInMs exceeds the timeout', async () => {
    const clock = new VirtualClock();
    const failure = await untilKnown(unknown, { after: 0n, endMs: clock.nowMs() + 9_799, clock, output }).catch(
      (error: unknown) => error,
    );
    expect([SeqError.is(failure, 'TIMEOUT'), clock.timerCount]).to.deep.equal([true, 0]);
  });
});
