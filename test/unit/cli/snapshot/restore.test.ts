import { X509Certificate } from 'node:crypto';
import { chownSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { expect } from 'chai';
import { packTar } from 'modern-tar';
import { readCopy } from '../../../../src/cli/snapshot/replaced-data.ts';
import { loadConfig } from '../../../../src/config/config.ts';
import { DEFAULT_GEOMETRY } from '../../../../src/model/geometry.ts';
import { findIdentity } from '../../../../src/store/storage/data-dir.ts';
import { CLUSTER_ID, GEOMETRY, INIT, TestReplica } from '../../../harness/fixtures/store.ts';
import { leftUnsynced } from '../../../harness/sync-record.ts';
import { writeSnapshot } from '../../store/snapshot/fixture.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

const BUNDLES = '--out ./nodes --release ./release.tgz';
const CONFIRMED = `--bump auto --confirm ${CLUSTER_ID}`;

describe('snapshot restore', function () {
  this.timeout(30_000);
  let folder: string;
  const at = (...names: string[]): string => join(folder, ...names);
  const listFiles = () => readdirSync(folder, { recursive: true });

  beforeEach(async () => {
    folder = temporaryFolder();
    // This snapshot names no node, so nothing is dialled.
    await writeSnapshot(at('seq.snap'), TestReplica.with());
    await writeRelease(at('release.tgz'), 'restore-');
    await writeRelease(at('old.tgz'), 'install');
    await run(`init --hosts a.example,b.example,c.example --tls ${BUNDLES}`);
  });

  async function run(line: string, expectedCode = 0): Promise<string> {
    const { runProgram } = await import('../../../../src/cli/program.ts');
    const lines: string[] = [];
    const output = { out: () => undefined, talk: (text: string) => void lines.push(text) };
    const args = line.split(' ').map((word) => word.replace('./', `${folder}/`));
    const code = await runProgram(args, { name: 'seqctl', output });
    expect(code, lines.join('\n')).to.equal(expectedCode);
    return lines.join('\n');
  }

  for (const hosts of [['a.example'], ['a.example', 'd.example', 'e.example']])
    it(`gives ${hosts.join()} data, joining configs, tokens and certificates of the old root`, async () => {
      writeFileSync(at('nodes/hosts/a.example/etc/tls/tokens'), '# tokens');
      for (const file of ['store', 'alloc'].map((role) => at(`nodes/hosts/a.example/etc/${role}.yaml`)))
        writeFileSync(file, readFileSync(file, 'utf8').replace(/^tls:/m, 'tls:\n  tokens: /etc/seqsvr/tls/tokens'));
      await run(`snapshot restore ./seq.snap --hosts ${hosts.join()} ${BUNDLES} ${CONFIRMED}`);
      const root = new X509Certificate(readFileSync(at('nodes/tls/admin/ca.crt')));
      const { cluster } = loadConfig(at('nodes/hosts/a.example/etc/store.yaml'));
      for (const [index, host] of hosts.entries()) {
        const own = (path: string): string => at('nodes/hosts', host, path.replace('/etc/seqsvr', 'etc'));
        const [store, alloc] = [loadConfig(own('etc/store.yaml')), loadConfig(own('etc/alloc.yaml'))];
        expect(store).to.deep.include({ cluster, name: `store-${index + 1}`, join: true, geometry: GEOMETRY });
        expect(alloc).to.deep.include({ cluster, stores: hosts.map((name) => `${name}:7071`) });
        expect(await findIdentity(own(`restore-${cluster}/data`))).to.include({
          clusterId: cluster,
          nodeId: index + 1,
        });
        for (const { tls } of [store, alloc]) {
          const certificate = new X509Certificate(readFileSync(own(tls!.cert)));
          expect([certificate.verify(root.publicKey), certificate.checkHost(host)]).to.deep.equal([true, host]);
          expect(readFileSync(own(tls!.tokens!), 'utf8')).to.equal('# tokens');
        }
      }
    });

  it('warns that the tokens which it copies into the bundles may have been revoked', async () => {
    writeFileSync(at('nodes/hosts/a.example/etc/tls/tokens'), `${'ab'.repeat(32)} client orders\n`);
    const config = at('nodes/hosts/a.example/etc/store.yaml');
    writeFileSync(config, readFileSync(config, 'utf8').replace(/^tls:/m, 'tls:\n  tokens: /etc/seqsvr/tls/tokens'));
    const said = await run(`snapshot restore ./seq.snap --hosts d.example ${BUNDLES} ${CONFIRMED}`);
    expect(said).to.match(/warning: the tokens from .* \(for client 'orders'\).*revoked/);
    expect(said).not.to.include('abab');
  });

  it('refuses a folder with the backups of another cluster, until the operator vouches for the file', async () => {
    const [other, clusterId] = [new TestReplica(), 'd'.repeat(32)];
    other.run({ ...INIT, clusterId });
    await writeSnapshot(at('20260101T000000000Z.snap'), other, { clusterId });
    const line = `snapshot restore ./seq.snap --hosts a.example ${BUNDLES} ${CONFIRMED}`;
    const before = listFiles();
    expect(await run(line, 5)).to.match(/nothing was done: .* holds another history .*--ignore-other-histories/);
    expect(listFiles()).to.deep.equal(before);
    expect(await run(`${line} --ignore-other-histories`)).to.match(
      new RegExp(`warning: .* holds another history .*${clusterId}`),
    );
  });

  it('rehearses with --hosts, and lets the bundles replace only the cluster that init wrote there', async () => {
    const staging = loadConfig(at('nodes/hosts/a.example/etc/store.yaml')).cluster;
    await run(`snapshot restore ./seq.snap --hosts a.example ${BUNDLES} ${CONFIRMED} --rehearsal`);
    const restore = at(
      `nodes/hosts/a.example/restore-${loadConfig(at('nodes/hosts/a.example/etc/store.yaml')).cluster}`,
    );
    expect(readFileSync(join(restore, 'replaces'), 'utf8')).to.equal(`${staging}\n`);
    expect(await readCopy(join(restore, 'data'))).to.deep.include({ lineage: [], isRehearsal: true });
    // A rehearsal is no successor, which would need an explicit bump.
    await run(`snapshot restore ./seq.snap --hosts a.example ${BUNDLES} ${CONFIRMED}`);
  });

  it("keeps the real cluster's bundle and data when a rehearsal names its machine", async () => {
    const line = `snapshot restore ./seq.snap --hosts a.example ${BUNDLES} ${CONFIRMED}`;
    await run(line);
    const clusterOf = (bundle: string) => loadConfig(at('nodes/hosts', bundle, 'etc/store.yaml')).cluster;
    const real = clusterOf('a.example');
    await run(`${line} --rehearsal`);
    expect(clusterOf('a.example')).to.equal(real);
    const replaces = at(`nodes/hosts/a.example.rehearsal/restore-${clusterOf('a.example.rehearsal')}/replaces`);
    expect(readFileSync(replaces, 'utf8')).not.to.include(real).and.not.to.include(CLUSTER_ID);
  });

  it('needs an explicit bump to write bundles from the same snapshot again', async () => {
    const line = `snapshot restore ./seq.snap --hosts a.example ${BUNDLES} ${CONFIRMED}`;
    await run(line);
    expect(await run(line, 5)).to.include('was restored after this snapshot');
    expect(await run(line.replace('auto', '900000000000'))).to.include('warning: cluster');
  });

  for (const flags of ['--data ./data', '--data ./new/data', `--hosts a.example,d.example,e.example ${BUNDLES}`])
    it(`syncs every file, directory and owner before it reports success with ${flags}`, async () => {
      const replica = new TestReplica();
      replica.run({ ...INIT, geometry: DEFAULT_GEOMETRY });
      await writeSnapshot(at('node.snap'), replica);
      mkdirSync(at('data'));
      if (process.getuid?.() === 0) chownSync(at('data'), 900, 900);
      const restore = () => run(`snapshot restore ./node.snap ${flags} ${CONFIRMED}`);
      expect(await leftUnsynced(folder, restore)).to.deep.equal([]);
    });

  it('writes nothing if the destination, the bump or the confirmation is wrong', async () => {
    writeFileSync(at('identity.json'), '');
    const before = listFiles();
    for (const [flags, code, message] of [
      [`--data-dir ./data ${CONFIRMED}`, 2, 'give either --data'],
      [`--data ./data --config ./store.yaml ${CONFIRMED}`, 2, 'give either --data'],
      [`--data ./ ${CONFIRMED}`, 2, '--data must be'],
      [`--data ./seq.snap ${CONFIRMED}`, 2, 'not a folder'],
      [`--data ./data ${CONFIRMED}`, 2, 'default geometry'],
      [`--hosts a,b ${BUNDLES} ${CONFIRMED}`, 2, '1, 3 or 5'],
      [`--hosts a,a,b ${BUNDLES} ${CONFIRMED}`, 2, 'must be unique'],
      [`--hosts a --out ./other --release ./release.tgz ${CONFIRMED}`, 2, '--out must be'],
      [`--hosts a --out ./nodes --release ./old.tgz ${CONFIRMED}`, 2, 'an installer that can restore'],
      [`--hosts a ${BUNDLES} --roots ./other ${CONFIRMED}`, 2, 'ca.crt'],
      [`--hosts a ${BUNDLES} --ignore-nodes a:b ${CONFIRMED}`, 2, '--ignore-nodes must be'],
      [`--hosts a ${BUNDLES} --confirm ${CLUSTER_ID}`, 5, 'use --bump auto'],
      [`--hosts a ${BUNDLES} --bump auto --confirm yes`, 5, CLUSTER_ID],
    ] as const)
      expect(await run(`snapshot restore ./seq.snap ${flags}`, code)).to.include(message);
    expect(listFiles()).to.deep.equal(before);
  });
});

/** Every file of the release has the content `body`. */
async function writeRelease(file: string, body: string): Promise<void> {
  const systemd = ['install-bundle.sh', 'seqsvr.service', 'seqsvr-backup.service'];
  const paths = ['SHA256SUMS', ...systemd.map((name) => `deploy/systemd/${name}`)];
  const entries = paths.map((path) => ({ header: { name: `top/${path}`, size: body.length }, body }));
  writeFileSync(file, gzipSync(await packTar(entries)));
}
