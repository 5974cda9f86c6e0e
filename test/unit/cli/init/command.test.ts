import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { systemRandom } from '../../../../src/base/random.ts';
import { defaultDays } from '../../../../src/cli/cert/command.ts';
import { init, parseNamed } from '../../../../src/cli/init/command.ts';
import { initFiles, type InitOptions } from '../../../../src/cli/init/configs.ts';
import { loadConfig, parseConfig } from '../../../../src/config/config.ts';
import { CONFIG_SCHEMAS } from '../../../../src/config/schema.ts';
import { RefusedError } from '../../../../src/daemon/exit.ts';
import { readTls } from '../../../../src/daemon/tls-files.ts';
import { principalOfAltNames } from '../../../../src/rpc/auth/access.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { expectMode } from '../../../harness/platform.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const OPTIONS: InitOptions = {
  stores: parseNamed('--peers', 'a=10.0.0.1:7071,b=10.0.0.2:7071, c=10.0.0.3:7071'),
  allocs: [],
  clusterId: '0123456789abcdef0123456789abcdef',
  dataRoot: '/var/lib/seqsvr',
  insecure: true,
};

describe('init', () => {
  it('configures the uid range and 0 key slots when newSet is given', () => {
    const newSet = { firstUid: 2n ** 60n, lastUid: 2n ** 60n + 999_999n };
    const [store] = initFiles({ ...OPTIONS, newSet }).map(({ name, text }) => parseConfig(text, name));
    expect(store).to.deep.include({ geometry: { ...newSet, uidsPerSection: 100_000 }, keySlots: 0 });
  });

  it('opens the Redis and HTTP ports of the AllocSvrs only on request', () => {
    const allocOf = (options: InitOptions) => parseConfig(initFiles(options).at(-1)!.text, 'alloc-c');
    const ports = { redisListen: '0.0.0.0:7078', httpListen: '0.0.0.0:7080' };
    expect(allocOf({ ...OPTIONS, hasCallerPorts: true })).to.include(ports);
    expect(Object.values(allocOf(OPTIONS))).not.to.include(ports.redisListen);
  });

  it('rejects a Redis port that another node uses', () => {
    const allocs = parseNamed('--allocs', 'x=10.0.0.1:7084');
    expect(() => initFiles({ ...OPTIONS, allocs, hasCallerPorts: true })).to.throw('10.0.0.1:7071');
  });

  it('listens on IPv4 and IPv6 for a host name', () => {
    const files = initFiles({ ...OPTIONS, stores: parseNamed('--peers', 'a=one.test:7071') });
    const [store, alloc] = files.map(({ name, text }) => parseConfig(text, name));
    expect(store).to.include({ listen: '*:7071', peerListen: '*:7081', adminListen: '*:7171' });
    expect(alloc).to.include({ listen: '*:7091' });
  });

  it('generates a store and an AllocSvr config for each machine, with consistent addresses', () => {
    const configs = initFiles(OPTIONS).map(({ name, text }) => parseConfig(text, name));
    expect(configs.map(({ role, name }) => `${role} ${name}`)).to.deep.equal([
      'store a',
      'store b',
      'store c',
      'alloc alloc-a',
      'alloc alloc-b',
      'alloc alloc-c',
    ]);
    const [first, , , alloc] = configs;
    expect(first).to.include({
      cluster: OPTIONS.clusterId,
      nodeId: 1,
      listen: '0.0.0.0:7071',
      peerListen: '0.0.0.0:7081',
      dataDir: '/var/lib/seqsvr/a',
    });
    expect(first).to.include({ advertise: '10.0.0.1:7071', peerAdvertise: '10.0.0.1:7081', insecure: true });
    expect(alloc).to.deep.include({
      listen: '0.0.0.0:7091',
      advertise: '10.0.0.1:7091',
      stores: ['10.0.0.1:7071', '10.0.0.2:7071', '10.0.0.3:7071'],
    });
  });

  it('gives each node a collision-free admin port, unless hasAdminPorts is false', () => {
    const adminsOf = (change: Partial<InitOptions>) =>
      initFiles({ ...OPTIONS, ...change }).map(({ name, text }) => parseConfig(text, name).adminListen);
    const stores = parseNamed('--peers', 'a=127.0.0.1:7000,b=127.0.0.1:7100,c=127.0.0.1:7001');
    expect(adminsOf({ stores })).to.deep.equal([7099, 7200, 7101, 7119, 7220, 7121].map((port) => `127.0.0.1:${port}`));
    expect([...new Set(adminsOf({ hasAdminPorts: false }))]).to.deep.equal([undefined]);
  });

  it('writes every schema key to each file, with unset keys as commented defaults', () => {
    for (const { role, text } of initFiles(OPTIONS)) {
      const keys = [...text.matchAll(/^(?:# )?([a-zA-Z]+):(?: |$)/gm)].map(([, key]) => key);
      expect(keys).to.include.members(Object.keys(CONFIG_SCHEMAS[role].shape));
    }
    const [store] = initFiles(OPTIONS);
    expect(store?.text).to.include('# drift: 8.5%').and.to.include('#   uidsPerSection: 100000');
  });

  it('listens on loopback and needs no --insecure when all peers are loopback addresses', () => {
    const files = initFiles({ ...OPTIONS, stores: parseNamed('--peers', 'a=127.0.0.1:7071'), insecure: false });
    expect(parseConfig(files[0]?.text ?? '', 'a')).to.include({ listen: '127.0.0.1:7071', insecure: false });
  });

  const rows: readonly [string, Partial<InitOptions>, string][] = [
    ['two stores', { stores: parseNamed('--peers', 'a=h:1,b=h:2') }, '--peers must name 1, 3 or 5 stores, got 2'],
    ['a name twice', { stores: parseNamed('--peers', 'a=h:1,b=h:2,a=h:3') }, 'a unique name, got a twice'],
    ['colliding ports', { stores: parseNamed('--peers', 'a=h:1,b=h:11,c=h:30') }, 'unique addresses, got h:11 twice'],
    ['a derived port above 65535', { stores: parseNamed('--peers', 'a=h:65530') }, 'past 65535'],
    ['public ports without TLS or --insecure', { insecure: false }, 'others can reach 10.0.0.1:7071'],
  ];
  for (const [what, change, words] of rows)
    it(`refuses ${what}`, () => expect(() => initFiles({ ...OPTIONS, ...change })).to.throw(words));

  it('rejects a --peers entry that is not NAME=HOST:PORT', () => {
    for (const text of ['h:1', 'a=h', 'a=h:0', 'a b=h:1', '=h:1', 'a=h:1,'])
      expect(() => parseNamed('--peers', text), text).to.throw();
  });

  describe('on disk', () => {
    const folder = temporaryFolder();
    const to = { output: { out: () => undefined, talk: () => undefined }, random: systemRandom, clock: systemClock };
    const args = {
      ...OPTIONS,
      isTls: false,
      tlsDir: undefined,
      out: join(folder, 'nodes'),
      isDryRun: false,
      output: 'json',
    } as const;

    it('writes nothing on a dry run', async () => {
      expect(await init({ ...args, isDryRun: true }, to)).to.equal(0);
      expect(readdirSync(folder)).to.deep.equal([]);
    });

    it('writes loadable config files, and writes nothing if one already exists', async () => {
      expect(await init(args, to)).to.equal(0);
      expect(readdirSync(args.out)).to.have.length(6);
      expect(loadConfig(join(args.out, 'b.yaml'))).to.include({ name: 'b', nodeId: 2 });
      rmSync(join(args.out, 'a.yaml'));
      writeFileSync(join(args.out, 'c.yaml'), 'mine');
      expect(await failureOf(init(args, to)))
        .to.be.instanceOf(RefusedError)
        .and.have.property('message')
        .that.includes('nothing was written');
      expect(readdirSync(args.out)).not.to.include('a.yaml');
      expect(readFileSync(join(args.out, 'c.yaml'), 'utf8')).to.equal('mine');
    });

    it('with --tls creates the certificates that each config references, issued to that node', async () => {
      const out = join(folder, 'secure');
      expect(await init({ ...args, out, isTls: true, insecure: false }, to)).to.equal(0);
      for (const file of readdirSync(out).filter((name) => name.endsWith('.yaml'))) {
        const { name, role, tls } = loadConfig(join(out, file));
        for (const files of [tls, tls?.peer]) {
          if (files === undefined) continue;
          const identity = new TlsIdentity(readTls(files));
          const [own, root] = [identity.material.cert ?? '', identity.material.ca].map(
            (pem) => new X509Certificate(pem),
          );
          expect(principalOfAltNames(own?.subjectAltName)).to.deep.equal({ role, name });
          expect(root && own?.verify(root.publicKey)).to.equal(true);
          expect(own?.checkIP(`10.0.0.${' abc'.indexOf(name.slice(-1))}`)).to.be.a('string');
          expectMode(files.key, 0o600);
        }
        expect(tls?.peer === undefined).to.equal(role === 'alloc');
      }
      const expiryOf = (name: string): string =>
        new X509Certificate(readFileSync(join(out, 'tls', name, `${name}.crt`))).validTo;
      expect(expiryOf('admin')).to.equal(expiryOf('a'));
      const caCert = join(out, 'tls/roots/callers/ca.crt');
      expect(
        (['client', 'admin', 'monitor'] as const).map((role) => defaultDays({ role, caCert }, systemClock)),
      ).to.deep.equal([90, 365, 365]);
      const roots = ['callers', 'peers'].map((name) => readFileSync(join(out, 'tls/roots', name, 'ca.crt'), 'utf8'));
      expect(roots[0]).not.to.equal(roots[1]);
      expect(await failureOf(init({ ...args, out, isTls: true, insecure: false }, to)))
        .to.be.instanceOf(RefusedError)
        .and.have.property('message')
        .that.includes('nothing was written');
    });

    it('rejects --tls with --insecure, --tls-dir without --tls, and a node named admin', async () => {
      const out = join(folder, 'none');
      expect(await failureOf(init({ ...args, out, isTls: true }, to)))
        .to.have.property('message')
        .that.includes('--tls and --insecure cannot be used together');
      expect(await failureOf(init({ ...args, out, tlsDir: '/etc' }, to)))
        .to.have.property('message')
        .that.includes('--tls-dir requires --tls');
      const stores = parseNamed('--peers', 'admin=10.0.0.1:7071');
      expect(await failureOf(init({ ...args, out, isTls: true, insecure: false, stores }, to)))
        .to.have.property('message')
        .that.includes('a node must not be named roots or admin');
      expect(readdirSync(folder)).not.to.include('none');
    });
  });
});

function failureOf(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    () => undefined,
    (error: unknown) => error,
  );
}
