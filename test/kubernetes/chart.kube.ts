import { expect } from 'chai';
import { until } from '../harness/until.js';
import type { Cluster } from './cluster/cluster.js';
import { NODES } from './cluster/kubelet.js';
import { procedureOf, SEQCTL_FUNCTION, stepsOf } from './manual.js';
import {
  applicationTls,
  type Caller,
  CASE_LIMIT_MS,
  deletedDuring,
  emptyCluster,
  nodePods,
  rolesOf,
  undisturbed,
  untilReady,
  WAIT_LIMIT_MS,
} from './operator.js';

const STORES_FIRST = ['store', 'store', 'store', 'alloc', 'alloc', 'alloc'];
const BALANCER_ADDRESS = '10.20.0.1';

describe('chart:', function () {
  this.timeout(CASE_LIMIT_MS);
  let cluster: Cluster;
  let caller: Caller;
  let isInstalled = false;
  const seqctl = (words: string): Promise<string> => cluster.run(`${SEQCTL_FUNCTION}\nseqctl ${words}`);
  const namesIn = async (noun: string): Promise<string[]> =>
    (await seqctl(`${noun} list --output id`)).split('\n').sort();
  const planned = async (context: Mocha.Context, step: () => Promise<unknown>): Promise<string[]> =>
    deletedDuring(cluster, () => undisturbed(context, cluster, caller, step));

  // The cases share one installation, until one of them fails.
  afterEach(function () {
    isInstalled = this.currentTest?.state === 'passed';
  });

  beforeEach(async () => {
    if (isInstalled) return;
    cluster = await emptyCluster();
    await cluster.run(procedureOf('Install'));
    await cluster.run(procedureOf('Connect an application'));
    caller = { pod: 'inside', endpoints: ['seqsvr.seqsvr.svc.cluster.local:7091'], tls: applicationTls(cluster) };
  });

  it('installs a healthy cluster over three zones, closed to pods without the label', async () => {
    expect(await seqctl('cluster status')).to.include('is healthy');
    const zones = nodePods(cluster).map(({ spec }) => NODES.get(spec.nodeName!));
    expect([new Set(zones.slice(0, 3)).size, new Set(zones.slice(3)).size]).to.deep.equal([3, 3]);
    const dial = (pod: string): string =>
      `kubectl --namespace apps exec ${pod} -- timeout 2 bash -c ': > /dev/tcp/seqsvr.seqsvr/7091'`;
    await until('the Service leads to an AllocSvr', WAIT_LIMIT_MS, () => cluster.run(dial('inside')));
    expect((await cluster.attempt(dial('outside'))).code).to.equal(124);
  });

  for (const role of ['alloc', 'store']) {
    it(`stops a bad config at the first ${role} pod, and rolls it back`, async function () {
      const deleted = await planned(this, async () => {
        const { code, text } = await cluster.attempt(
          procedureOf('Change the config', { SETTING: `${role}.config.misspelt=1` }),
        );
        expect(code, text).to.equal(1);
        expect(text).to.include('misspelt').and.include('keeps crashing');
        await cluster.run(procedureOf('Roll back'));
      });
      expect(rolesOf(deleted)).to.deep.equal([role]);
      await untilReady(cluster, 6);
    });
  }

  it('upgrades the stores first, and rolls back the AllocSvrs first', async function () {
    const tags = (): string[] => [
      ...new Set(nodePods(cluster).map(({ spec }) => spec.containers[0]!.image.split(':').at(-1)!)),
    ];
    const before = tags();
    expect(rolesOf(await planned(this, () => cluster.run(procedureOf('Upgrade', { VERSION: 'next' }))))).to.deep.equal(
      STORES_FIRST,
    );
    expect(tags()).to.deep.equal(['next']);
    expect(rolesOf(await planned(this, () => cluster.run(procedureOf('Roll back'))))).to.deep.equal(
      STORES_FIRST.toReversed(),
    );
    expect(tags()).to.deep.equal(before);
  });

  it('takes no other pod while a store is down, and continues once it is back', async function () {
    const down = 'seqsvr-store-0';
    const zone = NODES.get(nodePods(cluster).find(({ metadata }) => metadata.name === down)!.spec.nodeName!);
    const nodes = [...NODES.keys()].filter((name) => NODES.get(name) === zone).join(' ');
    const deleted = await planned(this, async () => {
      const stalled = await deletedDuring(cluster, async () => {
        // Its volume can go to no other zone, so the pod stays pending.
        await cluster.run(`kubectl cordon ${nodes}; kubectl delete pod ${down}`);
        const change = procedureOf('Change the config', { SETTING: 'store.config.keepLogEntries=20000' });
        const first = await cluster.attempt(change.replace('rollout.sh', 'rollout.sh --timeout 5'));
        expect(first.text).to.include(`${down} is not ready`);
        // That pod is up to date now, and a second run must still wait for it.
        const second = await cluster.attempt('deploy/rollout.sh --timeout 3 seqsvr');
        expect(second.text).to.include(`${down} is not ready`);
        const refusal = await cluster.attempt(`${SEQCTL_FUNCTION}\nseqctl cluster can-stop seqsvr-store-2`);
        expect(refusal.code, refusal.text).to.equal(5);
        const eviction = await cluster.attempt(
          `kubectl drain ${nodeOf('seqsvr-store-1')} --delete-emptydir-data --dry-run=server --timeout 2s`,
        );
        expect(eviction.text).to.include('disruption budget');
      });
      await cluster.run(`kubectl uncordon ${nodes}`);
      expect(stalled).to.deep.equal([down]);
      await cluster.run(procedureOf('While a store is down'));
    });
    expect(deleted).to.have.members([down, 'seqsvr-store-1', 'seqsvr-store-2']);
  });

  it('drains the node of the leader, and that of an AllocSvr', async function () {
    const leader: string = JSON.parse(await seqctl('leader show --output json')).name;
    const deleted = await planned(this, async () => {
      for (const pod of [leader, 'seqsvr-alloc-0']) {
        const node = nodeOf(pod);
        await cluster.run(procedureOf('Drain a node', { NODE: node }));
        await untilReady(cluster, 6);
        expect(nodeOf(pod)).not.to.equal(node);
        await cluster.run(`kubectl uncordon ${node}; kubectl rollout status deployment/seqsvr-seqctl`);
      }
    });
    expect(deleted).to.include.members([leader, 'seqsvr-alloc-0']);
  });

  it('scales the AllocSvrs up and down', async function () {
    const deleted = await planned(this, async () => {
      await cluster.run(procedureOf('Add an AllocSvr'));
      await until(
        'the new AllocSvr owns sections',
        WAIT_LIMIT_MS,
        async () => (await seqctl('section list')).match('seqsvr-alloc-3') ?? undefined,
      );
      await cluster.run(procedureOf('Remove an AllocSvr'));
    });
    expect(deleted).to.deep.equal([]);
    await untilReady(cluster, 6);
    await seqctl('cluster can-stop seqsvr-alloc-0 --wait');
  });

  it('takes no other pod while a new AllocSvr cannot start, and repairs it', async function () {
    await cluster.run(
      'RELEASE=seqsvr ALLOCS=4 deploy/k8s/overlays/tls/secrets.sh certificates | sh; ' +
        'helm get values seqsvr --output yaml > good.yaml',
    );
    const grow = 'helm upgrade seqsvr deploy/helm/seqsvr --values good.yaml --set alloc.replicas=4';
    const rollout = 'kubectl wait pod/seqsvr-alloc-3 --for create --timeout 5m; deploy/rollout.sh seqsvr';
    const deleted = await planned(this, async () => {
      const { text } = await cluster.attempt(`${grow} --set alloc.config.misspelt=1; ${rollout}`);
      expect(text).to.include('seqsvr-alloc-3 keeps crashing');
      await cluster.run(`${grow}; ${rollout}`);
      await untilReady(cluster, 7);
      await cluster.run(procedureOf('Remove an AllocSvr'));
    });
    expect(deleted).to.deep.equal([]);
  });

  it('scales the stores up and down', async function () {
    const deleted = await planned(this, async () => {
      await cluster.run(procedureOf('Grow to five stores'));
      expect(await namesIn('member')).to.have.length(5);
      await untilReady(cluster, 8);
      await cluster.run(procedureOf('Shrink to three stores'));
    });
    expect(deleted).to.deep.equal([]);
    expect(await namesIn('member')).to.have.length(3);
    expect(await seqctl('cluster status')).to.include('is healthy');
  });

  it('replaces a lost volume while the other pods keep running', async function () {
    const lost = 'seqsvr-store-0';
    const deleted = await planned(this, async () => {
      await cluster.run(
        `kubectl delete pvc/data-${lost} pod/${lost}; kubectl wait pod/${lost} --for create --timeout 5m`,
      );
      await until('the empty store runs', WAIT_LIMIT_MS, () =>
        cluster.kubelet.workerOf('seqsvr', lost)?.runs.get('store'),
      );
      await cluster.run(procedureOf('A lost volume'));
    });
    expect(deleted).to.deep.equal([lost]);
    await untilReady(cluster, 6);
    await seqctl('cluster can-stop seqsvr-store-1 --wait');
  });

  it('serves clients outside the cluster, also while the gateways restart', async function () {
    await cluster.run(procedureOf('Clients outside the cluster', { HOST: BALANCER_ADDRESS }));
    // A cloud's controller would publish this address. kube-proxy then routes it.
    const status = { loadBalancer: { ingress: [{ ip: BALANCER_ADDRESS }] } };
    await cluster.api.send('PATCH', '/api/v1/namespaces/seqsvr/services/seqsvr-gateway/status', { status });
    const dial = `kubectl --namespace apps exec outside -- timeout 2 bash -c ': > /dev/tcp/${BALANCER_ADDRESS}/7091'`;
    await until('the balancer leads to a gateway', WAIT_LIMIT_MS, () => cluster.run(dial));
    await undisturbed(this, cluster, { ...caller, pod: 'outside', endpoints: [`${BALANCER_ADDRESS}:7091`] }, () =>
      cluster.run(`
        OLD=$(kubectl get pods --selector app.kubernetes.io/component=gateway --output name)
        kubectl rollout restart deployment/seqsvr-gateway
        kubectl wait $OLD --for delete --timeout 5m`),
    );
  });

  it('restores a scheduled backup, above every number of the old cluster', async () => {
    const idOf = async (): Promise<string> => JSON.parse(await seqctl('cluster status --output json')).clusterId;
    await cluster.run(procedureOf('Back up'));
    await cluster.run('rm seq.snap');
    const [oldId, last] = [await idOf(), BigInt(await seqctl('seq next 42'))];
    const [remove = '', install = ''] = stepsOf('Restore');
    const listing = await cluster.run(`${remove}\n${install}`);
    const FILE = listing.match(/\/backup\/\S+/g)!.at(-1)!;
    for (const step of stepsOf('Restore', { FILE }).slice(2)) await cluster.run(step);
    expect(await idOf()).not.to.equal(oldId);
    expect(BigInt(await seqctl('seq next 42')) - last > 1_000_000n, 'the bump lifts the counter').to.equal(true);
  });

  function nodeOf(pod: string): string {
    return nodePods(cluster).find(({ metadata }) => metadata.name === pod)!.spec.nodeName!;
  }
});
