import { expect } from 'chai';
import { RELOAD_EVERY_MS } from '../../src/daemon/tls-files.ts';
import { pause, until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import type { Cluster } from './cluster/cluster.ts';
import { NODES } from './cluster/kubelet.ts';
import { ZONE_LABEL } from './cluster/volumes.ts';
import { procedureOf, SEQCTL_FUNCTION, stepsOf } from './manual.ts';
import {
  applicationTls,
  type Caller,
  CASE_LIMIT_MS,
  deletedDuring,
  emptyCluster,
  nodePods,
  provide,
  rolesOf,
  runningStores,
  tagsOf,
  undisturbed,
  untilReady,
  WAIT_LIMIT_MS,
} from './operator.ts';
import { PREVIOUS_RELEASE } from '../harness/releases/released.ts';

const STORES_FIRST = ['store', 'store', 'store', 'alloc', 'alloc', 'alloc'];
const BALANCER_ADDRESS = '10.20.0.1';
/** Longer than the hook waits for a cluster that serves nothing. */
const HOLD_SHOWN_MS = 45_000;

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
    expect(await cluster.run('kubectl get pvc')).not.to.include('Pending');
    const zones = nodePods(cluster).map(({ spec }) => NODES.get(spec.nodeName!));
    expect([new Set(zones.slice(0, 3)).size, new Set(zones.slice(3)).size]).to.deep.equal([3, 3]);
    const dial = (pod: string): string =>
      `kubectl --namespace apps exec ${pod} -- timeout 2 bash -c ': > /dev/tcp/seqsvr.seqsvr/7091'`;
    await until('the Service leads to an AllocSvr', WAIT_LIMIT_MS, () => cluster.run(dial('inside')));
    expect((await cluster.attempt(dial('outside'))).code).to.equal(124);
  });

  for (const [what, change] of [
    ['config', procedureOf('Change the config', { SETTING: 'store.config.misspelt=1,alloc.config.misspelt=1' })],
    ['image', procedureOf('Upgrade', { VERSION: 'broken' })],
  ] as const) {
    it(`stops a bad ${what} at the first pod of each role, and rolls it back`, async function () {
      // This image has no program.
      cluster.images.set('broken', await cluster.run('mkdir -p broken; realpath broken'));
      const deleted = await planned(this, async () => {
        const { code, text } = await cluster.attempt(change.replace(/--timeout \w+/, '--timeout 45s'));
        expect([code, text.includes('UPGRADE FAILED')], text).to.deep.equal([1, true]);
        await cluster.run(procedureOf('Roll back'));
      });
      expect(deleted).to.have.members(['seqsvr-store-2', 'seqsvr-alloc-2']);
      await seqctl('cluster can-stop seqsvr-store-0 --wait');
    });
  }

  it('keeps a deleted store running while another is down, and finishes once that is back', async function () {
    const down = 'seqsvr-store-0';
    const zone = NODES.get(nodeOf(down));
    const nodes = [...NODES.keys()].filter((name) => NODES.get(name) === zone).join(' ');
    const deleted = await planned(this, async () => {
      // Its volume can go to no other zone, so the pod stays pending.
      await cluster.run(`kubectl cordon ${nodes}; kubectl delete pod ${down}`);
      const refusal = await cluster.attempt(`${SEQCTL_FUNCTION}\nseqctl cluster can-stop seqsvr-store-2`);
      expect(refusal.code, refusal.text).to.equal(5);
      const eviction = await cluster.attempt(
        `kubectl drain ${nodeOf('seqsvr-store-1')} --delete-emptydir-data --dry-run=server --timeout 2s`,
      );
      expect(eviction.text).to.include('disruption budget');
      const upgrade = cluster.attempt(
        procedureOf('Change the config', { SETTING: 'store.config.keepLogEntries=20000' }),
      );
      const held = await deletedDuring(cluster, async () => {
        expect(await Promise.race([upgrade, pause(HOLD_SHOWN_MS)])).to.equal(undefined);
      });
      expect([held, runningStores(cluster)]).to.deep.equal([['seqsvr-store-2'], ['seqsvr-store-1', 'seqsvr-store-2']]);
      await cluster.run(`kubectl uncordon ${nodes}`);
      const { code, text } = await upgrade;
      expect(code, text).to.equal(0);
    });
    expect(deleted).to.deep.equal([down, 'seqsvr-store-2', 'seqsvr-store-1']);
  });

  it('keeps serving after a certificate from a wrong CA, and can-stop refuses until fixed', async function () {
    const secret = 'secret/seqsvr-store-peer-tls';
    const mistake = `
      data() { kubectl get secret/seqsvr-store-tls --output "jsonpath={.data.seqsvr-store-1\\\\.$1}"; }
      kubectl patch ${secret} --patch "data: { seqsvr-store-1.crt: '$(data crt)', seqsvr-store-1.key: '$(data key)' }"`;
    await planned(this, async () => {
      await cluster.run(mistake);
      await until('can-stop refuses', WAIT_LIMIT_MS, async () => {
        const { code, text } = await cluster.attempt(`${SEQCTL_FUNCTION}\nseqctl cluster can-stop seqsvr-store-2`);
        return (code === 5 && text.includes('seqsvr-store-1 could not reconnect')) || undefined;
      });
      // A renewal of every certificate mends it, and makes the stores connect to each other again.
      await cluster.run('RELEASE=seqsvr NAMESPACE=seqsvr deploy/k8s/overlays/tls/secrets.sh certificates | sh');
      await seqctl('cluster can-stop seqsvr-store-2 --wait');
      await pause(RELOAD_EVERY_MS + 5_000);
      await seqctl('cluster can-stop seqsvr-store-2');
    });
  });

  it('with OnDelete, upgrades the stores first, and rolls back the AllocSvrs first', async function () {
    const before = tagsOf(cluster);
    const [choose = '', rollOut = ''] = stepsOf('Replace pods in a strict order');
    expect(await deletedDuring(cluster, () => cluster.run(choose))).to.deep.equal([]);
    const upgrade = 'helm upgrade seqsvr deploy/helm/seqsvr --reuse-values --set image.tag=next';
    expect(rolesOf(await planned(this, () => cluster.run(`${upgrade}\n${rollOut}`)))).to.deep.equal(STORES_FIRST);
    expect(tagsOf(cluster)).to.deep.equal(['next']);
    const rollBack = 'helm rollback seqsvr; deploy/rollout.sh --rollback seqsvr';
    expect(rolesOf(await planned(this, () => cluster.run(rollBack)))).to.deep.equal(STORES_FIRST.toReversed());
    expect(tagsOf(cluster)).to.deep.equal(before);
    const again = () => cluster.run(choose.replace('OnDelete', 'RollingUpdate'));
    expect(await deletedDuring(cluster, again)).to.deep.equal([]);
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

  it('lets rollout.sh report a new AllocSvr that cannot start, and wait for its repair', async function () {
    await cluster.run(
      'RELEASE=seqsvr ALLOCS=4 deploy/k8s/overlays/tls/secrets.sh certificates | sh; ' +
        'helm get values seqsvr --output yaml > good.yaml',
    );
    const grow = 'helm upgrade seqsvr deploy/helm/seqsvr --values good.yaml --set alloc.replicas=4';
    const rollout = 'deploy/rollout.sh seqsvr';
    const deleted = await planned(this, async () => {
      const { text } = await cluster.attempt(`${grow} --set alloc.config.misspelt=1; ${rollout}`);
      expect(text).to.include('seqsvr-alloc-3 keeps crashing').and.include('misspelt');
      await cluster.run(`${grow}; ${rollout}`);
      await seqctl('cluster can-stop seqsvr-alloc-3 --wait --timeout 20s');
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
    const restart = `
      OLD=$(kubectl get pods --selector app.kubernetes.io/component=gateway --output name)
      kubectl rollout restart deployment/seqsvr-gateway
      kubectl wait $OLD --for delete --timeout 5m`;
    const outside = { ...caller, pod: 'outside', endpoints: [`${BALANCER_ADDRESS}:7091`] } as const;
    await undisturbed(this, cluster, outside, () => cluster.run(restart));
    // Connections without a call leave the gateways idle.
    const connect = `timeout 2 bash -c ": > /dev/tcp/${BALANCER_ADDRESS}/7080"`;
    const redial = `until [ -e /tmp/done ]; do ${connect}; sleep 0.1; done`;
    await Promise.all([
      cluster.run(`kubectl --namespace apps exec outside -- bash -ec '${redial}'`),
      cluster.run(`${restart}\nkubectl --namespace apps exec outside -- touch /tmp/done`),
    ]);
  });

  it('restores a scheduled backup, above every number of the old cluster', async () => {
    const idOf = async (): Promise<string> => JSON.parse(await seqctl('cluster status --output json')).clusterId;
    await cluster.run(procedureOf('Back up'));
    await cluster.run('rm seq.snap');
    const [oldId, last] = [await idOf(), BigInt(await seqctl('seq next 42'))];
    const [remove = '', install = ''] = stepsOf('Restore');
    const listing = await cluster.run(`${remove}\n${install}`);
    // The newest comes first. The hourly job may have added an older one during an earlier case.
    const [FILE] = /\/backup\/\S+\.snap/.exec(listing)!;
    for (const step of stepsOf('Restore', { FILE }).slice(2)) await cluster.run(step);
    expect(await idOf()).not.to.equal(oldId);
    const restored = BigInt(await seqctl('seq next 42'));
    expect(restored > last, violation(`${restored} came after ${last}`)).to.equal(true);
    expect(restored - last > 1_000_000n, 'the bump lifts the counter').to.equal(true);
  });

  function nodeOf(pod: string): string {
    return nodePods(cluster).find(({ metadata }) => metadata.name === pod)!.spec.nodeName!;
  }
});

describe('another installation of the chart:', function () {
  this.timeout(CASE_LIMIT_MS);

  it(`upgrades from ${PREVIOUS_RELEASE.version} with one command`, async function () {
    const cluster = await emptyCluster();
    const released = await provide(this, cluster, PREVIOUS_RELEASE);
    const install = procedureOf('Install').replace('deploy/helm', `${released}/helm`);
    await cluster.run(install);
    await untilReady(cluster, 6);
    await cluster.run(`${procedureOf('Connect an application')}\nseqctl cluster can-stop seqsvr-store-0 --wait`);
    expect(tagsOf(cluster)).to.deep.equal([PREVIOUS_RELEASE.version]);
    const caller = { pod: 'inside', endpoints: ['seqsvr.seqsvr:7091'], tls: applicationTls(cluster) } as const;
    await undisturbed(this, cluster, caller, () => cluster.run(procedureOf('Upgrade', { VERSION: 'next' })));
    expect(tagsOf(cluster)).to.deep.equal(['next']);
  });

  it('works on machines without zones, and is removed within 90 s although a store is down', async () => {
    const cluster = await emptyCluster();
    await cluster.run(`kubectl label nodes ${[...NODES.keys()].join(' ')} ${ZONE_LABEL}-`);
    await cluster.run(procedureOf('Install'));
    await cluster.run(`kubectl cordon ${[...NODES.keys()].join(' ')}; kubectl delete pod seqsvr-store-0`);
    await cluster.run('helm uninstall seqsvr');
    await until('every pod has ended', 90_000, () => nodePods(cluster).length === 0 || undefined);
  });
});
