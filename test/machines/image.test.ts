import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { expectSeq } from '../harness/expect-seq.ts';
import { readComposeFile } from '../harness/interfaces/compose-file.ts';
import { need } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { scaled } from '../harness/slowdown.ts';
import { eventually, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { buildImage, Container, type ContainerOptions, type Image } from './container.ts';
import { needDebianRoot } from './debian-root.ts';
import { containerScripts, VERSION } from './manual.ts';
import { Site, UNTIL_LIMIT_MS } from './site.ts';

const DATA = '/var/lib/seqsvr';
/** Below the 33 s for which a node with a new address may wait for DNS caches. */
const RETURN_LIMIT_MS = scaled(20_000, { atMostMs: 28_000 });
/** The bit of SIGUSR2 in the masks of /proc/PID/status. The program handles that signal before it loads its modules. */
const SIGUSR2_BIT = 1n << 11n;

let site: Site;
let image: Image;
const containers: Container[] = [];
const [, CREATE] = /exec SERVICE (seqctl cluster create[^`]*)/.exec(readFileSync('deploy/README.md', 'utf8'))!;
const COMPOSE_CREATE = `${CREATE} --yes`;

describe('the image, built by buildah and run without a container engine', function () {
  this.timeout(10 * UNTIL_LIMIT_MS);

  before(async function () {
    need(this, 'buildah');
    needDebianRoot(this);
    site = new Site();
    await site.connect(0);
    image = buildImage(site.home);
  });
  afterEach(async function () {
    if (this.currentTest?.state === 'failed') for (const { log } of containers) console.log(log.slice(-3_000));
    await killAll();
    site.run('rm -rf volume-*');
  });
  after(() => site?.close());

  it('has its own user, the bundle and exactly the locked packages, all readable whatever the umask', async () => {
    const { uid, gid } = statSync(join(image.root, DATA));
    expect([image.User, `${uid}:${gid}`]).to.deep.equal(['65532:65532', '65532:65532']);
    expect(site.run(`cd ${image.root}; find opt/seqsvr etc/seqsvr usr/local/bin ! -perm -o=r`)).to.equal('');
    expect(statSync(join(image.root, 'opt/seqsvr/dist/bundle/main.js')).size).to.be.above(0);
    const { requireLockedPackages } = await import(join(projectRoot, 'scripts/sbom.ts'));
    requireLockedPackages(JSON.parse(site.run(`cat ${image.root}/opt/seqsvr/node_modules/.package-lock.json`)));
  });

  it('serves as the manual says, is unhealthy while frozen, and repeats no number after a stop or a kill', async () => {
    let node = serve();
    await create(node);
    expectSeq(await next(1), 1n);
    for (const program of ['seqctl', image.Entrypoint.join(' ')])
      expect(node.exec(`${program} version`)).to.include(VERSION);
    await eventually('it is healthy', () => node.exec('seqctl cluster status'));
    checkHealth(node);
    node.signal('SIGTERM');
    expect(await exitOf(node)).to.equal(0);

    node = serve();
    expectSeq(await next(1), 2n);
    node.signal('SIGSTOP');
    expect(() => checkHealth(node)).to.throw('/livez');
    await killAll();
    site.run('chown -R 1000:1000 volume-data');
    serve({ user: '1000:1000' });
    expect((await next(1)) > 2n, violation('order')).to.equal(true);
  });

  it('is healthy with an admin port of its own, beside a Kubernetes Service named seqsvr', async () => {
    const environment = { SEQSVR_PORT: 'tcp://10.0.0.9:7070', SEQSVR_ADMIN_PORT: 'tcp://10.0.0.9:7079' };
    for (const flags of [[], ['--admin-port', '9000']]) {
      const node = serve({ command: ['serve', '--data', DATA, ...flags], environment });
      await eventually('it is healthy', () => checkHealth(node));
      await killAll();
    }
  });

  it('serves without a command as the service of a CI job', async () => {
    const [, words = ''] = /command: \[(serve.*)\]/.exec(readFileSync('clients/README.md', 'utf8'))!;
    start({ number: 1, command: words.replaceAll("'", '').split(', '), binds: [] });
    expectSeq(await next(1), 1n);
  });

  it('ends if it is stopped while it loads its modules', async () => {
    const node = serve();
    await eventually('the program has begun', () => {
      const [, mask] = /^SigCgt:\s+(\w+)/m.exec(readFileSync(`/proc/${node.pid}/status`, 'utf8'))!;
      expect(BigInt(`0x${mask}`) & SIGUSR2_BIT).to.equal(SIGUSR2_BIT);
    });
    node.signal('SIGTERM');
    expect(await exitOf(node)).to.be.oneOf([0, 143]);
  });

  it('restores a snapshot onto its own volume', async () => {
    const node = serve();
    await create(node);
    await next(1);
    node.exec(`seqctl ${fromManual(/ seqsvr (snapshot schedule .*)/).replace('/backup', '/tmp')}`);
    const file = node.exec('find /tmp -name *.snap');
    site.run(`cp /proc/${node.pid}/root${file} seq.snap`);
    const { clusterId } = JSON.parse(node.exec(`seqctl snapshot verify ${file} -o json`));
    const last = await next(1);
    await killAll();
    const command = [...fromManual(/ seqsvr (snapshot restore .*)/).split(' '), '--confirm', clusterId];
    const binds = [`${volume('data')}:${DATA}`, `${site.home}/seq.snap:/seq.snap`];
    expect(await exitOf(start({ number: 1, command, binds, user: fromManual(/--user (\S+)/) }))).to.equal(0);
    await killAll();
    serve();
    expect((await next(1)) > last, violation('order after a restore')).to.equal(true);
  });

  for (const folder of ['deploy/compose/single', 'deploy/compose/small']) {
    it(`listens on every published port of ${folder}, and serves one counter through every node`, async () => {
      const nodes = composeUp(folder);
      await create(containers[0]!, COMPOSE_CREATE);
      for (const [at, [name, { ports }]] of servicesOf(folder).entries()) {
        expectSeq(await next(at + 1), BigInt(at + 1));
        for (const port of ports) site.run(`bash -c ': </dev/tcp/10.0.0.${at + 1}/${port.split(':').at(-1)}'`);
        checkHealth(nodes.get(name)!);
      }
    });
  }

  it("serves again soon after three nodes were killed and returned with each other's addresses", async () => {
    composeUp('deploy/compose/small');
    await create(containers[0]!, COMPOSE_CREATE);
    await eventually('all are ready', () => containers.map((node) => checkHealth(node, '/readyz')));
    const last = await next(1);
    await killAll();
    composeUp('deploy/compose/small', [2, 3, 1]);
    await until('a store leads', UNTIL_LIMIT_MS, () => containers.find(({ log }) => log.includes('"role":"leader"')));
    const electedAtMs = performance.now();
    expect((await next(1)) > last, violation('order')).to.equal(true);
    expect(performance.now() - electedAtMs, 'the return').to.be.below(RETURN_LIMIT_MS);
  });

  it('forms the cluster of six containers, in which hand-over.mjs transfers leadership', async () => {
    const nodes = composeUp('deploy/compose');
    await create(nodes.get('store-1')!, COMPOSE_CREATE);
    const seqctl = (line: string): string => nodes.get('alloc-1')!.exec(`seqctl --endpoints ${line}`);
    for (const [name, node] of nodes) await eventually(`${name} is ready`, () => checkHealth(node, '/readyz'));
    for (const node of nodes.values()) checkHealth(node);
    await eventually('it is healthy', () => expect(seqctl('alloc-2:7092 cluster status')).to.include('is healthy'));
    expectSeq(seqctl('alloc-1:7091 seq next 42'), '1');
    expectSeq(await next(4), 2n);

    const leader = (): string => JSON.parse(seqctl('store-1:7071 leader show -o json')).name;
    const before = leader();
    nodes.get(before)!.exec('node /opt/seqsvr/deploy/hand-over.mjs --config /etc/seqsvr/config.yaml');
    expect(leader()).not.to.equal(before);
  });
});

function serve(options: Partial<ContainerOptions> = {}): Container {
  const command = fromManual(/docker run .* seqsvr (serve .*)/).split(/ +/);
  return start({ number: 1, command, binds: [`${volume('data')}:${DATA}`], ...options });
}

function create(node: Container, command = fromManual(/docker exec -it seqsvr (.*)/)): Promise<unknown> {
  return eventually('the cluster is created', () => node.exec(command));
}

function fromManual(pattern: RegExp): string {
  return pattern.exec(containerScripts().join('\n'))![1]!;
}

/** Starts the nodes of a Compose file, at the addresses that end in `numbers`. */
function composeUp(folder: string, numbers: readonly number[] = [1, 2, 3, 4, 5, 6]): Map<string, Container> {
  const services = servicesOf(folder);
  const lines = services.map(([name], at) => `10.0.0.${numbers[at]} ${name}\n`);
  writeFileSync(join(site.home, 'hosts'), `127.0.0.1 localhost\n${lines.join('')}`);
  site.run(`cp -RT '${join(projectRoot, folder)}' compose; chmod -R a+rX compose hosts`);
  const bindOf = (mount: string): string => {
    const [from = '', to] = mount.split(':');
    return `${from.startsWith('.') ? join(site.home, 'compose', from) : volume(from)}:${to}`;
  };
  return new Map(
    services.map(([name, { command, environment, volumes }], at) => {
      const binds = [`${site.home}/hosts:/etc/hosts`, ...volumes.map(bindOf)];
      return [name, start({ number: numbers[at]!, command, environment, binds })];
    }),
  );
}

function servicesOf(folder: string) {
  const { services } = readComposeFile(`${folder}/docker-compose.yml`);
  return Object.entries(services).filter(([, { volumes }]) => volumes.some((mount) => mount.endsWith(DATA)));
}

/** A new volume has the owner of the image's directory, and the `lost+found` of a fresh disk. */
function volume(name: string): string {
  const path = join(site.home, `volume-${name}`);
  site.run(`[ -d ${path} ] || cp -a ${image.root}${DATA} ${path}; mkdir -p ${path}/lost+found`);
  return path;
}

function start(options: ContainerOptions): Container {
  const container = new Container(site, image, options);
  containers.push(container);
  return container;
}

/** Waits by reading, so that it takes exactly one number. */
async function next(number: number): Promise<bigint> {
  const request = `curl --silent --show-error --fail --max-time 15 http://10.0.0.${number}:7080/v1/uids/42`;
  await eventually('the counter is served', () => site.run(request));
  return BigInt(JSON.parse(site.run(`${request}:next -X POST`)).seq);
}

function checkHealth(node: Container, ...args: readonly string[]): string {
  return node.exec([...image.Healthcheck.Test.slice(1), ...args].join(' '));
}

function exitOf(node: Container): Promise<number> {
  return until('the container has ended', UNTIL_LIMIT_MS, () => node.exitCode);
}

async function killAll(): Promise<void> {
  await Promise.all(containers.splice(0).map((container) => container.close()));
}
