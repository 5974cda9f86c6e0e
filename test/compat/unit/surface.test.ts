import { expect } from 'chai';
import { lostSince, readHelp } from '../surface/help-page.ts';
import { lostFields } from '../surface/shapes.ts';

const PAGE = `seqctl seq take <uid> [count]

take numbers

Options:
  -n, --many   how many neighbouring numbers, and more words than one line has room for [env
               SEQSVR_MANY]                                                     [string]
      --level  of the log                  [choices: "debug", "info"] [default: "info"]
      --dry    change nothing                                 [boolean] [default: false]

See also: seqctl seq next
`;

describe('readHelp and lostSince', () => {
  it('parses the arguments, and the short forms, variables, types and choices of flags', () => {
    const { words, flags } = readHelp(PAGE);
    expect(words).to.deep.equal(['<uid>', '[count]']);
    expect([...flags.keys()]).to.deep.equal(['many', 'level', 'dry']);
    expect(flags.get('many')).to.deep.equal({
      letter: 'n',
      variable: 'SEQSVR_MANY',
      marks: new Set(['string']),
      choices: [],
    });
    expect(flags.get('level')?.choices).to.deep.equal(['debug', 'info']);
  });

  const changes: readonly [string, string, string, string[]][] = [
    ['a reworded description', 'take numbers', 'take some numbers', []],
    ['a new optional argument', '[count]', '[count] [more]', []],
    ['a new choice', '"info"]', '"info", "warn"]', []],
    ['a new required argument', '[count]', '[count] <more>', ['<more> must be given, and was not there']],
    ['a removed argument', ' [count]', '', ['[count] is gone']],
    ['a removed flag', '--dry ', '--try ', ['--dry is gone']],
    ['a removed short form', '-n, --many', '    --many', ['--many is no longer -n']],
    ['a renamed variable', 'SEQSVR_MANY', 'SEQSVR_COUNT', ['--many is no longer set by SEQSVR_MANY']],
    ['another default', 'default: "info"', 'default: "debug"', ['--level is no longer \'default: "info"\'']],
    ['a removed choice', '"debug", ', '', ['--level no longer takes debug']],
    ['a newly required flag', '[string]', '[string] [required]', ['--many must be given now']],
  ];
  for (const [what, from, to, lost] of changes) {
    it(`reports ${lost.length === 0 ? 'nothing' : 'something'} as lost after ${what}`, () => {
      expect(PAGE).to.include(from);
      expect(lostSince(readHelp(PAGE), readHelp(PAGE.replace(from, to)))).to.deep.equal(lost);
    });
  }
});

describe('lostFields', () => {
  const before = { name: 'text', 'lag?': 'number', seq: 'uint64?', nodes: [{ id: 'number' }] } as const;
  const rows: readonly [string, Parameters<typeof lostFields>[1], string[]][] = [
    ['reports nothing for an unchanged shape', before, []],
    ['accepts new fields and newly required fields', { ...before, lag: 'number', seq: 'uint64', zone: 'text' }, []],
    ['reports a removed field', { ...before, nodes: [{}] }, ['X.nodes[].id is gone']],
    ['reports a changed type', { ...before, name: 'number' }, ['X.name was text, and is number']],
    ['reports a field that became optional', { ...before, name: 'text?' }, ['X.name was text, and is text?']],
    [
      'reports a list that became optional',
      { name: 'text', seq: 'uint64', lag: 'number', 'nodes?': before.nodes },
      ['X.nodes may be absent now'],
    ],
  ];
  for (const [what, now, lost] of rows) it(what, () => expect(lostFields(before, now, 'X')).to.deep.equal(lost));
});
