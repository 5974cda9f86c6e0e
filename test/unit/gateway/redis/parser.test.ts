import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { COMMAND_BYTES_MAX, CommandParser, INLINE_BYTES_MAX, WORDS_MAX } from '../../../../src/gateway/redis/parser.ts';
import { encode } from '../../../harness/interfaces/resp.ts';

/** Returns the commands that the chunks hold, each as its words, and then the message of the error if there is one. */
function parse(...chunks: readonly (Buffer | string)[]): (readonly string[] | string)[] {
  const parser = new CommandParser();
  const found: (readonly string[] | string)[] = [];
  try {
    for (const chunk of chunks) {
      parser.push(Buffer.from(chunk));
      for (let form = parser.next(); form !== undefined; form = parser.next())
        found.push(form === 'array' ? wordsOf(parser) : [form, ...wordsOf(parser)]);
    }
  } catch (error) {
    if (!SeqError.is(error, 'PROTOCOL')) throw error;
    found.push(error.message);
  }
  return found;
}

const wordsOf = (parser: CommandParser): string[] =>
  Array.from({ length: parser.count }, (_word, at) => parser.text(at));

describe('CommandParser', () => {
  it('returns the same commands wherever the input is split into chunks', () => {
    const input = Buffer.concat([
      encode('INCR', 'a\r\nb'),
      Buffer.from('\r\nping\r\n*0\r\n auth\t"a b" \'\' c\n'),
      encode('ECHO', ''),
      encode('X', 'y'.repeat(12)),
    ]);
    const wanted = [
      ['INCR', 'a\r\nb'],
      ['inline', 'ping'],
      ['inline', 'auth', 'a b', '', 'c'],
      ['ECHO', ''],
      ['X', 'y'.repeat(12)],
    ];
    for (let cut = 0; cut <= input.length; cut++)
      expect(parse(input.subarray(0, cut), input.subarray(cut)), `cut at ${cut}`).to.deep.equal(wanted);
    expect(parse(...[...input].map((byte) => Buffer.of(byte)))).to.deep.equal(wanted);
  });

  for (const [input, rule] of [
    ['POST / HTTP/1.1\r\n', 'httpListen'],
    ['G', 'httpListen'],
    ['INCR a\r\n', 'without inline commands'],
    ['PIN ', 'without inline commands'],
    ['SETNX a 7\r\n', 'without inline commands'],
    [`ECHO${' '.repeat(INLINE_BYTES_MAX)}`, `at most ${INLINE_BYTES_MAX} bytes`],
    ['PING / HTTP/1.1\r\n', 'without inline commands'],
    ['\x16\x03\x01', 'without inline commands'],
    ['*1 / HTTP/1.1\r\n', 'a length must be'],
    ['*-1\r\n', 'a length must be'],
    ['*\r\n', 'a length must be'],
    ['*1\n', 'a length must be'],
    ['*1\r\n$00000000001', 'a length must be'],
    ['*1\r\n:1\r\n', 'must be a bulk string'],
    ['*1\r\n$1\r\nab\r\n', 'must end with CR LF'],
    [`*${WORDS_MAX + 1}\r\n$4\r\nINCR\r\n`, `at most ${WORDS_MAX} words`],
    [`*1\r\n$${COMMAND_BYTES_MAX}\r\n`, `at most ${COMMAND_BYTES_MAX} bytes`],
  ] as const) {
    it(`rejects the invalid input ${JSON.stringify(input.slice(0, 30))} without waiting for more bytes`, () => {
      const [first, error, ...others] = parse(encode('A'), input);
      expect([first, others]).to.deep.equal([['A'], []]);
      expect(error).to.include(rule);
    });
  }

  it('limits the size of a whole command, not only of each word', () => {
    const half = 'x'.repeat(COMMAND_BYTES_MAX / 2);
    expect(parse(encode(half))).to.deep.equal([[half]]);
    expect(parse(encode(half, half))[0]).to.include(`at most ${COMMAND_BYTES_MAX} bytes`);
  });

  it('copies a command that arrives in small pieces only a few times', () => {
    const parser = new CommandParser();
    const input = encode('x'.repeat(100_000));
    const buffers = new Set<Buffer>();
    for (let at = 0; at < input.length; at += 10) {
      parser.push(input.subarray(at, at + 10));
      buffers.add(parser.bytes);
      parser.next();
    }
    expect([parser.text(0).length, buffers.size < 20]).to.deep.equal([100_000, true]);
    expect([parser.next(), parser.bytes.length]).to.deep.equal([undefined, 0]);
  });

  for (const inserted of ['B', 'B'.repeat(100)]) {
    it(`inserts a command of ${inserted.length} bytes before the unread ones`, () => {
      const parser = new CommandParser();
      parser.push(Buffer.concat([encode('EXEC'), encode('C'), encode('D').subarray(0, 6)]));
      parser.next();
      parser.insert(encode(inserted));
      parser.push(encode('D').subarray(6));
      const names = [];
      while (parser.next() !== undefined) names.push(parser.text(0));
      expect(names).to.deep.equal([inserted, 'C', 'D']);
    });
  }
});
