import { existsSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { run } from '../harness/processes/run.ts';
import { need } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { RELEASES } from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { buildArchive } from './container.ts';
import { needDebianRoot } from './debian-root.ts';
import { Engine, STEP_LIMIT_MS, systemFolder } from './engine.ts';
import { containerScripts, scriptsOf, VERSION } from './manual.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const [SET_UP = '', BACK_UP = '', RESTORE = ''] = containerScripts();
const [, START = '', CREATE = ''] = SET_UP.split('\n');
const [COMPOSE_BACK_UP = '', COMPOSE_RESTORE = '', CLUSTER_RESTORE = ''] = scriptsOf('With Compose', [
  'deploy/README.md',
]);
const [, HAND_OVER = ''] = /`sudo (install .*?)`/.exec(readFileSync(join(projectRoot, 'deploy/README.md'), 'utf8'))!;
/** The manual of 0.6.0 told operators to schedule this. */
const OLD_BACK_UP = 'docker exec NAME seqctl snapshot schedule --dir /tmp --once && docker cp NAME:/tmp/. old-backup';
const PREVIOUS = RELEASES.at(-1)!;
const LOAD_IMAGE = 'docker load </dev/vdc; docker tag seqsvr seqsvr:local';
const CLUSTERS = [
  { home: 'deploy/compose/small', service: 'node', dataDir: 'store-$n', count: 3 },
  { home: 'deploy/compose', service: 'store', dataDir: 'data', count: 6 },
];
const NEW_ID = 'ab'.repeat(16);

let engine: Engine;

// The release leaves out the tests that are marked as long. `npx mocha test/machines/docker.test.ts` runs all.
describe('Docker in an emulated machine', function () {
  this.timeout(2 * STEP_LIMIT_MS).bail(true);
  let folder: string | undefined;

  before(async function () {
    if (process.arch !== 'x64') skip(this, 'the guest needs a host with x64');
    for (const tool of ['buildah', 'qemu-system-x86_64', 'qemu-img', 'mkfs.ext4', 'apt-get']) need(this, tool);
    needDebianRoot(this);
    folder = temporaryFolder();
    const [deploy, image] = [join(folder, 'deploy.tar'), join(folder, 'image.tar')];
    await run(['tar', '-cf', deploy, 'deploy']);
    buildArchive({ checkout: projectRoot, file: image });
    // The guest has the base layer already, and would take a minute to unpack it again.
    const [baseLayer] = JSON.parse(await run(['tar', '-xOf', image, 'manifest.json']))[0].Layers;
    const repack = `mkdir parts; tar -xf image.tar -C parts --exclude ${baseLayer}; tar -cf image.tar -C parts .`;
    await run(['sh', '-ec', repack], { cwd: folder });
    const from = await diskWithPreviousRelease({ folder, baseLayer });
    engine = new Engine({ disk: join(folder, 'disk'), from, archives: [deploy, image] });
    await engine.boot();
    await engine.run('tar -xf /dev/vdb; chmod -R a+rX deploy; docker tag seqsvr seqsvr:previous');
  });
  afterEach(async function () {
    if (this.currentTest?.state === 'failed')
      console.log(await engine.run('docker ps -a; docker ps -aq | xargs -rn1 docker logs --tail 15'));
  });
  after(async () => {
    await engine?.cutPower();
  });

  it(`upgrades the manual's container from ${PREVIOUS.version} without a gap`, async () => {
    await engine.run(START);
    await createIn('docker exec seqsvr');
    expectSeq(await next(), 1n);
    await engine.run(`docker stop seqsvr; docker rm seqsvr; ${LOAD_IMAGE}`);
    await engine.run(`${START} --require-data`);
    expectSeq(await next(), 2n);
    expect(await engine.run('docker exec seqsvr grep version /opt/seqsvr/package.json')).to.include(`"${VERSION}"`);
    await expectHealthy(1);
    expect(await engine.run(CREATE.replace(' -it', ''))).to.include('nothing was changed');
  });

  it('backs it up to the host, and fails if the snapshot does not fit there', async () => {
    const onFullDisk = `mkdir full; mount -t tmpfs -o size=4k full full; cd full; echo >filler; ${BACK_UP}`;
    expect(await engine.run(onFullDisk).catch(messageOf)).to.match(/failed with 1: [^]*ENOSPC/);
    await engine.run(`${BACK_UP}; mv backup/*.snap seq.snap`);
  });

  it('continues without a gap after a reboot (long)', async () => {
    await engine.shutDown();
    await engine.boot();
    expectSeq(await next(), 3n);
  });

  it('restarts it after a crash', () => expectOrderAcross(() => crash('seqsvr')));

  it('restores it, even if the power fails right after the restore', async () => {
    const [stop, restore, start] = (await confirming(RESTORE, 'seqsvr')).split('\n');
    await expectOrderAcross(async () => {
      await engine.run(`${stop}; rm -r /var/lib/docker/volumes/seqsvr/_data/*; sync; ${restore}`);
      await engine.cutPower();
      await engine.boot();
      await engine.run(start!);
    });
  });

  it('continues on a bind mount that belongs to another user', async () => {
    const last = await next();
    await engine.run(`docker stop seqsvr; docker rm seqsvr; cp -r /var/lib/docker/volumes/seqsvr/_data data
      chown -R 1000 data; ${START.replace('-v seqsvr:', '--user 1000 -v "$PWD/data":')}`);
    expectSeq(await next(), last + 1n);
    await engine.run('docker rm --force seqsvr');
  });

  it('runs, backs up and restores the Compose file of one node', async () => {
    const [file, name] = ['deploy/compose/single/docker-compose.yml', 'seqsvr-single-seqsvr-1'];
    await engine.run(`docker compose -f ${file} up -d`);
    await createIn(`docker exec ${name}`);
    expectSeq(await next(), 1n);
    await expectHealthy(1);
    await engine.run(`${OLD_BACK_UP.replaceAll('NAME', name)}; ${HAND_OVER.replace('BACKUP', 'old-backup/*.snap')}`);
    const restore = await confirming(COMPOSE_RESTORE.replaceAll('FILE', file), name);
    await expectOrderAcross(() => engine.run(restore));
    await engine.run(`docker compose -f ${file} down`);
  });

  it('keeps the numbers under Compose through an upgrade, a crash and a reboot (long)', async () => {
    const compose = 'docker compose -f deploy/compose/single/docker-compose.yml';
    await engine.run(`${compose} down --volumes; docker tag seqsvr:previous seqsvr:local; ${compose} up -d`);
    await createIn(`${compose} exec seqsvr`);
    expectSeq(await next(), 1n);
    await engine.run(`${LOAD_IMAGE}; ${compose} up -d`);
    expectSeq(await next(), 2n);
    const name = 'seqsvr-single-seqsvr-1';
    expect(await engine.run(`docker exec ${name} grep version /opt/seqsvr/package.json`)).to.include(`"${VERSION}"`);
    await expectOrderAcross(() => crash(name));
    const last = await next();
    await engine.shutDown();
    await engine.boot();
    expectSeq(await next(), last + 1n);
    await engine.run(`${compose} down --timeout 0`);
  });

  for (const { home, service, dataDir, count } of CLUSTERS)
    describe(`the Compose file of ${count} containers (long)`, () => {
      const file = `${home}/docker-compose.yml`;
      const compose = `docker compose -f ${file}`;
      after(() => engine.run(`${compose} down --timeout 0`));

      it(`is healthy after an upgrade from ${PREVIOUS.version}`, async () => {
        await engine.run(`docker tag seqsvr:previous seqsvr:local; ${compose} up -d`);
        await createIn(`${compose} exec ${service}-1`);
        expectSeq(await next(), 1n);
        await expectOrderAcross(() => engine.run(`${LOAD_IMAGE}; ${compose} up -d`));
        const manifest = await engine.run(`${compose} exec ${service}-3 cat /opt/seqsvr/package.json`);
        expect(JSON.parse(manifest).version).to.equal(VERSION);
        await expectHealthy(count);
      });

      it('restarts after all containers crash', () => expectOrderAcross(() => crash('$(docker ps -q)')));

      it('restarts after a reboot', () => expectOrderAcross(() => engine.shutDown().then(() => engine.boot())));

      it('is backed up and restored', async () => {
        const backUp = COMPOSE_BACK_UP.replace('FILE', file).replace('SERVICE', `${service}-1`);
        await engine.run(`${backUp}; ${HAND_OVER.replace('BACKUP', 'backup/*.snap')}; rm backup/*.snap`);
        const setId = `sed -i -e "1a cluster: '${NEW_ID}'" -e /^cluster:/d ${home}/config/*.yaml`;
        const restore = withConfirmation(CLUSTER_RESTORE, NEW_ID)
          .replaceAll('FILE', file)
          .replace('node-$n', `${service}-$n`)
          .replace('store-$n;', `${dataDir};`);
        await expectOrderAcross(() => engine.run(`${compose} stop; ${setId}; ${restore}`));
        await expectHealthy(count);
      });
    });
});

/** Loading a whole image takes minutes, so the disk is cached. */
async function diskWithPreviousRelease({ folder, baseLayer }: { folder: string; baseLayer: string }): Promise<string> {
  const cached = join(systemFolder(), `${PREVIOUS.version}-${baseLayer.slice(0, 12)}.qcow2`);
  if (existsSync(cached)) return cached;
  const [file, disk] = [join(folder, 'old.tar'), `${cached}.${process.pid}`];
  await run(['sh', '-c', `git archive --prefix old/ ${PREVIOUS.commit} | tar -xC "$0"`, folder]);
  buildArchive({ checkout: join(folder, 'old'), file });
  engine = new Engine({ disk, archives: [file] });
  await engine.boot();
  await engine.run('docker load </dev/vdb');
  await engine.shutDown();
  renameSync(disk, cached);
  return cached;
}

/** `exec` is the command that runs a program in a container of the cluster. */
function createIn(exec: string): Promise<string> {
  return engine.run(`${exec} seqctl cluster create --yes --timeout 5m`);
}

/** Waits with a read, because a repeated allocation could skip a number. */
async function next(): Promise<bigint> {
  const url = 'localhost:7080/v1/uids/42';
  await engine.run(`curl -fsS --retry 90 --retry-delay 1 --retry-all-errors ${url}`);
  return BigInt(JSON.parse(await engine.run(`curl -fsS -X POST ${url}:next`)).seq);
}

async function expectOrderAcross(act: () => Promise<unknown>): Promise<void> {
  const last = await next();
  await act();
  expect((await next()) > last, violation('order')).to.equal(true);
}

async function expectHealthy(count: number): Promise<void> {
  await engine.run('while docker ps | grep -q starting; do sleep 2; done');
  expect((await engine.run('docker ps')).match(/\(healthy\)/g)).to.have.length(count);
}

/** `docker kill` would count as a stop on purpose, after which Docker restarts nothing. */
function crash(name: string): Promise<string> {
  return engine.run(`kill -9 $(docker inspect --format '{{.State.Pid}}' ${name})`);
}

/** Replaces the prompt of a restore with the cluster id of a running container. */
async function confirming(script: string, name: string): Promise<string> {
  const { clusterId } = JSON.parse(await engine.run(`docker exec ${name} cat /var/lib/seqsvr/store-1/identity.json`));
  return withConfirmation(script, clusterId);
}

function withConfirmation(script: string, clusterId: string): string {
  return script.replace(' -it ', ' ').replace('--bump auto', `$& --confirm ${clusterId}`);
}
