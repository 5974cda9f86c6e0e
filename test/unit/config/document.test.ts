import { expect } from 'chai';
import { examineConfig } from '../../../src/config/config.ts';
import { ConfigDocument, formatProblem, SETTINGS_CHARS_MAX } from '../../../src/config/document.ts';

const STORE = `# a store
role: store
name: a
cluster: '0123456789abcdef0123456789abcdef'
nodeId: 1
dataDir: /data/a
listen: 127.0.0.1:1
peerListen: 127.0.0.1:2
members:
  - id: 1
    name: a
    peerAddress: 127.0.0.1:2
    address: 127.0.0.1:1
`;

const problemsOf = (text: string): string[] => examineConfig(text, 's.yaml').problems.map(formatProblem);

describe('config document', () => {
  it("lineOf returns the line of a key, of a list item, or of a missing key's parent", () => {
    const document = new ConfigDocument(STORE, 's.yaml');
    expect(
      [['role'], ['members'], ['members', 0], ['members', 0, 'address'], ['members', 0, 'zone'], ['lease']].map(
        (path) => document.lineOf(path),
      ),
    ).to.deep.equal([2, 9, 10, 13, 10, 2]);
    expect(new ConfigDocument('', 'x').lineOf(['role'])).to.equal(undefined);
  });

  it('lineOf follows an alias to the anchored value', () => {
    expect(new ConfigDocument('a: &here\n  b: 1\nc: *here\n', 'x').lineOf(['c', 'b'])).to.equal(2);
  });

  for (const [text, limit] of [
    [`a: &a 1\nb: [${'*a,'.repeat(10_000)}]\n`, '100 aliases'],
    ['#\n'.repeat(500_000), '10000 lines'],
  ] as const)
    it(`refuses a file with more than ${limit} without parsing it`, () => {
      expect(problemsOf(text)).to.deep.equal([`s.yaml: has more than ${limit}: is it a config file?`]);
    });

  const rows: readonly [string, string, readonly string[]][] = [
    [
      'a duration without a unit',
      `${STORE}lease: 3000\n`,
      ["s.yaml:14: lease: a duration must be a number with a unit, such as '500ms', '2s' or '5m', got 3000"],
    ],
    [
      'unknown keys, with a suggestion for a typo',
      `${STORE}laese: 3s\nsomething: 1\n`,
      [
        "s.yaml:14: unknown key 'laese'; did you mean lease?; unknown keys are refused so that typos are noticed",
        "s.yaml:15: unknown key 'something'; unknown keys are refused so that typos are noticed",
      ],
    ],
    [
      'an unknown key of a member',
      STORE.replace('    address', '    adress'),
      [
        's.yaml:10: members.0.address: is required',
        "s.yaml:13: members.0: unknown key 'adress'; did you mean address?; " +
          'unknown keys are refused so that typos are noticed',
      ],
    ],
    [
      'a lease too short for election',
      `${STORE}\nlease: 2s\n`,
      [
        's.yaml:15: lease: a lease must outlast two election rounds: ' +
          'lease 2000ms <= 2 x 1000ms; lengthen lease or shorten election',
      ],
    ],
    [
      'a heartbeat too long for election',
      `${STORE}heartbeat: 200ms\n`,
      ['s.yaml:14: heartbeat: must be at least 1ms, and 3 of them must fit in election: 200ms x 3 > 500ms'],
    ],
    [
      'a firstUid above lastUid',
      `${STORE}geometry: { firstUid: 2, lastUid: 1 }\n`,
      ['s.yaml:14: geometry: a set must have 0 <= firstUid <= lastUid <= 18446744073709551615, got 2..1'],
    ],
    [
      'a name that differs from the entry in members',
      STORE.replace('name: a', 'name: b'),
      ["s.yaml:3: name: must be that of member 1, 'a', got 'b'"],
    ],
    [
      'an unprotected non-loopback address',
      STORE.replace('listen: 127.0.0.1:1', 'listen: 10.0.0.1:1'),
      [
        's.yaml:7: listen: others can reach 10.0.0.1:1 without authentication: ' +
          'set tls, use a loopback address, or set insecure: true',
      ],
    ],
    ['invalid YAML', 'role: store\nname: [\n', ['s.yaml:3: is not YAML: ']],
    [
      'an unquoted IPv6 address and wildcard, plus other errors',
      STORE.replace('listen: 127.0.0.1:1', 'listen: [::1]:1 # [::1]:5').replace(
        'peerListen: 127.0.0.1:2',
        'peerListen: *:2',
      ) + 'lease: 3000\n',
      [
        "s.yaml:7: is not YAML: YAML reads brackets as a list; put the address in quotes: '[::1]:1'",
        "s.yaml:8: is not YAML: Unresolved alias; put a value that begins with a star in quotes: '*:2'",
        's.yaml:8: peerListen: others can reach *:2 without authentication',
        's.yaml:14: lease: a duration must be a number with a unit',
      ],
    ],
    [
      'unquoted IPv6 addresses in a list',
      "role: alloc\nname: b\nlisten: '[::1]:3'\nstores: [[::1]:1, '[::1]:2', [fe80::1]:4]\n",
      [
        "s.yaml:4: is not YAML: YAML reads brackets as a list; put the address in quotes: '[::1]:1'",
        "s.yaml:4: is not YAML: YAML reads brackets as a list; put the address in quotes: '[fe80::1]:4'",
      ],
    ],
    [
      'a duplicate key, a Windows path and an empty block, plus other errors',
      `${STORE}lease: 3s\nlease: 4s\ntls:\ndrift: 90%\nadminListen: "C:\\data"\n`,
      [
        's.yaml:15: is not YAML: Map keys must be unique',
        's.yaml:16: tls: must have keys of its own, indented below it',
        's.yaml:17: drift: ',
        's.yaml:18: is not YAML: Invalid escape sequence \\d; put the value in single quotes',
        's.yaml:18: adminListen: an address must be host:port',
      ],
    ],
    [
      'tab indentation',
      `${STORE}tls:\n\tca: x\n`,
      ['s.yaml:15: is not YAML: Tabs are not allowed as indentation; indent with spaces'],
    ],
    [
      'an unquoted colon in a value',
      'role: alloc\nname: a: b\n',
      [
        's.yaml:2: is not YAML: Nested mappings are not allowed in compact mappings; ' +
          "correct the indentation, or put a value that has ': ' in quotes",
      ],
    ],
    [
      'a capitalized Role key, plus other errors',
      STORE.replace('role:', 'Role:').replace('dataDir', 'data_dir') + 'raiseBy: 0\n',
      [
        "s.yaml:2: unknown key 'Role'; did you mean role?",
        "s.yaml:6: unknown key 'data_dir'; did you mean dataDir?",
        's.yaml:2: dataDir: is required',
        's.yaml:14: raiseBy: must be a whole number',
      ],
    ],
    [
      'an unknown role, plus other errors',
      STORE.replace('role: store', 'role: Store') + 'raiseBy: 0\n',
      [
        "s.yaml:2: role: must be 'store', 'alloc' or 'gateway', got 'Store'",
        's.yaml:14: raiseBy: must be a whole number',
      ],
    ],
    [
      'several violated cross-key rules',
      `${STORE.replace('  - id: 1', '  - id: 2')}heartbeat: 200ms\nlease: 2s\n` +
        'geometry: { firstUid: 2, lastUid: 1 }\nadminListen: 10.0.0.1:1\n',
      [
        's.yaml:5: nodeId: must be the id of one of the members, got 1',
        's.yaml:14: heartbeat: ',
        's.yaml:15: lease: a lease must outlast two election rounds',
        's.yaml:16: geometry: ',
        's.yaml:17: adminListen: others can reach 10.0.0.1:1',
      ],
    ],
  ];
  it('treats non-breaking spaces as spaces', () => {
    expect(
      problemsOf(STORE.replace('name: a', 'name:\u00A0a').replaceAll('    ', '\u00A0\u00A0\u00A0\u00A0')),
    ).to.deep.equal([]);
  });

  it('reports only 10 problems for a file with 50 invalid lines', () => {
    expect(problemsOf('error: this: that\n'.repeat(50))).to.have.length(10);
  });

  it('limits the size of a file without counting comment lines, whatever their line ending', () => {
    const comment = `# ${'x'.repeat(SETTINGS_CHARS_MAX)}`;
    for (const ending of ['\n', '\r\n'])
      expect(problemsOf(`${comment}\n${STORE}${comment}`.replaceAll('\n', ending))).to.deep.equal([]);
    expect(problemsOf(`${STORE}zone: ${'x'.repeat(SETTINGS_CHARS_MAX)}\n`).join()).to.include('characters of settings');
  });

  it('accepts a quoted integer', () => {
    expect(problemsOf(STORE.replace('nodeId: 1', "nodeId: '1'"))).to.deep.equal([]);
  });

  for (const [what, text, wanted] of rows) {
    it(`reports the file, line and cause for ${what}`, () => {
      const found = problemsOf(text);
      expect(found).to.have.length(wanted.length);
      for (const line of wanted)
        expect(
          found.some((one) => one.startsWith(line)),
          `${line}\n--- got\n${found.join('\n')}`,
        ).to.equal(true);
    });
  }
});
