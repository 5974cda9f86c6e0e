import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { type AllocConfig, examineConfig, type StoreConfig } from '../../../src/config/config.ts';
import { formatProblem } from '../../../src/config/document.ts';
import { pathsBelow } from '../../harness/platform.ts';
import { projectRoot } from '../../harness/project-root.ts';

const STORE: Readonly<Record<string, string>> = {
  role: 'store',
  name: 'a',
  cluster: "'0123456789abcdef0123456789abcdef'",
  nodeId: '1',
  dataDir: '/data/a',
  listen: '127.0.0.1:1',
  peerListen: '127.0.0.1:2',
  members: "[{ id: 1, name: a, peerAddress: '127.0.0.1:2', address: '127.0.0.1:1' }]",
  insecure: 'true',
};
const ALLOC: Readonly<Record<string, string>> = {
  role: 'alloc',
  name: 'b',
  listen: '127.0.0.1:3',
  stores: "['127.0.0.1:1']",
  insecure: 'true',
};
const textOf = (settings: Readonly<Record<string, string>>): string =>
  Object.entries(settings)
    .map(([key, value]) => `${key}: ${value}\n`)
    .join('');
const examine = (settings: Readonly<Record<string, string>>) => examineConfig(textOf(settings), 'x.yaml');

describe('config warnings', () => {
  /** What a file says, and what a warning about it names; null: it means what it says. */
  const rows: readonly [Readonly<Record<string, string>>, string, string, string | null][] = [
    [STORE, 'drift', '0.01', "got 0.01; write the unit, such as '1%'"],
    [STORE, 'drift', '1', 'got 1; write the unit'],
    [STORE, 'drift', '10.000ppm', 'write 10ppm or 10000ppm'],
    [STORE, 'drift', '10000', null],
    [STORE, 'drift', '0', null],
    [STORE, 'drift', '0.5%', null],
    [STORE, 'raiseBy', '10.000', 'is read as 10, got 10.000; write 10 or 10000'],
    [STORE, 'keepLogEntries', '10.000', 'write 10 or 10000'],
    [STORE, 'keepLogEntries', '10.0', null],
    [STORE, 'geometry', '{ firstUid: 100.000 }', 'geometry.firstUid: is read as 100'],
    [STORE, 'leaseMargin', '1.000ms', 'write 1ms or 1000ms'],
    [STORE, 'lease', '3.500s', null],
    [STORE, 'dataDir', '~/seqsvr/n1', "a folder called '~' and not a home"],
    [STORE, 'dataDir', './~/seqsvr', null],
    [STORE, 'dataDir', '/data/a~', null],
    [STORE, 'dataDir', '$HOME/seqsvr', 'variables are not expanded'],
    [STORE, 'dataDir', '"%APPDATA%/seqsvr"', 'variables are not expanded'],
    [STORE, 'dataDir', '/srv/Z\uFFFDrich', 'save the file as UTF-8'],
    [STORE, 'dataDir', '/srv/Zürich', null],
    [STORE, 'tls', '{ ca: ~/ca.crt, cert: c, key: k, peer: { ca: a, cert: c, key: k } }', 'tls.ca: names a folder'],
    [ALLOC, 'advertise', '${HOSTNAME}:26620', "got '${HOSTNAME}:26620'; write the host itself"],
    [ALLOC, 'advertise', '"%COMPUTERNAME%:1"', 'write the host itself'],
    [ALLOC, 'advertise', '<host>:1', 'write the host itself'],
    [ALLOC, 'advertise', '10.0.0.256:1', "'10.0.0.256' is neither a host name nor an IP address"],
    [ALLOC, 'advertise', 'a/b:1', 'is neither a host name'],
    [ALLOC, 'advertise', "'[1:2]:1'", 'is neither a host name'],
    [ALLOC, 'advertise', 'alloc_1.example:1', null],
    [ALLOC, 'advertise', "'[2001:db8::1]:1'", null],
    [ALLOC, 'advertise', 'zürich.example:1', null],
    [ALLOC, 'stores', "['127.0.0.1:1', '$STORE:1']", 'stores.1: is used literally'],
    [ALLOC, 'limits', '{ operationsPerSecond: 50.000 }', 'limits.operationsPerSecond: is read as 50'],
  ];
  for (const [file, key, value, words] of rows) {
    it(`${words === null ? 'are not' : 'are'} issued for ${key}: ${value}`, () => {
      const { config, problems, warnings } = examine({ ...file, [key]: value });
      expect(problems).to.deep.equal([]);
      expect(config).not.to.equal(undefined);
      if (words === null) return expect(warnings).to.deep.equal([]);
      expect(warnings).to.have.length(1);
      const line = Object.keys({ ...file, [key]: value }).indexOf(key) + 1;
      return expect(warnings.map(formatProblem).join())
        .to.include(words)
        .and.to.match(new RegExp(`^x\\.yaml:${line}: ${key}`));
    });
  }

  it('do not change the parsed values', () => {
    const store = examine({ ...STORE, drift: '0.01', raiseBy: '10.000', dataDir: '~/n1' }).config as StoreConfig;
    expect([store.lease.driftPpm, store.raiseBy, store.dataDir]).to.deep.equal([0, 10n, join(process.cwd(), '~/n1')]);
    expect((examine({ ...ALLOC, advertise: '${HOSTNAME}:1' }).config as AllocConfig).advertise).to.equal(
      '${HOSTNAME}:1',
    );
  });

  const member = (address: string): string => `[{ id: 1, name: a, peerAddress: '127.0.0.1:2', address: '${address}' }]`;
  /** Where a founding store listens, where `members` sends the others, and whether they find it there. */
  const ways: readonly [string, string, boolean][] = [
    ['127.0.0.1:1', '127.0.0.1:1', true],
    ['127.0.0.1:1', 'localhost:1', true],
    ['127.0.0.1:1', '127.0.0.1:9', false],
    ['127.0.0.1:1', '10.0.0.1:1', false],
    ['127.0.0.1:1', 'a.example:1', false],
    ['127.0.0.1:0', '127.0.0.1:1', false],
    ['0.0.0.0:1', 'a.example:1', true],
    ['0.0.0.0:1', 'a.example:9', false],
    ['10.0.0.1:1', 'a.example:1', true],
    ['10.0.0.1:1', '10.0.0.1:1', true],
    ['10.0.0.1:1', '10.0.0.2:1', false],
    ['10.0.0.1:1', '127.0.0.1:1', false],
    ['[2001:db8::1]:1', '[2001:db8:0::0:1]:1', true],
  ];
  for (const [listen, address, isFound] of ways) {
    it(`${isFound ? 'are not' : 'are'} issued for listen ${listen} with the member address ${address}`, () => {
      const settings = { ...STORE, listen: `'${listen}'`, members: member(address) };
      const { config, warnings } = examine(settings);
      expect(config).not.to.equal(undefined);
      expect(warnings.map(({ line, key }) => [line, key])).to.deep.equal(isFound ? [] : [[8, 'members.0.address']]);
      // Something forwards: it is said once more, so it is meant.
      expect(examine({ ...settings, advertise: `'${address}'` }).warnings).to.deep.equal([]);
    });
  }

  it('are not issued for any shipped config file', () => {
    const folder = join(projectRoot, 'deploy');
    const files = pathsBelow(folder).filter((name) => /(^|\/)config\/.*\.yaml$/.test(name));
    expect(files).to.include.members(['config/store.yaml', 'config/alloc.yaml']);
    for (const file of files) {
      // The overlay `prod` leaves its cluster id to the operator.
      const text = readFileSync(join(folder, file), 'utf8').replace('YOUR-CLUSTER-ID', '3c'.repeat(16));
      const { problems, warnings } = examineConfig(text, file);
      expect([...problems, ...warnings].map(formatProblem)).to.deep.equal([]);
    }
  });
});
