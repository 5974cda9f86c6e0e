import { once } from 'node:events';
import { connect } from 'node:net';
import { expect } from 'chai';
import { readComposeFile } from './compose-file.js';
import { clusterIn, portOf } from './configs.js';
import { Machines, missingForMachines } from './machines.js';
import { eventually } from '../harness/until.js';
import { skip } from '../harness/skip.js';
import { expectSeq } from '../harness/expect-seq.js';

const FOLDER = 'deploy/compose/config';

describe('the Compose config files, run in six network namespaces', function () {
  this.timeout(150_000);
  const cluster = clusterIn(FOLDER);
  const nodes = [...cluster.stores, ...cluster.allocs];
  let machines: Machines;

  before(async function () {
    const missing = missingForMachines();
    if (missing !== undefined) skip(this, `network namespaces need ${missing}`);
    machines = new Machines(nodes.map(([name]) => name));
    for (const [name] of nodes) machines.start(name, ['start', '--config', `${FOLDER}/${name}.yaml`]);
    for (const [name, { adminListen }] of nodes)
      await untilReady(`http://${machines.addressOf(name)}:${portOf(adminListen!)}/readyz`);
  });
  after(() => machines?.close());

  it('form a healthy cluster that allocates numbers over gRPC and HTTP', async () => {
    expect(
      await untilHealthy(() => machines.seqctl('alloc-1', 'alloc-2:7092', 'cluster', 'status', '-o', 'json')),
    ).to.include({ health: 'healthy' });
    expect(machines.seqctl('alloc-1', 'alloc-1:7091', 'seq', 'next', '42').trim()).to.equal('1');
    const { httpListen } = cluster.allocs.get('alloc-1')!;
    const answer = await fetch(`http://${machines.addressOf('alloc-1')}:${portOf(httpListen!)}/v1/uids/42:next`, {
      method: 'POST',
    });
    expectSeq(JSON.parse(await answer.text()).seq, '2');
  });

  it('let hand-over.mjs transfer leadership away from the leader', () => {
    const leader = (): string =>
      JSON.parse(machines.seqctl('store-1', 'store-1:7071', 'leader', 'show', '-o', 'json')).name;
    const before = leader();
    machines.run(before, ['deploy/hand-over.mjs', '--config', `${FOLDER}/${before}.yaml`]);
    expect(leader()).not.to.equal(before);
  });
});

for (const folder of ['deploy/compose/single', 'deploy/compose/small']) {
  describe(`the commands of ${folder}, run in network namespaces`, function () {
    this.timeout(150_000);
    const { services } = readComposeFile(`${folder}/docker-compose.yml`);
    let machines: Machines;

    before(function () {
      const missing = missingForMachines();
      if (missing !== undefined) skip(this, `network namespaces need ${missing}`);
      machines = new Machines(Object.keys(services));
      for (const [name, { command, volumes }] of Object.entries(services)) {
        const mounted = (word: string): string =>
          volumes.find((volume) => volume.endsWith(`:${word}:ro`))?.replace(/^\.(.*?):.*/, `${folder}$1`) ?? word;
        machines.start(name, command.map(mounted));
      }
    });
    after(() => machines?.close());

    it('listen on every published port, and serve the same counter through every node', async () => {
      for (const [at, [name, { ports }]] of Object.entries(services).entries()) {
        const url = `http://${machines.addressOf(name)}:7080/v1/uids/42`;
        await untilReady(url);
        expectSeq(JSON.parse(await (await fetch(`${url}:next`, { method: 'POST' })).text()).seq, String(at + 1));
        for (const port of ports) {
          const socket = connect(Number(portOf(port)), machines.addressOf(name));
          await once(socket, 'connect');
          socket.destroy();
        }
      }
    });
  });
}

/** Each node is ready by itself before all of them have heard of each other: until then the exit code says so. */
function untilHealthy(status: () => string): Promise<unknown> {
  return eventually('the cluster is healthy', (): unknown => JSON.parse(status()));
}

function untilReady(url: string): Promise<void> {
  return eventually(`${url} is ready`, async () => {
    const answer = await fetch(url, { headers: { connection: 'close' } });
    if (!answer.ok) throw new Error(await answer.text());
  });
}
