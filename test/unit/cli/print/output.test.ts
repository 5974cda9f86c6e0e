import { expect } from 'chai';
import { parse } from 'yaml';
import { escapeControls, FORMATS, print, toJson, toYaml } from '../../../../src/cli/print/output.ts';

describe('output', () => {
  it('writes JSON with apiVersion, kind and 64-bit values as strings', () => {
    expect(JSON.parse(toJson('Sequence', { uid: 42n, seq: 2n ** 63n - 1n }))).to.deep.equal({
      apiVersion: 'seqsvr/v1',
      kind: 'Sequence',
      uid: '42',
      seq: '9223372036854775807',
    });
    expect(toJson('Sequence', { uid: 42n })).to.include('"uid": "42"');
  });

  it('writes the same data in YAML as in JSON, with 64-bit values as strings and no folded lines', () => {
    const same = { uid: 42n };
    const body = {
      seq: 2n ** 63n - 1n,
      reason: 'word '.repeat(60),
      absent: undefined,
      one: same,
      other: same,
      list: [],
      text: '1e3',
    };
    const yaml = toYaml('Sequence', body);
    expect(parse(yaml)).to.deep.equal(JSON.parse(toJson('Sequence', body)));
    expect(yaml)
      .to.include('seq: "9223372036854775807"')
      .and.not.to.match(/[&*]a1|absent/);
    expect(yaml.trimEnd().split('\n')).to.have.lengthOf(10);
  });

  it('round-trips any key as a string in JSON, YAML 1.1 and 1.2, and escapes control characters', () => {
    const keys = [
      'no',
      'On',
      'y',
      '1:30',
      '2026-03-01',
      '1_000',
      '0b11',
      '0o7',
      '~',
      '=',
      '<<',
      'a\nb\n',
      '\u001b[2J',
      '\u009b2J',
      '\u007f',
      'a\u0085b',
      'a\u2028b',
      'a\u202eb',
      '\ufeffa',
      '\uffff',
    ];
    const [json, yaml] = [escapeControls(toJson('K', { keys })), escapeControls(toYaml('K', { keys }))];
    for (const parsed of [JSON.parse(json), parse(yaml), parse(yaml, { version: '1.1' })])
      expect(parsed.keys).to.deep.equal(keys);
    expect(`${json}${yaml}`.replaceAll('\n', '')).not.to.match(/[\p{Cc}\u2028\u202e\uffff]/u);
    expect(yaml).to.include('- "="').and.include('- "<<"');
  });

  it('prints each format to stdout and nothing to stderr', () => {
    const told: string[] = [];
    const data: string[] = [];
    const output = { out: (text: string) => void data.push(text), talk: (line: string) => void told.push(line) };
    for (const format of FORMATS) print(output, format, { kind: 'K', body: {}, table: 'text\n' });
    const json = '{\n  "apiVersion": "seqsvr/v1",\n  "kind": "K"\n}\n';
    expect([data, told]).to.deep.equal([['text\n', 'text\n', json, 'apiVersion: seqsvr/v1\nkind: K\n'], []]);
  });
});
