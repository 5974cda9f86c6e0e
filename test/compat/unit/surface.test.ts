import { expect } from 'chai';
import { lostSince, readHelp } from '../surface/help-page.js';
import { lostFields } from '../surface/shapes.js';

const PAGE = `seqctl seq take <uid> [count]

take numbers

Options:
  -n, --many   how many neighbouring numbers, and more words than one line has room for [env
               SEQSVR_MANY]                                                     [string]
      --level  of the log                  [choices: "debug", "info"] [default: "info"]
      --dry    change nothing                                 [boolean] [default: false]

See also: seqctl seq next
`;

describe('what a command takes, by its help', () => {
  it('is read with the letters, variables and kinds of its flags', () => {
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
    ['nothing', 'take numbers', 'take some numbers', []],
    ['an argument that may be given', '[count]', '[count] [more]', []],
    ['a choice more', '"info"]', '"info", "warn"]', []],
    ['an argument that must be given', '[count]', '[count] <more>', ['<more> must be given, and was not there']],
    ['an argument less', ' [count]', '', ['[count] is gone']],
    ['a flag less', '--dry ', '--try ', ['--dry is gone']],
    ['a letter less', '-n, --many', '    --many', ['--many is no longer -n']],
    ['another variable', 'SEQSVR_MANY', 'SEQSVR_COUNT', ['--many is no longer set by SEQSVR_MANY']],
    ['another default', 'default: "info"', 'default: "debug"', ['--level is no longer \'default: "info"\'']],
    ['a choice less', '"debug", ', '', ['--level no longer takes debug']],
    ['a flag that must be given', '[string]', '[string] [required]', ['--many must be given now']],
  ];
  for (const [what, from, to, lost] of changes) {
    it(`has lost ${lost.length === 0 ? 'nothing' : 'something'} with ${what}`, () => {
      expect(PAGE).to.include(from);
      expect(lostSince(readHelp(PAGE), readHelp(PAGE.replace(from, to)))).to.deep.equal(lost);
    });
  }
});

describe('the shape of JSON, beside an earlier one', () => {
  const before = { name: 'text', 'lag?': 'number', seq: 'uint64?', nodes: [{ id: 'number' }] } as const;
  const rows: readonly [string, Parameters<typeof lostFields>[1], string[]][] = [
    ['has lost nothing as it was', before, []],
    ['may have more, and always what could be absent', { ...before, lag: 'number', seq: 'uint64', zone: 'text' }, []],
    ['must have each field', { ...before, nodes: [{}] }, ['X.nodes[].id is gone']],
    ['must have each type', { ...before, name: 'number' }, ['X.name was text, and is number']],
    ['must always have what it always had', { ...before, name: 'text?' }, ['X.name was text, and is text?']],
    [
      'must always have a list that it always had',
      { name: 'text', seq: 'uint64', lag: 'number', 'nodes?': before.nodes },
      ['X.nodes may be absent now'],
    ],
  ];
  for (const [what, now, lost] of rows) it(what, () => expect(lostFields(before, now, 'X')).to.deep.equal(lost));
});
