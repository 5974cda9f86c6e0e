import { chmodSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { releasedOrSkip } from '../harness/releases/released.js';
import type { Cluster } from './cluster/cluster.js';
import { NODES } from './cluster/kubelet.js';
import { stepsOf } from './manual.js';
import {
  type Caller,
  CASE_LIMIT_MS,
  deletedDuring,
  emptyCluster,
  rolesOf,
  undisturbed,
  untilReady,
} from './operator.js';
import { PREVIOUS } from './settings.js';

/** AllocSvrs of 0.2.0 do not hand over their open writes, so readers wait for the write timeout after a move. */
const CALLER: Caller = { pod: 'inside', endpoints: ['seqsvr.seqsvr:7091'], readerDelayMaxMs: 30_000 };
const SEQCTL = 'kubectl exec deployment/seqctl -- seqctl';
const STORES_FIRST = ['store', 'store', 'store', 'alloc', 'alloc', 'alloc'];

describe('kustomize:', function () {
  this.timeout(CASE_LIMIT_MS);
  let cluster: Cluster;

  beforeEach(async () => {
    cluster = await emptyCluster();
    await cluster.run('kubectl config set-context --current --namespace seqsvr');
  });

  it(`upgrades the manifests and program of ${PREVIOUS.version}, and rolls back`, async function () {
    const { root } = await releasedOrSkip(this, PREVIOUS);
    this.timeout(CASE_LIMIT_MS);
    // The release is built in a private folder, but the pods run as another user.
    chmodSync(root, 0o755);
    cluster.images.set(PREVIOUS.version, root);
    await cluster.run(`cp -r '${root}/deploy/k8s' released`);
    const images = [{ name: 'seqsvr', newTag: PREVIOUS.version }];
    await cluster.run(`kubectl apply -k ${overlay('old', { resources: ['../released/base'], images })}`);
    await untilReady(cluster, 6);
    const [upgrade = '', rollback = ''] = stepsOf('With kustomize', { OVERLAY: 'deploy/k8s/base' });
    const ordersOf = async (script: string): Promise<string[]> =>
      rolesOf(await deletedDuring(cluster, () => undisturbed(this, cluster, CALLER, () => cluster.run(script))));

    expect(await ordersOf(upgrade)).to.deep.equal(STORES_FIRST);
    expect(await cluster.run(`${SEQCTL} cluster version`)).not.to.include(PREVIOUS.version);
    expect(await ordersOf(rollback)).to.deep.equal(STORES_FIRST.toReversed());
    const { stdout } = await cluster.attempt(`${SEQCTL} cluster version`);
    expect(
      stdout.split('\n').filter((line) => /^(store|alloc)-/.test(line) && line.includes(PREVIOUS.version)),
    ).to.have.length(6);
  });

  it('runs the overlay with TLS, and its backup', async () => {
    await cluster.run(
      'kubectl apply -k deploy/k8s/overlays/tls-backup; deploy/k8s/overlays/tls/secrets.sh certificates | sh',
    );
    await untilReady(cluster, 6);
    await cluster.run(
      'kubectl create job now --from cronjob/backup; kubectl wait job/now --for condition=complete --timeout 5m',
    );
    expect(await cluster.run(`${SEQCTL} cluster status`)).to.include('is healthy');
  });

  for (const name of ['dev', 'prod', 'tls']) {
    it(`has the overlay ${name} accepted over that of ${PREVIOUS.version}`, async function () {
      const { root } = await releasedOrSkip(this, PREVIOUS);
      // No pod needs to run, and the Prometheus operator's kind is unknown here.
      const apply = (folder: string): string =>
        `kubectl kustomize '${folder}/k8s/overlays/${name}' | awk ` +
        `'BEGIN { RS = ORS = "---\\n" } !/kind: PodMonitor/' | kubectl apply --filename -`;
      await cluster.run(`kubectl cordon ${[...NODES.keys()].join(' ')}`);
      const script = `${apply(`${root}/deploy`)}; ${apply('deploy')}`;
      const { code, text } = await cluster.attempt(script);
      expect(code, text).to.equal(0);
      expect(text).not.to.include('Warning');
      expect(
        await cluster.run("kubectl get statefulsets --output 'jsonpath={.items[*].spec.updateStrategy.type}'"),
      ).to.equal('OnDelete OnDelete');
    });
  }

  function overlay(name: string, kustomization: object): string {
    mkdirSync(join(cluster.home, name));
    writeFileSync(
      join(cluster.home, name, 'kustomization.yaml'),
      JSON.stringify({ namespace: 'seqsvr', ...kustomization }),
    );
    return name;
  }
});
