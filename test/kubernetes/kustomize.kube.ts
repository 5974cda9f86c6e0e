import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse, stringify } from 'yaml';
import { PREVIOUS_RELEASE } from '../harness/releases/released.ts';
import { pause, until } from '../harness/until.ts';
import type { Cluster } from './cluster/cluster.ts';
import { NODES } from './cluster/kubelet.ts';
import { procedureOf } from './manual.ts';
import {
  type Caller,
  CASE_LIMIT_MS,
  deletedDuring,
  emptyCluster,
  provide,
  runningStores,
  undisturbed,
  untilReady,
  WAIT_LIMIT_MS,
} from './operator.ts';

const CALLER: Caller = { pod: 'inside', endpoints: ['seqsvr.seqsvr:7091'] };
const SEQCTL = 'kubectl exec deployment/seqctl -- seqctl';
const CREATE = `kubectl rollout status deployment/seqctl; ${SEQCTL} cluster create --yes --timeout 5m`;
const STRATEGIES = "kubectl get statefulsets --output 'jsonpath={.items[*].spec.updateStrategy.type}'";

describe('kustomize:', function () {
  this.timeout(CASE_LIMIT_MS);
  let cluster: Cluster;

  beforeEach(async () => {
    cluster = await emptyCluster();
    await cluster.run('kubectl config set-context --current --namespace seqsvr');
  });

  it(`upgrades ${PREVIOUS_RELEASE.version} by an apply that prunes, and rolls back`, async function () {
    const old = await install(this, 'kubectl apply');
    const pruning = (folder: string): string =>
      procedureOf('With kustomize', { OVERLAY: folder }).replace(
        '"$OVERLAY"',
        '"$OVERLAY" --prune --all --prune-allowlist core/v1/ConfigMap',
      );
    await undisturbed(this, cluster, CALLER, () => cluster.run(pruning('deploy/k8s/base')));
    expect(await cluster.run(`${SEQCTL} cluster version`)).not.to.include(PREVIOUS_RELEASE.version);
    await undisturbed(this, cluster, CALLER, () => cluster.run(pruning(old)));
    const { stdout } = await cluster.attempt(`${SEQCTL} cluster version`);
    expect(
      stdout.split('\n').filter((line) => /^(store|alloc)-/.test(line) && line.includes(PREVIOUS_RELEASE.version)),
    ).to.have.length(6);
  });

  it(`upgrades ${PREVIOUS_RELEASE.version} by a server-side apply followed by rollout.sh`, async function () {
    await install(this, 'kubectl apply --server-side');
    const upgrade = 'kubectl apply --server-side -k deploy/k8s/base; deploy/rollout.sh seqsvr';
    await undisturbed(this, cluster, CALLER, () => cluster.run(upgrade));
    expect(await cluster.run(`${SEQCTL} cluster version`)).not.to.include(PREVIOUS_RELEASE.version);
  });

  it('runs the overlay with TLS, and its backup', async () => {
    await cluster.run(procedureOf('Install with kustomize', { OVERLAY: 'deploy/k8s/overlays/tls-backup' }));
    await untilReady(cluster, 6);
    await cluster.run(
      'kubectl create job now --from cronjob/backup; kubectl wait job/now --for condition=complete --timeout 5m',
    );
    expect(await cluster.run(`${SEQCTL} cluster status`)).to.include('is healthy');
  });

  it('replaces a lost volume, although the apply deletes the pod of a healthy store', async function () {
    await cluster.run('rm -rf joining; cp -rL deploy/k8s/base joining; kubectl apply -k joining');
    await cluster.run(CREATE);
    await untilReady(cluster, 6);
    const file = join(cluster.home, 'joining/config/store-0.yaml');
    const config = parse(readFileSync(file, 'utf8'));
    const [{ address: advertise, peerAddress: peerAdvertise }, ...members] = config.members;
    writeFileSync(file, stringify({ ...config, nodeId: undefined, join: true, advertise, peerAdvertise, members }));
    await undisturbed(this, cluster, CALLER, async () => {
      await cluster.run('kubectl delete pvc/data-store-0 pod/store-0');
      await until('the empty store runs', WAIT_LIMIT_MS, () => runningStores(cluster).length === 3 || undefined);
      const repair = procedureOf('A lost volume with kustomize', { OVERLAY: 'joining' });
      const deleted = await deletedDuring(cluster, () => cluster.run(repair));
      expect(deleted.slice(0, 2)).to.have.members(['store-0', 'store-2']);
    });
    await cluster.run(`${SEQCTL} cluster can-stop store-0 --wait`);
  });

  it("keeps holding a store's stop after a second deletion, until the operator ends the hold", async () => {
    await cluster.run(`kubectl apply -k deploy/k8s/base; ${CREATE}`);
    await untilReady(cluster, 6);
    await cluster.run(`
      kubectl cordon ${[...NODES.keys()].join(' ')}
      kubectl delete pod store-0
      kubectl delete pod store-2 --wait=false
      kubectl delete pod store-2 --wait=false --grace-period 1`);
    await pause(10_000);
    expect(runningStores(cluster)).to.deep.equal(['store-1', 'store-2']);
    const store = cluster.kubelet.workerOf('seqsvr', 'store-2')!.runs.get('store')!;
    await cluster.run(procedureOf('End a held stop', { POD: 'store-2' }));
    expect(await until('the store exits', WAIT_LIMIT_MS, () => store.exitCode)).to.equal(0);
  });

  for (const [name, flags] of [
    ['dev', ''],
    ['prod', '--server-side'],
    ['tls', ''],
  ] as const) {
    it(`applies the overlay ${name} over that of ${PREVIOUS_RELEASE.version} ${flags}`.trim(), async function () {
      const released = await provide(this, cluster, PREVIOUS_RELEASE);
      // No pod needs to run, and the Prometheus operator's kind is unknown here.
      const apply = (folder: string): string =>
        `kubectl kustomize '${folder}/k8s/overlays/${name}' | awk ` +
        `'BEGIN { RS = ORS = "---\\n" } !/kind: PodMonitor/' | kubectl apply ${flags} --filename -`;
      await cluster.run(`kubectl cordon ${[...NODES.keys()].join(' ')}`);
      const { code, text } = await cluster.attempt(`${apply(released)}; ${apply('deploy')}`);
      expect(code, text).to.equal(0);
      expect(text).not.to.include('Warning');
      expect(await cluster.run(STRATEGIES)).to.equal('RollingUpdate RollingUpdate');
    });
  }

  for (const flags of ['', '--server-side']) {
    it(`applies the component on-delete to an existing deployment ${flags}`.trim(), async () => {
      const components = ['../deploy/k8s/components/on-delete'];
      const strict = overlay('strict', { resources: ['../deploy/k8s/base'], components });
      await cluster.run(`kubectl cordon ${[...NODES.keys()].join(' ')}`);
      await cluster.run(`kubectl apply ${flags} -k deploy/k8s/base; kubectl apply ${flags} -k ${strict}`);
      expect(await cluster.run(STRATEGIES)).to.equal('OnDelete OnDelete');
    });
  }

  /** Applies the base of the previous release, and returns the overlay once it serves. */
  async function install(context: Mocha.Context, apply: string): Promise<string> {
    const resources = [`../${await provide(context, cluster, PREVIOUS_RELEASE)}/k8s/base`];
    const old = overlay('old', { resources, images: [{ name: 'seqsvr', newTag: PREVIOUS_RELEASE.version }] });
    await cluster.run(`${apply} -k ${old}; ${CREATE}`);
    await untilReady(cluster, 6);
    // Answers from before the pods existed have then expired.
    await pause(cluster.dnsCacheMs);
    return old;
  }

  function overlay(name: string, kustomization: object): string {
    mkdirSync(join(cluster.home, name), { recursive: true });
    writeFileSync(
      join(cluster.home, name, 'kustomization.yaml'),
      JSON.stringify({ namespace: 'seqsvr', ...kustomization }),
    );
    return name;
  }
});
