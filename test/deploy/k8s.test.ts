import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';
import { clusterIn, discordIn } from './configs.ts';
import { checkCertificates, describeDeployment } from './k8s-rules.ts';
import { makeSecrets, parseManifests, render } from './manifests.ts';
import { need, run } from '../harness/processes/tools.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** Renders an overlay whose user has set the id that `prod` asks for. */
function renderWithId(folder: string) {
  return parseManifests(run('kubectl', ['kustomize', folder]).text.replaceAll('YOUR-CLUSTER-ID', '3c'.repeat(16)));
}

describe('the config files of the kustomize base', () => {
  it('form one cluster, whose id appears only in the store configs', () => {
    const cluster = clusterIn('deploy/k8s/base/config');
    expect([cluster.stores.size, cluster.allocs.size]).to.deep.equal([3, 3]);
    expect(discordIn(cluster)).to.deep.equal([]);
    for (const config of cluster.allocs.values()) expect(config.cluster).to.equal(undefined);
  });
});

for (const { overlay, allocs, monitors, hasBackups } of [
  { overlay: 'base', allocs: 3, monitors: 0, hasBackups: false },
  { overlay: 'overlays/dev', allocs: 2, monitors: 0, hasBackups: false },
  { overlay: 'overlays/prod', allocs: 5, monitors: 2, hasBackups: true },
  { overlay: 'overlays/tls', allocs: 3, monitors: 0, hasBackups: false },
  { overlay: 'overlays/tls-backup', allocs: 3, monitors: 0, hasBackups: true },
]) {
  describeDeployment(`deploy/k8s/${overlay}`, {
    tool: 'kubectl',
    render: () => renderWithId(`deploy/k8s/${overlay}`),
    namespace: 'seqsvr',
    domain: '',
    set: 'main',
    counts: { stores: 3, allocs, monitors },
    pods: ['store', 'alloc', 'seqctl', ...(hasBackups ? ['backup'] : [])],
  });
}

describe('the kustomize files', () => {
  it('are up to date with the chart, and so is its copy of the Prometheus rules', function () {
    need(this, 'helm');
    expect(run(process.execPath, ['scripts/chart-copies.ts', '--check'])).to.deep.equal({ code: 0, text: '' });
  });

  it('keep the immutable fields of running deployments, and their rolling update', function () {
    need(this, 'kubectl');
    const folder = temporaryFolder();
    const patch = {
      apiVersion: 'apps/v1',
      kind: 'StatefulSet',
      metadata: { name: 'store', namespace: 'seqsvr' },
      spec: { minReadySeconds: 1 },
    };
    const resources = [relative(folder, join(projectRoot, 'deploy/k8s/base'))];
    writeFileSync(
      join(folder, 'kustomization.yaml'),
      JSON.stringify({ resources, patches: [{ patch: JSON.stringify(patch) }] }),
    );
    const { sets } = render(folder);
    for (const [name, storage] of Object.entries({ store: '8Gi', alloc: '1Gi' })) {
      expect(sets.find(({ metadata }) => metadata.name === name)?.spec).to.deep.include({
        serviceName: name,
        podManagementPolicy: 'Parallel',
        selector: { matchLabels: { 'app.kubernetes.io/name': 'seqsvr', 'app.kubernetes.io/component': name } },
        volumeClaimTemplates: [
          {
            metadata: { name: 'data' },
            spec: { accessModes: ['ReadWriteOnce'], resources: { requests: { storage } } },
          },
        ],
        updateStrategy: { type: 'RollingUpdate', rollingUpdate: { partition: 0 } },
      });
    }
  });

  it('deny all traffic in their namespace that no policy allows', () => {
    const policies = readFileSync(join(projectRoot, 'deploy/k8s/base/network-policies.yaml'), 'utf8');
    expect(policies).to.include('name: default-deny\nspec:\n  podSelector: {}\n  policyTypes: [Ingress, Egress]\n');
  });

  it('put each store on its own machine and spread the stores over zones in the overlay prod', function () {
    need(this, 'kubectl');
    const { spec } = render('deploy/k8s/overlays/prod').templates.get('store')!;
    expect(spec.affinity?.podAntiAffinity).to.have.all.keys('requiredDuringSchedulingIgnoredDuringExecution');
    expect(spec.topologySpreadConstraints).to.deep.equal([
      { topologyKey: 'topology.kubernetes.io/zone', whenUnsatisfiable: 'DoNotSchedule' },
    ]);
  });

  it('have no cluster id and no insecure node in the overlay prod', function () {
    need(this, 'kubectl');
    const { text } = run('kubectl', ['kustomize', 'deploy/k8s/overlays/prod']);
    expect(text.match(/\bcluster: .*/g)).to.deep.equal(Array(3).fill("cluster: 'YOUR-CLUSTER-ID'"));
    expect(text).not.to.include('insecure');
  });

  it('mount valid certificates from secrets.sh in every pod of the TLS overlays', function () {
    need(this, 'kubectl');
    this.timeout(120_000);
    const secrets = makeSecrets({ ALLOCS: '5' });
    for (const overlay of ['tls', 'tls-backup', 'prod'])
      checkCertificates(renderWithId(`deploy/k8s/overlays/${overlay}`), secrets, ['seqsvr.seqsvr']);
  });
});
