import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { DEFAULT_ADVANCE_LIMITS } from '../../../src/alloc/api/limits.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { type AllocConfig, loadConfig, parseConfig, type StoreConfig } from '../../../src/config/config.ts';
import { CONFIG_SCHEMAS } from '../../../src/config/schema.ts';

const CLUSTER = '0123456789abcdef0123456789abcdef';
const STORE = `
role: store
name: a
cluster: '${CLUSTER}'
nodeId: 1
dataDir: /data/a
listen: 127.0.0.1:1
peerListen: 127.0.0.1:2
members: [{ id: 1, name: a, peerAddress: '127.0.0.1:2', address: '127.0.0.1:1' }]
`;
const ALLOC = `
role: alloc
name: b
listen: 127.0.0.1:3
stores: ['127.0.0.1:1']
`;

/** The text with one top-level line replaced, or added. */
function withLine(text: string, line: string): string {
  const key = line.slice(0, line.indexOf(':'));
  const lines = text.split('\n').filter((old) => !old.startsWith(`${key}:`));
  return [...lines, line].join('\n');
}

function refusalOf(text: string): string {
  try {
    parseConfig(text, 'x.yaml');
  } catch (error) {
    expect(SeqError.is(error, 'INVALID_ARGUMENT'), String(error)).to.equal(true);
    return (error as SeqError).message;
  }
  throw new Error('the config was accepted');
}

describe('config', () => {
  it('applies the defaults to a minimal store config', () => {
    const config = parseConfig(STORE, 'x.yaml') as StoreConfig;
    expect(config).to.deep.equal({
      role: 'store',
      name: 'a',
      cluster: CLUSTER,
      join: false,
      jumpRate: 1_000,
      nodeId: 1,
      dataDir: '/data/a',
      listen: '127.0.0.1:1',
      peerListen: '127.0.0.1:2',
      advertise: '127.0.0.1:1',
      peerAdvertise: '127.0.0.1:2',
      members: [{ id: 1, name: 'a', peerAddress: '127.0.0.1:2', address: '127.0.0.1:1' }],
      geometry: { firstUid: 0n, lastUid: 2n ** 32n - 1n, uidsPerSection: 100_000 },
      lease: { leaseMs: 2600, driftPpm: 85_000, marginMs: 100 },
      leaseInFile: {},
      raiseBy: 10_000n,
      keepLogEntries: 10_000,
      awaitAllocs: 0,
      heartbeatMs: 100,
      electionMinMs: 500,
      electionMaxMs: 1000,
      adminListen: undefined,
      insecure: false,
      tls: undefined,
    });
  });

  it('applies the defaults to a minimal AllocSvr config', () => {
    const config = parseConfig(ALLOC, 'x.yaml') as AllocConfig;
    expect(config).to.deep.equal({
      role: 'alloc',
      name: 'b',
      cluster: undefined,
      listen: '127.0.0.1:3',
      advertise: undefined,
      zone: '',
      stores: ['127.0.0.1:1'],
      renewEveryMs: 300,
      standbyRenewEveryMs: 600,
      workers: undefined,
      raiseAheadMs: 60_000,
      strict: false,
      limits: { operationsPerSecond: 0, numbersPerSecond: 0, burstMs: 1_000, ...DEFAULT_ADVANCE_LIMITS },
      dataDir: undefined,
      httpListen: undefined,
      redisListen: undefined,
      redisIgnoreExpire: false,
      adminListen: undefined,
      insecure: false,
      tls: undefined,
    });
  });

  it('accepts non-loopback addresses with tls, and requires tls.peer for a store', () => {
    const files = (folder: string): string => `ca: /${folder}/ca, cert: /${folder}/crt, key: /${folder}/key`;
    const secured = `tls: {${files('c')}, peer: {${files('p')}}}`;
    const store = parseConfig(
      withLine(withLine(withLine(STORE, "listen: '10.0.0.7:9'"), "peerListen: '10.0.0.7:8'"), secured),
      'x',
    );
    expect(store.tls).to.deep.equal({
      ca: '/c/ca',
      cert: '/c/crt',
      key: '/c/key',
      peer: { ca: '/p/ca', cert: '/p/crt', key: '/p/key' },
      tokens: undefined,
    });
    expect(parseConfig(withLine(withLine(ALLOC, "listen: '10.0.0.7:9'"), `tls: {${files('c')}}`), 'x').tls).to.include({
      ca: '/c/ca',
      peer: undefined,
    });
    expect(refusalOf(withLine(STORE, `tls: {${files('c')}}`))).to.include('tls.peer');
    expect(refusalOf(withLine(ALLOC, 'tls: {ca: /c/ca, cert: /c/crt}'))).to.include('tls.key: is required');
    expect(parseConfig(withLine(withLine(ALLOC, `tls: {${files('c')}}`), "httpListen: '10.0.0.7:9'"), 'x')).to.include({
      httpListen: '10.0.0.7:9',
    });
  });

  it('parses a gateway config, requires a listen address, and rejects unprotected public ones', () => {
    const gateway = "role: gateway\nname: g1\nendpoints: ['s:1']\nadminListen: 127.0.0.1:2\n";
    expect(parseConfig(`${gateway}redisListen: 127.0.0.1:1\n`, 'x')).to.deep.include({
      role: 'gateway',
      endpoints: ['s:1'],
      listen: undefined,
    });
    expect(refusalOf(gateway)).to.include('a gateway needs one of listen, httpListen, redisListen');
    expect(refusalOf(`${gateway}listen: 127.0.0.1:1\nlimits: {rangeMax: 5000}\n`)).to.include("unknown key 'rangeMax'");
    for (const key of ['listen', 'httpListen', 'redisListen'])
      expect(refusalOf(`${gateway}${key}: 10.0.0.7:9\n`)).to.include('without authentication');
  });

  it('accepts non-loopback addresses without TLS only with insecure: true', () => {
    const open = "listen: '10.0.0.7:1'";
    for (const text of [STORE, ALLOC]) {
      for (const key of [
        'listen',
        'adminListen',
        ...(text === STORE ? ['peerListen'] : ['httpListen', 'redisListen']),
      ]) {
        const exposed = withLine(text, `${key}: '10.0.0.7:9'`);
        expect(refusalOf(exposed))
          .to.match(new RegExp(`^x\\.yaml:\\d+: ${key}: others can reach 10.0.0.7:9`))
          .and.to.include('insecure: true');
        expect(parseConfig(withLine(exposed, 'insecure: true'), 'x')).to.include({
          [key]: '10.0.0.7:9',
          insecure: true,
        });
      }
      for (const host of ['127.9.9.9', 'localhost', '[::1]']) {
        expect(parseConfig(withLine(text, `listen: '${host}:1'`), 'x').listen).to.equal(`${host}:1`);
      }
    }
    expect(refusalOf(withLine(withLine(ALLOC, open), 'insecure: maybe'))).to.include('true or false');
  });

  it('reads 64-bit uids as text, exactly', () => {
    const config = parseConfig(
      `${STORE}\ngeometry: { firstUid: '18446744073709551000', lastUid: '18446744073709551615', uidsPerSection: 7 }`,
      'x',
    );
    expect((config as StoreConfig).geometry).to.deep.equal({
      firstUid: 18446744073709551000n,
      lastUid: 18446744073709551615n,
      uidsPerSection: 7,
    });
  });

  it('reads drift as a percentage, as ppm and as a bare number of ppm', () => {
    for (const drift of ["'0.5%'", "'5000ppm'", '5000']) {
      expect((parseConfig(withLine(STORE, `drift: ${drift}`), 'x') as StoreConfig).lease.driftPpm, drift).to.equal(
        5000,
      );
    }
  });

  it('extends the default lease to fit election, but rejects an explicit lease that is too short', () => {
    const leaseFor = (election: string): number =>
      (parseConfig(withLine(STORE, `election: ${election}`), 'x.yaml') as StoreConfig).lease.leaseMs;
    expect(['300ms', '500ms', '700ms', '749ms', '5s', '1m'].map(leaseFor)).to.deep.equal([
      2_600, 2_600, 3_400, 3_596, 20_600, 240_600,
    ]);
    expect(() => parseConfig(`${STORE}\nelection: 700ms\nlease: 2600ms`, 'x.yaml')).to.throw('two election rounds');
  });

  it('applies an explicit renewEvery to a standby too', () => {
    expect(parseConfig(withLine(ALLOC, 'renewEvery: 300ms'), 'x.yaml')).not.to.have.property('standbyRenewEveryMs');
  });

  it('records only the explicitly set lease terms in leaseInFile', () => {
    const said = (lines: string) => (parseConfig(`${STORE}\n${lines}`, 'x.yaml') as StoreConfig).leaseInFile;
    expect(said('lease: 3s\nleaseMargin: 100ms')).to.deep.equal({ leaseMs: 3_000, marginMs: 100 });
    expect(said('drift: 1%')).to.deep.equal({ driftPpm: 10_000 });
  });

  it('loads the shipped store.yaml and alloc.yaml, whose values equal the defaults', () => {
    const store = loadConfig('deploy/config/store.yaml') as StoreConfig;
    const bare = parseConfig(STORE, 'x.yaml') as StoreConfig;
    for (const key of [
      'geometry',
      'lease',
      'raiseBy',
      'keepLogEntries',
      'awaitAllocs',
      'heartbeatMs',
      'electionMinMs',
    ] as const)
      expect(store[key], key).to.deep.equal(bare[key]);
    const alloc = loadConfig('deploy/config/alloc.yaml') as AllocConfig;
    for (const key of ['renewEveryMs', 'raiseAheadMs', 'strict'] as const)
      expect(alloc[key], key).to.equal((parseConfig(ALLOC, 'x') as AllocConfig)[key]);
  });

  it('lists every schema key in the shipped store.yaml and alloc.yaml', () => {
    // A key that does nothing unless given is there too, commented out.
    const keysOf = (file: string): string[] =>
      [...readFileSync(file, 'utf8').matchAll(/^(?:# )?([a-zA-Z]+):/gm)].map(([, key]) => key as string);
    for (const role of ['store', 'alloc'] as const)
      expect(keysOf(`deploy/config/${role}.yaml`)).to.have.members(Object.keys(CONFIG_SCHEMAS[role].shape));
  });

  const JOINER =
    `${STORE.replace('nodeId: 1', '').replace('name: a', 'name: d')}join: true\n` +
    'advertise: d:1\npeerAdvertise: d:2';
  it('with join: true accepts advertise addresses, no nodeId and an even number of members', () => {
    const config = parseConfig(JOINER, 'x.yaml') as StoreConfig;
    expect([config.join, config.nodeId, config.advertise, config.peerAdvertise]).to.deep.equal([
      true,
      undefined,
      'd:1',
      'd:2',
    ]);
    const two =
      "members: [{ id: 1, name: a, peerAddress: 'h:2', address: " +
      "'h:1' }, { id: 70000, name: b, peerAddress: 'h:4', address: 'h:3' }]";
    expect((parseConfig(withLine(JOINER, two), 'x.yaml') as StoreConfig).members).to.have.length(2);
  });

  const three = (change: string): string =>
    withLine(
      STORE,
      `members: [{ id: 1, name: a, peerAddress: 'h:2', address: 'h:1' }, { id: ` +
        `2, name: b, peerAddress: 'h:4', address: 'h:3' }, ${change}]`,
    );
  const rows: readonly [string, string, readonly string[]][] = [
    ['an unknown key', `${STORE}\nlaese: 3s`, ["unknown key 'laese'"]],
    [
      'an unknown key of a member',
      three("{ id: 3, name: c, peerAddress: 'h:6', address: 'h:5', zone: z }"),
      ['members.2', "unknown key 'zone'"],
    ],
    ['an unknown key of the geometry', `${STORE}\ngeometry: { first: 1 }`, ['geometry', "unknown key 'first'"]],
    ['no role', 'name: a', ['role', "'store', 'alloc' or 'gateway'"]],
    ['an unknown role', 'role: arbiter', ['role', 'arbiter']],
    ['a missing key', STORE.replace('dataDir: /data/a', ''), ['dataDir', 'is required']],
    ['a missing list', ALLOC.replace(/stores.*/, ''), ['stores']],
    ['an empty list', withLine(ALLOC, 'stores: []'), ['stores', 'at least one']],
    ['a duration without a unit', withLine(STORE, 'lease: 3000'), ['lease', '3000', 'unit']],
    ['an invalid duration', withLine(STORE, 'heartbeat: soon'), ['heartbeat', "'soon'"]],
    ['a name with a space', withLine(ALLOC, "name: 'a b'"), ['name', "'a b'"]],
    ['a cluster id that is a number', withLine(STORE, 'cluster: 12'), ['cluster', '32 hex digits', '12']],
    ['a port out of range', withLine(STORE, 'listen: 127.0.0.1:70000'), ['listen', '70000']],
    ['a wildcard store address', withLine(ALLOC, "stores: ['0.0.0.0:1']"), ['stores.0', 'wildcard']],
    ['a wildcard listen without advertise', withLine(ALLOC, 'listen: 0.0.0.0:1'), ['advertise', 'wildcard']],
    [
      'an advertise address that differs from members',
      withLine(STORE, 'advertise: h:9'),
      ['advertise', 'h:9', '127.0.0.1:1'],
    ],
    ['a nodeId that is not in members', withLine(STORE, 'nodeId: 2'), ['nodeId', '2']],
    ['a name that is not the member’s', withLine(STORE, 'name: c'), ['name', "'a'", "'c'"]],
    ['an empty members list', withLine(STORE, 'members: []'), ['1, 3 or 5', '0']],
    ['two founding members', three(''), ['x.yaml:10: members', '1, 3 or 5', 'got 2']],
    ['a member twice', three("{ id: 2, name: c, peerAddress: 'h:6', address: 'h:5' }"), ['id', '2 twice']],
    ['a uid that is no whole number', `${STORE}\ngeometry: { lastUid: 1.5 }`, ['geometry.lastUid', '1.5']],
    ['a firstUid above lastUid', `${STORE}\ngeometry: { firstUid: 2, lastUid: 1 }`, ['2..1']],
    ['too many sections', `${STORE}\ngeometry: { uidsPerSection: 1 }`, ['1000000 sections']],
    ['raiseBy 0', withLine(STORE, 'raiseBy: 0'), ['raiseBy', '[1, ', 'got 0']],
    ['a lease below the minimum', withLine(STORE, 'lease: 10ms'), ['lease: must be 50ms', '10ms']],
    ['a lease that two election rounds outlast', withLine(STORE, 'lease: 2s'), ['2000ms <= 2 x 1000ms']],
    ['heartbeats that do not fit into an election', withLine(STORE, 'heartbeat: 200ms'), ['200ms x 3 > 500ms']],
    ['drift beyond the bound', withLine(STORE, 'drift: 30%'), ['drift', '300000']],
    ['an admin port that is no address', withLine(ALLOC, 'adminListen: 7092'), ['adminListen', '7092']],
    ['a raiseAhead below 5s', withLine(ALLOC, 'raiseAhead: 4s'), ['raiseAhead', '5s to 10m']],
    ['a raiseAhead above 10m', withLine(ALLOC, 'raiseAhead: 1h'), ['raiseAhead', '5s to 10m']],
    ['a renewal interval of zero', withLine(ALLOC, 'renewEvery: 0ms'), ['renewEvery', '10ms to 1m']],
    ['a founding store without an id', withLine(STORE, 'nodeId:'), ['nodeId', 'is required', 'join: true']],
    ['join that is neither true nor false', withLine(STORE, 'join: 1'), ['join', 'true or false', '1']],
    ['join: true with a nodeId', withLine(JOINER, 'nodeId: 4'), ['nodeId', 'picks its own id', '4']],
    [
      'join: true without advertise',
      withLine(JOINER, 'advertise:')
        .replace('advertise:\n', '')
        .replace(/\nadvertise:$/, ''),
      ['advertise', 'join: true'],
    ],
    [
      'join: true without peerAdvertise',
      withLine(JOINER, 'peerAdvertise:').replace(/\npeerAdvertise:$/, ''),
      ['peerAdvertise', 'join: true'],
    ],
    ['join: true with no members', withLine(JOINER, 'members: []'), ['members', '1 to 16', '0']],
    ['a file that is not YAML', 'role: [', ['is not YAML']],
    ['a self-referencing role', 'role: &a [*a]', ['role', 'an object']],
    ['an unresolved YAML alias', `${ALLOC}\nzone: *nowhere`, ['is not YAML', 'Unresolved alias']],
    ['an unknown YAML tag', `${ALLOC}\nzone: !!rack r1`, ['is not YAML', 'Unresolved tag']],
    ['a key twice', `${ALLOC}\nname: c`, ['is not YAML', 'unique']],
  ];
  for (const [what, text, words] of rows) {
    it(`rejects ${what}, and reports the file and the cause`, () => {
      const message = refusalOf(text);
      for (const word of ['x.yaml', ...words]) expect(message).to.include(word);
    });
  }

  it('reports several problems in one error', () => {
    expect(refusalOf(withLine(withLine(ALLOC, 'listen: 1'), 'renewEvery: 1')).split('\n')).to.have.length(2);
  });

  it('throws with the path when the file is missing', () => {
    expect(() => loadConfig('/nowhere/x.yaml')).to.throw(SeqError, "'/nowhere/x.yaml' cannot be read");
  });
});
