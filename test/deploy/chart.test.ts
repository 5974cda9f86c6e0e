import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { parse } from 'yaml';
import { z } from 'zod';
import { systemRandom } from '../../src/base/random.ts';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../src/cli/cert/x509.ts';
import { principalOfAltNames } from '../../src/rpc/auth/access.ts';
import { projectRoot } from '../harness/project-root.ts';
import { checkCertificates, describeDeployment } from './k8s-rules.ts';
import {
  clusterOf,
  configOf,
  isAllowed,
  makeSecrets,
  matches,
  parseManifests,
  type Rendered,
  type Secrets,
  variableOf,
} from './manifests.ts';
import { need, run, type Said } from '../harness/processes/tools.ts';

const CHART = 'deploy/helm/seqsvr';
const CLUSTER_ID = '7c31e09a54bd4f28a6e3d1905b8c2f47';
const EVERYTHING = 'gateway.replicas=2,redis.enabled=true,monitoring.enabled=true,tls.tokensSecret=tokens';
const ENTRY = ['ids-seqsvr', 'ids-seqsvr.shop', 'ids-seqsvr.shop.svc.cluster.local'];
const COMPONENTS = ['store', 'alloc', 'gateway', 'seqctl', 'backup'];
const DAY_MS = 86_400_000;

for (const { values, counts, pods } of [
  { values: '', counts: { stores: 3, allocs: 3, monitors: 0 }, pods: ['backup'] },
  {
    values: `${EVERYTHING},store.replicas=5,alloc.replicas=17`,
    counts: { stores: 5, allocs: 17, monitors: 3 },
    pods: ['backup', 'gateway'],
  },
  {
    values: 'tls.mode=none,backup.enabled=false,store.replicas=1,alloc.replicas=1',
    counts: { stores: 1, allocs: 1, monitors: 0 },
    pods: [],
  },
]) {
  describeDeployment(`the chart with ${values || 'its defaults'}`, {
    tool: 'helm',
    render: () => render(values),
    namespace: 'shop',
    domain: '.shop.svc.cluster.local',
    set: 'shop/ids',
    counts,
    pods: ['store', 'alloc', 'seqctl', ...pods],
  });
}

describe('the chart', () => {
  let installed: Rendered;
  before(function () {
    need(this, 'helm');
    installed = render(EVERYTHING);
  });

  it('passes helm lint', () => {
    const { code, text } = run('helm', ['lint', '--strict', CHART, '--set', `clusterId=${CLUSTER_ID},${EVERYTHING}`]);
    expect(code, text).to.equal(0);
  });

  it('gives the stores and their hook the same grace period', () => {
    const template = render('store.terminationGracePeriodSeconds=600').templates.get('store')!;
    expect(template.spec.terminationGracePeriodSeconds).to.equal(600);
    expect(variableOf(template, 'SEQSVR_GRACE_SECONDS')).to.equal('600');
  });

  for (const [values, message] of [
    ['store.terminationGracePeriodSeconds=null', /terminationGracePeriodSeconds must be set/],
    ['store.terminationGracePeriodSeconds=30', /terminationGracePeriodSeconds/],
    ['clusterId=', /clusterId must be 32 .*openssl rand/],
    [`clusterId=${'f'.repeat(32)}`, /clusterId must be your own/],
    ['store.replicas=2', /store.replicas/],
    ['alloc.replicas=0', /alloc.replicas/],
    ['store.replica=5', /replica\b.* not allowed/],
    ['store.replicas=1,store.initialReplicas=3', /majority of the 3 initial stores, got 1/],
    ['store.join={3}', /store.join must list ordinals below store.replicas \(3\), got 3/],
    ['alloc.config.httpListen=x', /alloc.config must not set 'httpListen'/],
    ['tls.mode=none,tls.tokensSecret=tokens', /tokensSecret needs TLS/],
    ['tls.mode=secret,tls.trustBundles.peers=roots', /trustBundles needs tls.mode 'cert-manager'/],
    ['gateway.service.externalTrafficPolicy=Local', /needs the type NodePort or LoadBalancer/],
  ] as const) {
    it(`refuses ${values}`, () => {
      const { code, text } = template(values);
      expect(code).to.equal(1);
      expect(text).to.match(message);
    });
  }

  it('refuses every cluster id that the manual and the deployment files show', () => {
    const paths = ['docs', 'deploy'].flatMap((folder) =>
      readdirSync(join(projectRoot, folder), { recursive: true, encoding: 'utf8' }).map((name) =>
        join(projectRoot, folder, name),
      ),
    );
    const texts = paths
      .filter((path) => /\.(?:md|ya?ml)$/.test(path) && !path.includes('templates'))
      .map((path) => readFileSync(path, 'utf8'));
    const examples = new Set(texts.flatMap((text) => text.match(/\b[0-9a-f]{32}\b/g) ?? []));
    expect(examples).not.to.have.lengthOf(0);
    for (const id of examples) expect(template(`clusterId=${id}`).text, id).to.include('clusterId must be your own');
  });

  it('renders deterministically, with the cluster id in every config file', () => {
    expect(render(EVERYTHING).all).to.deep.equal(installed.all);
    const files = installed.configMaps.flatMap(({ data }) => Object.values(data));
    expect(files.map((text) => (parse(text) as { cluster: string }).cluster)).to.deep.equal(Array(7).fill(CLUSTER_ID));
  });

  for (const change of ['clusterId=91d4b7e2063a4c58bf1e7a2c9d305e86', 'store.replicas=5']) {
    it(`changes an immutable field for ${change}, and leaves the config files of running pods alone`, () => {
      const changed = render(`${EVERYTHING},${change}`);
      for (const [at, { spec }] of changed.sets.entries())
        expect(spec.volumeClaimTemplates).not.to.deep.equal(installed.sets[at]!.spec.volumeClaimTemplates);
      for (const { metadata } of changed.configMaps)
        expect(installed.configMaps.map((one) => one.metadata.name)).not.to.include(metadata.name);
    });
  }

  it('lets a sole founder join when its cluster grows, without changing a pod template', () => {
    const grown = render(`${EVERYTHING},store.replicas=3,store.initialReplicas=1,store.join={0}`);
    expect([...clusterOf(grown).stores.values()].map((store) => store.join)).to.deep.equal([true, true, true]);
    expect(grown.templates).to.deep.equal(render(`${EVERYTHING},store.replicas=3,store.initialReplicas=1`).templates);
  });

  it('sets join for added stores and those in store.join, without changing a pod template', () => {
    const scaled = render(`${EVERYTHING},store.replicas=5,store.initialReplicas=3,store.join={1},alloc.replicas=6`);
    const stores = [...clusterOf(scaled).stores.values()];
    expect(stores.map(({ join: joins, nodeId }) => (joins ? 'joins' : nodeId))).to.deep.equal([
      1,
      'joins',
      3,
      'joins',
      'joins',
    ]);
    for (const { name, advertise } of stores)
      expect(advertise).to.equal(`${name}.ids-seqsvr-store.shop.svc.cluster.local:7071`);
    expect(scaled.templates).to.deep.equal(installed.templates);
    expect(scaled.sets.map(({ spec }) => spec.volumeClaimTemplates)).to.deep.equal(
      installed.sets.map(({ spec }) => spec.volumeClaimTemplates),
    );
  });

  it('passes config keys to the nodes of one role, and marks only their pods as outdated', () => {
    const changed = render(`${EVERYTHING},store.config.raiseBy=20000000,gateway.config.limits.burst=2s`);
    expect([...clusterOf(changed).stores.values()].map(({ raiseBy }) => raiseBy)).to.deep.equal(
      Array(3).fill(20_000_000n),
    );
    expect(configOf('any', changed.templates.get('gateway')!, changed)).to.have.nested.property('limits.burstMs', 2000);
    const outdated = [...changed.templates].filter(
      ([name, one]) => JSON.stringify(one) !== JSON.stringify(installed.templates.get(name)),
    );
    expect(outdated.map(([name]) => name)).to.have.members(['store', 'gateway']);
  });

  it('stops a gateway only once its successor is ready', () => {
    const gateway = installed.deployments.find(({ metadata }) => metadata.name === 'ids-seqsvr-gateway');
    expect(gateway?.spec.strategy).to.deep.equal({
      type: 'RollingUpdate',
      rollingUpdate: { maxUnavailable: 0, maxSurge: 1 },
    });
  });

  it('can require a machine for each store and an even spread over zones', () => {
    const { spec } = render('store.spread=required').templates.get('store')!;
    expect(spec.affinity?.podAntiAffinity).to.have.all.keys('requiredDuringSchedulingIgnoredDuringExecution');
    expect(spec.topologySpreadConstraints).to.deep.equal([
      { topologyKey: 'topology.kubernetes.io/zone', whenUnsatisfiable: 'DoNotSchedule' },
    ]);
  });

  it('can require a machine for each store where machines have no zones', () => {
    const { spec } = render('store.spread=machines').templates.get('store')!;
    expect(spec.affinity?.podAntiAffinity).to.have.all.keys('requiredDuringSchedulingIgnoredDuringExecution');
    expect(spec.topologySpreadConstraints?.[0]?.whenUnsatisfiable).to.equal('ScheduleAnyway');
  });

  it('uses OnDelete for all pods with updateStrategy=OnDelete, and for stores in maintenance', () => {
    const strategiesOf = (values: string) =>
      Object.fromEntries(render(values).sets.map(({ metadata, spec }) => [metadata.name, spec.updateStrategy]));
    expect(Object.values(strategiesOf('updateStrategy=OnDelete'))).to.deep.equal([
      { type: 'OnDelete' },
      { type: 'OnDelete' },
    ]);
    expect(strategiesOf('store.maintenance=true')['ids-seqsvr-store']).to.deep.equal({ type: 'OnDelete' });
  });

  it('applies podLabels and podAnnotations to every pod, and keeps them out of the selectors', () => {
    const values = COMPONENTS.flatMap((name) => [`${name}.podLabels.mesh=${name}`, `${name}.podAnnotations.a=b`]);
    const { templates, sets } = render([EVERYTHING, ...values].join());
    for (const name of COMPONENTS) {
      const { metadata } = templates.get(name)!;
      expect(metadata.labels).to.deep.equal({ ...installed.templates.get(name)!.metadata.labels, mesh: name });
      expect(metadata['annotations']).to.include({ a: 'b' });
    }
    expect(sets.map(({ spec }) => spec.selector)).to.deep.equal(installed.sets.map(({ spec }) => spec.selector));
  });

  it("sets no user or group with openShift=true, and allows traffic to OpenShift's DNS", () => {
    const rendered = render(`${EVERYTHING},openShift=true`);
    expect(JSON.stringify(rendered.all)).not.to.match(/"(runAsUser|runAsGroup|fsGroup)"/);
    const to = { labels: {}, namespace: { 'kubernetes.io/metadata.name': 'openshift-dns' } };
    for (const { metadata: from } of rendered.templates.values())
      expect([rendered, installed].map((one) => isAllowed(one, { from, to, port: 5353 }))).to.deep.equal([true, false]);
  });

  it('binds the claim of the backups by a Job, whose name changes whenever its immutable spec does', () => {
    const namesOf = ({ all }: Rendered) => all.filter(({ kind }) => kind === 'Job').map((job) => job.metadata.name);
    expect(namesOf(installed)).to.have.length(1);
    expect(namesOf(render('image.tag=next'))).not.to.deep.equal(namesOf(installed));
    expect(namesOf(render('backup.existingClaim=old'))).to.deep.equal([]);
  });

  it('mounts the CAs of tls.trustBundles in every pod, so that two CAs can be trusted together', async () => {
    const rendered = render(`${EVERYTHING},tls.trustBundles.callers=callers,tls.trustBundles.peers=peers`);
    const [secrets, next] = [new Map(await issueCertificates(rendered)), await issueCertificates(rendered)];
    for (const [bundle, kind] of Object.entries({ callers: 'store', peers: 'store-peer' })) {
      const roots = [secrets, next].map((issued) => issued.get(`ids-seqsvr-${kind}-0-tls`)!['ca.crt']);
      secrets.set(bundle, { 'ca.crt': roots.join('') });
    }
    // Pod 0 has been renewed under the next root, and the others have not.
    for (const [name, files] of next) if (name.endsWith('-0-tls')) secrets.set(name, files);
    checkCertificates({ ...rendered, monitors: [] }, secrets, ENTRY);
    expect(JSON.stringify(rendered.of('PodMonitor', z.unknown()))).to.include('"ca":{"configMap":{"name":"callers"');
  });

  it('starts no store or backup with store.maintenance, and mounts the backups for seqctl', () => {
    const { templates, cronJobs } = render('store.maintenance=true,seqctl.mountBackups=true,backup.existingClaim=old');
    expect(templates.get('store')!.spec.containers[0])
      .to.include.keys('command')
      .and.not.to.have.any.keys('args', 'livenessProbe', 'lifecycle');
    expect(cronJobs.map(({ spec }) => spec.suspend)).to.deep.equal([true]);
    for (const name of ['seqctl', 'backup'])
      expect(templates.get(name)!.spec.volumes).to.deep.include({
        name: 'backup',
        persistentVolumeClaim: { claimName: 'old' },
      });
  });

  it('shares no name with another release in its namespace, and selects no pods but its own', () => {
    const other = render(EVERYTHING, 'orders');
    const namesOf = ({ all }: Rendered): string[] => all.map(({ kind, metadata }) => `${kind}/${metadata.name}`);
    expect(namesOf(other).filter((name) => namesOf(installed).includes(name))).to.deep.equal([]);
    const selectors = [
      ...installed.services.map(({ spec }) => spec.selector),
      ...[...installed.sets, ...installed.budgets, ...installed.monitors].map(({ spec }) => spec.selector.matchLabels),
      ...installed.policies.map(({ spec }) => spec.podSelector.matchLabels),
    ];
    for (const { metadata } of other.templates.values())
      expect(selectors.filter((one) => matches(one, metadata.labels))).to.deep.equal([]);
    expect(
      isAllowed(installed, {
        from: other.templates.get('store')!.metadata,
        to: installed.templates.get('store')!.metadata,
        port: 7081,
      }),
    ).to.equal(false);
  });

  it('ships the rules of deploy/prometheus unchanged', () => {
    const rules = z.object({ groups: z.array(z.unknown()) });
    const groupsIn = (name: string): unknown[] =>
      rules.parse(parse(readFileSync(join(projectRoot, 'deploy/prometheus', name), 'utf8'))).groups;
    const shipped = installed.of('PrometheusRule', z.object({ spec: rules }));
    expect(shipped).to.deep.equal([{ spec: { groups: [...groupsIn('recording.yml'), ...groupsIn('alerts.yml')] } }]);
  });

  it('asks cert-manager for valid certificates for every pod and for Prometheus', async () => {
    const rendered = render(`${EVERYTHING},gateway.advertise=ids.example.net:7091,gateway.hosts={203.0.113.7}`);
    const secrets = await issueCertificates(rendered);
    checkCertificates(rendered, secrets, ENTRY);
    const names = new X509Certificate(secrets.get('ids-seqsvr-gateway-tls')!['tls.crt']!).subjectAltName;
    expect(names).to.include('IP Address:203.0.113.7').and.to.include('DNS:ids-seqsvr-gateway.shop,');
  });

  it('mounts valid certificates from secrets.sh', function () {
    need(this, 'kubectl');
    this.timeout(120_000);
    const secrets = makeSecrets({
      RELEASE: 'ids',
      NAMESPACE: 'shop',
      STORES: '1',
      ALLOCS: '1',
      GATEWAY_HOSTS: 'ids.example.net',
    });
    const rendered = render(
      `${EVERYTHING},tls.mode=secret,store.replicas=1,alloc.replicas=1,gateway.advertise=ids.example.net:7091`,
    );
    expect(rendered.all.map(({ kind }) => kind)).not.to.include('Certificate');
    checkCertificates(rendered, secrets, ENTRY);
  });
});

function template(values: string, release = 'ids'): Said {
  return run('helm', ['template', release, CHART, '--namespace', 'shop', '--set', `clusterId=${CLUSTER_ID},${values}`]);
}

function render(values: string, release?: string): Rendered {
  const { code, text } = template(values, release);
  if (code !== 0) throw new Error(`helm template: ${text}`);
  return parseManifests(text);
}

/** Stands in for cert-manager: creates the Secret of each Certificate, signed by the root that its Issuer names. */
async function issueCertificates(rendered: Rendered): Promise<Secrets> {
  const texts = z.array(z.string()).default([]);
  const fields = { isCA: z.boolean().default(false), uris: texts, dnsNames: texts, ipAddresses: texts, usages: texts };
  const certificate = z.object({
    spec: z.object({ secretName: z.string(), issuerRef: z.object({ name: z.string() }), ...fields }),
  });
  const issuer = z.object({
    metadata: z.object({ name: z.string() }),
    spec: z.object({ ca: z.object({ secretName: z.string() }).optional() }),
  });
  const issuers = new Map(
    rendered.of('Issuer', issuer).map(({ metadata, spec }) => [metadata.name, spec.ca?.secretName]),
  );
  const requests = rendered.of('Certificate', certificate).map(({ spec }) => spec);
  const common = { validity: { fromMs: Date.now() - DAY_MS, toMs: Date.now() + 90 * DAY_MS }, random: systemRandom };

  const roots = new Map<string | undefined, KeyedCertificate>();
  for (const { secretName, issuerRef } of requests.filter(({ isCA }) => isCA)) {
    expect(issuers).to.include.keys(issuerRef.name);
    roots.set(secretName, await makeCa({ name: secretName, ...common }));
  }
  const secrets = new Map<string, Record<string, string>>();
  for (const { secretName, issuerRef, uris, dnsNames, ipAddresses, usages } of requests.filter(({ isCA }) => !isCA)) {
    const ca = roots.get(issuers.get(issuerRef.name))!;
    const principal = principalOfAltNames(uris.map((uri) => `URI:${uri}`).join(', '))!;
    const hosts = [...dnsNames, ...ipAddresses];
    expect(usages).to.have.members(['digital signature', 'client auth', ...(hosts.length > 0 ? ['server auth'] : [])]);
    const { cert, key } = await makeLeaf({ ca, principal, hosts, isServer: hosts.length > 0, ...common });
    secrets.set(secretName, { 'ca.crt': ca.cert, 'tls.crt': cert, 'tls.key': key });
  }
  return secrets;
}
