import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  chownSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  watch,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { expect } from 'chai';
import { readSnapshotFile } from '../../src/store/snapshot/file.ts';
import type { BumpEstimate } from '../../src/store/snapshot/restart-state.ts';
import { findIdentity } from '../../src/store/storage/data-dir.ts';
import { runProgram } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';

const SERVE_LIMIT_MS = 90_000;
const IMAGE_USER = 65_532;

describe('snapshot restore', function () {
  this.timeout(300_000);
  let machines: Machines;
  let highest: bigint;
  let volume: string | undefined;

  beforeEach(async () => {
    machines = await Machines.prepare();
    [highest, volume] = [0n, undefined];
  });
  afterEach(async () => {
    if (volume !== undefined) execFileSync('umount', ['--lazy', volume]);
    await machines.dispose();
  });

  async function expectHigherNumbers(): Promise<void> {
    for (const machine of machines.running.keys()) {
      const seq = await until(`machine ${machine} serves`, SERVE_LIMIT_MS, () => machines.increment(machine));
      expect(seq > highest, violation(`machine ${machine} returned ${seq} after ${highest}`)).to.equal(true);
      highest = seq;
    }
  }

  /** Saves a snapshot, and returns the arguments that name and confirm it in a restore. */
  async function save(name: string): Promise<string> {
    const file = machines.path(name);
    await machines.seqctl(`snapshot save ${file}`);
    return `${file} --confirm ${(await readSnapshotFile(file)).header.clusterId}`;
  }

  describe('of a single node', () => {
    let data: string;
    let snapshot: string;

    beforeEach(async () => {
      data = machines.path('1/data');
      await serve();
      snapshot = await save('first.snap');
      await expectHigherNumbers();
      await machines.kill(1);
    });

    function launch(port = machines.port): ServedNode {
      const node = new ServedNode(['serve', '--data', data, '--port', `${port}`]);
      machines.running.set(1, node);
      return node;
    }

    async function serve(): Promise<void> {
      await launch().logged('processReady');
      await expectHigherNumbers();
    }

    const lineOf = (bump = 'auto'): string => `snapshot restore ${snapshot} --data ${data} --bump ${bump}`;

    async function expectRefusal(line: string, code: number, message: string): Promise<void> {
      const before = readdirSync(data);
      const ran = await runProgram(PROGRAM, line.split(' '));
      expect(ran.stderr).to.include(message);
      expect([ran.code, readdirSync(data)]).to.deep.equal([code, before]);
    }

    function mountVolume(test: Mocha.Context): void {
      if (spawnSync('mount', ['-t', 'tmpfs', 'none', data]).status !== 0) skip(test, 'the test needs to mount a tmpfs');
      volume = data;
      mkdirSync(join(data, 'lost+found'));
    }

    it("fills a new volume with files of the volume's owner", async function () {
      mountVolume(this);
      chownSync(data, IMAGE_USER, IMAGE_USER);
      await machines.offline(lineOf());
      const names = readdirSync(data, { recursive: true, encoding: 'utf8' });
      expect(names.filter((name) => statSync(join(data, name)).uid !== IMAGE_USER)).to.deep.equal(['lost+found']);
      await serve();
    });

    async function restoreByConfig(folder: string): Promise<void> {
      const [config, cluster] = [machines.path('store.yaml'), 'c'.repeat(32)];
      const [listen, peerListen] = [machines.addressOf(1), `127.0.0.1:${machines.port + SERVE_OFFSETS.peers}`];
      const members = [{ id: 1, name: 'store-1', address: listen, peerAddress: peerListen }];
      const store = { role: 'store', name: 'store-1', cluster, nodeId: 1, dataDir: join(data, 'store-1') };
      writeFileSync(config, JSON.stringify({ ...store, listen, peerListen, members }));
      const flags = `--config ${config} --data-dir ${folder} --bump auto --confirm ${cluster}`;
      await machines.offline(`snapshot restore ${machines.path('first.snap')} ${flags}`);
    }

    it('fills a new volume from a config file too', async function () {
      mountVolume(this);
      await restoreByConfig(data);
      await serve();
    });

    it('keeps damaged data and backups, and gives a node that can grow', async () => {
      writeFileSync(join(data, 'store-1/db/CURRENT'), 'damaged');
      mkdirSync(join(data, 'backup'));
      const files = readdirSync(join(data, 'store-1/db'));
      const { oldData } = JSON.parse((await machines.offline(lineOf())).out) as { oldData: string };
      expect(readdirSync(join(oldData, 'db'))).to.deep.equal(files);
      expect(readFileSync(join(oldData, 'db/CURRENT'), 'utf8')).to.equal('damaged');
      expect(readdirSync(data)).to.have.length(4).and.include('backup');
      await serve();
      await machines.seqctl('cluster status');
      await machines.kill(1);
      await machines.init([1], '--adopt', (await findIdentity(join(data, 'store-1')))!.clusterId);
      await machines.start(1);
      await machines.add(2);
      await expectHigherNumbers();
    });

    it('replaces a cluster that started on the empty volume, once it has stopped', async () => {
      rmSync(data, { recursive: true });
      await launch(0).logged('processReady');
      await expectRefusal(lineOf(), 2, 'in use by another seqsvr process');
      await machines.running.get(1)!.stop();
      await expectRefusal(`${lineOf()} --rehearsal`, 2, 'a rehearsal needs a new directory');
      await machines.offline(lineOf());
      await serve();
    });

    it('leaves a directory that serve refuses when it is killed, and can be repeated', async () => {
      rmSync(data, { recursive: true });
      mkdirSync(data);
      const child = spawn(process.execPath, [PROGRAM, ...lineOf().split(' ')], { stdio: 'ignore' });
      const watcher = watch(data, () => child.kill('SIGKILL'));
      await once(child, 'exit');
      watcher.close();
      expect(existsSync(join(data, 'store-1')), 'the restore was interrupted').to.equal(false);
      expect(await launch().ended()).to.equal(5);
      await machines.offline(lineOf());
      await serve();
    });

    it('estimates no bump for a second restore of one snapshot, but does for a newer one', async () => {
      await machines.offline(lineOf());
      await serve();
      await machines.kill(1);
      await expectRefusal(lineOf(), 5, 'was restored after this snapshot');
      await machines.offline(lineOf(`${highest}`));
      await serve();
      snapshot = await save('second.snap');
      await machines.kill(1);
      await machines.offline(lineOf());
      await serve();
    });

    it("refuses --bump auto for another cluster's snapshot, and warns with a given bump", async () => {
      data = machines.path('production');
      await launch().logged('processReady');
      await machines.seqctl('seq advance --key orders --to 50000000');
      await machines.kill(1);
      await expectRefusal(lineOf(), 5, 'is it the right file?');
      expect((await machines.offline(lineOf('3000000000'))).talk).to.match(
        /warning: the snapshot is unrelated.*\nwarning: .*2\^31/,
      );
    });

    async function outgrowSnapshot(to = 50_000_000n): Promise<void> {
      await serve();
      await machines.seqctl(`seq advance --key orders --to ${to}`);
      await expectHigherNumbers();
      await machines.kill(1);
    }

    for (const bump of ['auto', '1'])
      it(`increases --bump ${bump} if its own data has outgrown it`, async () => {
        await outgrowSnapshot();
        const { talk } = await machines.offline(lineOf(bump));
        expect(talk)
          .to.match(/^the jump is increased from \d+ to \d{8}\b/)
          .and.not.include('set add');
        await serve();
      });

    it('says what it has compared the bump with, before it asks for confirmation', async () => {
      const unconfirmed = async () => (await runProgram(PROGRAM, lineOf().split(' '))).stderr;
      expect(await unconfirmed()).to.include(`compared with the data in ${join(data, 'store-1')}`);
      rmSync(data, { recursive: true });
      expect(await unconfirmed()).to.match(/warning: .*compared with no old data.*numbers repeat if an import/);
    });

    const spoil = (pattern: RegExp, change: (bytes: Buffer) => Buffer) => {
      const store = join(data, 'store-1');
      const names = readdirSync(store, { recursive: true, encoding: 'utf8' }).filter((name) => pattern.test(name));
      expect(names).not.to.deep.equal([]);
      for (const path of names.map((name) => join(store, name))) writeFileSync(path, change(readFileSync(path)));
    };

    for (const [what, pattern, change, to] of [
      ['a damaged manifest', /MANIFEST/, (bytes: Buffer) => bytes.fill(0x55, 8, 24), 50_000_000n],
      ['an empty CURRENT, past 2^31', /CURRENT/, () => Buffer.alloc(0), 3_000_000_000n],
      ['a damaged identity', /identity/, (bytes: Buffer) => bytes.subarray(0, 9), 50_000_000n],
      ['lost tables', /\.ldb$/, (bytes: Buffer) => bytes.fill(0x55), 50_000_000n],
    ] as const)
      it(`continues above what it can read from data with ${what}`, async () => {
        await outgrowSnapshot(to);
        spoil(pattern, change);
        expect((await machines.offline(lineOf())).talk).to.match(
          /the jump is increased[^]*is damaged, and what could still/,
        );
        await serve();
      });

    it("continues above a damaged record of LevelDB's log, although the node has been started on it", async () => {
      await outgrowSnapshot();
      // Each block begins with a checksum, which only LevelDB's repair ignores.
      spoil(/\d\.log$/, (bytes) => Buffer.from(bytes.map((byte, at) => (at % 32_768 === 0 ? ~byte : byte))));
      for (let start = 0; start < 2; start += 1) {
        await launch().logged('quarantined');
        await machines.kill(1);
      }
      expect((await machines.offline(lineOf())).talk).to.include('the jump is increased');
      await serve();
    });

    it('explains a zeroed sector in a table, and restores over any', async () => {
      await outgrowSnapshot();
      await serve();
      await machines.kill(1);
      const original = machines.path('original');
      cpSync(data, original, { recursive: true });
      const table = join(
        'store-1/db',
        readdirSync(join(data, 'store-1/db'))
          .sort()
          .findLast((name) => name.endsWith('.ldb'))!,
      );
      const { size } = statSync(join(data, table));
      for (const share of [0, 0.25, 0.5, 0.75, 0.999]) {
        rmSync(data, { recursive: true });
        cpSync(original, data, { recursive: true });
        const at = 512 * Math.floor((share * size) / 512);
        writeFileSync(join(data, table), readFileSync(join(data, table)).fill(0, at, Math.min(size, at + 512)));
        expect((await launch().logged('quarantined'))['reason']).to.include('does not match its checksums');
        await machines.kill(1);
        const { code, stderr } = await runProgram(PROGRAM, lineOf('900000000').split(' '));
        expect(code, stderr).to.equal(0);
        expect(stderr).to.match(/is damaged|could not read/);
      }
      await serve();
    });

    for (const lost of ['store-1', 'store-1/db'])
      it(`continues above the counters that a clean stop has saved, although ${lost} is lost`, async () => {
        await outgrowSnapshot();
        await serve();
        await machines.running.get(1)!.stop();
        rmSync(join(data, lost), { recursive: true });
        expect((await machines.offline(lineOf())).talk).to.match(
          /the jump is increased[^]*warning: [^]*saved at its last stop/,
        );
        await serve();
      });

    it('names the risk, and restores, if it can read nothing', async () => {
      spoil(/db.\w/, (bytes) => bytes.fill(0x55));
      expect((await machines.offline(lineOf())).talk).to.match(
        /could not read the data in .*numbers repeat if an import/,
      );
      await serve();
    });

    it('increases the bump for data that an interrupted restore has set aside', async () => {
      await outgrowSnapshot();
      renameSync(join(data, 'store-1'), join(data, 'replaced-1'));
      await machines.offline(lineOf());
      await serve();
    });

    it("increases the bump for the data in a config's dataDir", async () => {
      await outgrowSnapshot();
      await restoreByConfig(machines.path('restored'));
      data = machines.path('restored');
      await serve();
    });

    it('names a bump that takes counters past 2^31, instead of choosing it', async () => {
      await outgrowSnapshot(3_000_000_000n);
      const { code, stderr } = await runProgram(PROGRAM, lineOf().split(' '));
      expect(code, stderr).to.equal(5);
      await machines.offline(lineOf(/2\^31.*--bump (\d+)/.exec(stderr)![1]));
      await serve();
    });

    it('exceeds the generation of data that was restored under a fast clock', async () => {
      const fastClock = 'data:text/javascript,const{now}=Date;Date.now=()=>now()+864e5';
      const first = execFileSync(process.execPath, [
        '--import',
        fastClock,
        PROGRAM,
        ...`${lineOf('1')} -o json --quiet`.split(' '),
      ]);
      const generationIn = (out: string) => Number((JSON.parse(out) as { newGeneration: string }).newGeneration);
      expect(generationIn((await machines.offline(lineOf('1'))).out)).to.be.above(generationIn(String(first)));
    });

    for (const kind of ['intact', 'damaged'])
      it(`tells the installer of a bundle the bump that ${kind} data on its machine needs`, async () => {
        await outgrowSnapshot();
        if (kind === 'damaged') spoil(/MANIFEST/, (bytes) => bytes.fill(0x55));
        await machines.init([1]);
        const check = async (bump: string) => {
          const flags = `--bump ${bump} --out ${machines.path('nodes')} --release ${machines.path('release.tgz')}`;
          const { out } = await machines.offline(
            `snapshot restore ${snapshot} --hosts ${machines.addressOf(1)} ${flags}`,
          );
          const [restored] = (JSON.parse(out) as { dataDirs: [string] }).dataDirs;
          return runProgram(join(dirname(PROGRAM), 'check-restore.ts'), [dirname(restored), join(data, 'store-1')]);
        };
        const { code, stderr } = await check('auto');
        expect(code, stderr).to.equal(5);
        expect(stderr.includes('is damaged'), stderr).to.equal(kind === 'damaged');
        expect((await check(/--bump (\d+)/.exec(stderr)![1]!)).code).to.equal(0);
      });

    it('does not take the bump of one restore for traffic in the next', async () => {
      await machines.offline(lineOf());
      await serve();
      snapshot = await save('second.snap');
      await machines.kill(1);
      const { out, talk } = await machines.offline(lineOf());
      // A few windows of 10,000 have been opened in a few seconds. The bump was over 10,000,000.
      expect((JSON.parse(out) as { arithmetic: BumpEstimate }).arithmetic.meanPerSecond).to.be.at.most(100_000);
      expect(talk).to.not.include('warning');
    });

    it('warns if bundles are restored from the snapshot of another cluster', async () => {
      await machines.init([1, 2, 3]);
      const hosts = [1, 2, 3].map((machine) => machines.addressOf(machine)).join();
      const flags = `--bump auto --out ${machines.path('nodes')} --release ${machines.path('release.tgz')}`;
      const { talk } = await machines.offline(`snapshot restore ${snapshot} --hosts ${hosts} ${flags}`);
      expect(talk).to.include('warning: the snapshot is unrelated');
    });

    it('makes an old copy of the directory safe', async () => {
      cpSync(data, machines.path('copy'), { recursive: true });
      await serve();
      await machines.kill(1);
      data = machines.path('copy');
      await launch().logged('processReady');
      snapshot = await save('copy.snap');
      await machines.running.get(1)!.stop();
      await machines.offline(lineOf('1000000000'));
      await serve();
    });
  });

  it('rehearses on a single node while three machines keep serving', async () => {
    await machines.init([1, 2, 3]);
    await Promise.all([1, 2, 3].map((machine) => machines.start(machine)));
    await expectHigherNumbers();
    const [data, port] = [machines.path('rehearsal'), await freeServePort()];
    await machines.offline(`snapshot restore ${await save('first.snap')} --data ${data} --bump 5000000 --rehearsal`);
    const node = new ServedNode(['serve', '--data', data, '--port', `${port}`]);
    try {
      await node.logged('processReady');
      const flags = `--timeout 60s --endpoints 127.0.0.1:${port + SERVE_OFFSETS.store}`;
      expect((await machines.offline(`seq next 42 ${flags}`)).out).to.match(/"50\d{5}"/);
      await machines.offline(`cluster status ${flags}`);
      await expectHigherNumbers();
    } finally {
      await node.stop('SIGKILL');
    }
  });

  it('restores three machines from bundles, replaces one, and restores them again at other addresses', async () => {
    await machines.init([1, 2, 3]);
    await Promise.all([1, 2, 3].map((machine) => machines.start(machine)));
    await expectHigherNumbers();
    await machines.restore([1, 2, 3], `${await save('first.snap')} --bump auto`);
    await expectHigherNumbers();
    await machines.kill(1);
    await machines.add(4, '--replaces', machines.addressOf(1), '--yes');
    await expectHigherNumbers();
    await machines.restore([5, 4, 6], `${await save('second.snap')} --bump auto`);
    await expectHigherNumbers();
    await machines.seqctl('cluster can-stop store-4 alloc-4 --wait');
    await machines.seqctl('cluster status');
    expect((await machines.seqctl('policy show')).out).to.match(/"standbys\W+alloc-1\W+alloc-2\W+alloc-4"\s*]/);
    // Machine 1 joins again, although its former node name now belongs to machine 5.
    rmSync(machines.path('1'), { recursive: true });
    await machines.add(1);
    await expectHigherNumbers();
  });
});
