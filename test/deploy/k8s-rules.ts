import { expect } from 'chai';
import { tlsSetupsOf } from '../../src/cli/doctor/tls.ts';
import type { NodeConfig } from '../../src/config/config.ts';
import { PORTS } from '../../src/config/ports.ts';
import { parseStopLimitMs, STOP_LIMIT_MS } from '../../src/daemon/stop-limits.ts';
import { discordIn, portOf } from './configs.ts';
import {
  checkMountedTls,
  clusterOf,
  configOf,
  type Endpoint,
  isAllowed,
  matches,
  mountedIn,
  podsOf,
  type PodTemplate,
  type Rendered,
  type Secrets,
  variableOf,
} from './manifests.ts';
import { need } from '../harness/processes/tools.ts';

/** The longest time that the preStop hook takes: twice its limit for one command. */
const HOOK_LIMIT_MS = 10_000;

/** One way to render an overlay or the chart, and what it should contain. */
interface Deployment {
  readonly tool: string;
  readonly render: () => Rendered;
  readonly namespace: string;
  /** What follows POD.SERVICE in an advertised address. */
  readonly domain: string;
  /** The label `set` of the metrics. */
  readonly set: string;
  readonly counts: { readonly stores: number; readonly allocs: number; readonly monitors: number };
  /** The kinds of pods. */
  readonly pods: readonly string[];
}

/** The rules that hold for every kustomize overlay and for the chart with any values. */
export function describeDeployment(title: string, expected: Deployment): void {
  describe(title, () => {
    let rendered: Rendered;
    let nodes: ReturnType<typeof nodesOf>;
    before(function () {
      need(this, expected.tool);
      rendered = expected.render();
      nodes = nodesOf(rendered);
    });

    it('gives every pod a config file, all of one cluster', () => {
      const cluster = clusterOf(rendered);
      expect([cluster.stores.size, cluster.allocs.size]).to.deep.equal([
        expected.counts.stores,
        expected.counts.allocs,
      ]);
      expect(discordIn(cluster)).to.deep.equal([]);
      expect([...rendered.templates.keys()]).to.have.members(expected.pods);
    });

    it('advertises names that the headless Services publish, also for pods that are not ready', () => {
      for (const set of rendered.sets) {
        const headless = rendered.services.find(({ metadata }) => metadata.name === set.spec.serviceName);
        expect(headless?.spec).to.include({ clusterIP: 'None', publishNotReadyAddresses: true });
        expect(matches(headless!.spec.selector, set.spec.template.metadata.labels)).to.equal(true);
        for (const pod of podsOf(set)) {
          const config = configOf(pod, set.spec.template, rendered);
          const dialed = config.role === 'store' ? [config.advertise, config.peerAdvertise] : [config.advertise!];
          const listened = config.role === 'store' ? [config.listen, config.peerListen] : [config.listen!];
          expect(dialed).to.deep.equal(
            listened.map((address) => `${pod}.${set.spec.serviceName}${expected.domain}:${portOf(address)}`),
          );
        }
      }
    });

    it('declares exactly the ports that the nodes listen on', () => {
      for (const { template, config } of nodes) {
        const [container] = template.spec.containers;
        expect(container.ports.map(({ containerPort }) => containerPort)).to.have.members(portsOf(config));
        for (const { spec } of rendered.services.filter((service) =>
          matches(service.spec.selector, template.metadata.labels),
        )) {
          for (const { port, targetPort } of spec.ports)
            expect(container.ports).to.deep.include({ name: targetPort, containerPort: port });
        }
      }
    });

    it('probes /livez and /readyz on the admin port, over HTTPS if the node has TLS', () => {
      for (const { template, config } of nodes) {
        const [{ startupProbe, livenessProbe, readinessProbe }] = template.spec.containers;
        const scheme = config.tls === undefined ? 'HTTP' : 'HTTPS';
        expect([startupProbe, livenessProbe, readinessProbe].map((probe) => probe?.httpGet)).to.deep.equal(
          ['/livez', '/livez', config.role === 'store' ? '/readyz?caught-up' : '/readyz'].map((path) => ({
            path,
            port: 'admin',
            scheme,
          })),
        );
      }
    });

    it('keeps data on a volume of the pod, and transfers leadership before a store stops', () => {
      const { stores, allocs } = clusterOf(rendered);
      for (const set of rendered.sets) {
        const [container] = set.spec.template.spec.containers;
        const config = stores.get(podsOf(set)[0]!) ?? allocs.get(podsOf(set)[0]!)!;
        const mount = container.volumeMounts.find(({ mountPath }) => config.dataDir?.startsWith(`${mountPath}/`));
        expect(set.spec.volumeClaimTemplates.map(({ metadata }) => metadata.name)).to.deep.equal([mount?.name]);
        const hook = container.lifecycle?.preStop.exec.command;
        expect(hook).to.deep.equal(
          config.role === 'store' ? ['node', '/opt/seqsvr/deploy/hand-over.mjs'] : ['sleep', '5'],
        );
      }
    });

    it('gives a store a grace period of a day, but only 60 s after a failed probe', () => {
      const template = rendered.templates.get('store')!;
      expect(variableOf(template, 'SEQSVR_HOLD_STOP')).to.equal('true');
      expect(template.spec.terminationGracePeriodSeconds).to.equal(86_400);
      expect(variableOf(template, 'SEQSVR_GRACE_SECONDS')).to.equal('86400');
      const [{ startupProbe, livenessProbe }] = template.spec.containers;
      for (const probe of [startupProbe, livenessProbe]) expect(probe?.terminationGracePeriodSeconds).to.equal(60);
    });

    it('sets appProtocol tcp on HTTP ports with TLS, so that a mesh does not parse them', () => {
      const hasTls = nodes[0]!.config.tls !== undefined;
      for (const port of rendered.services.flatMap(({ spec }) => spec.ports).filter(({ name }) => name === 'http'))
        expect(port.appProtocol).to.equal(hasTls ? 'tcp' : undefined);
    });

    it('sets a grace period longer than the preStop hook plus the stop limit', () => {
      for (const { template } of nodes)
        expect(template.spec.terminationGracePeriodSeconds * 1000).to.be.greaterThan(STOP_LIMIT_MS + HOOK_LIMIT_MS);
    });

    it("ends an AllocSvr's stop timeout 5 s before its grace period, counting the preStop hook", () => {
      const template = rendered.templates.get('alloc')!;
      const hookMs = 1000 * Number(template.spec.containers[0].lifecycle?.preStop.exec.command[1]);
      const limitMs = parseStopLimitMs(variableOf(template, 'SEQSVR_STOP_TIMEOUT') ?? '');
      expect(template.spec.terminationGracePeriodSeconds * 1000 - hookMs - limitMs).to.equal(5_000);
    });

    it('meets the restricted pod security level, with a read-only file system and no CPU limit', () => {
      for (const { spec } of rendered.templates.values()) {
        const { securityContext, automountServiceAccountToken, containers } = spec;
        expect(securityContext).to.deep.include({
          runAsNonRoot: true,
          runAsUser: 65532,
          fsGroup: 65532,
          seccompProfile: { type: 'RuntimeDefault' },
        });
        expect(automountServiceAccountToken).to.equal(false);
        expect(containers[0].securityContext).to.deep.equal({
          allowPrivilegeEscalation: false,
          readOnlyRootFilesystem: true,
          capabilities: { drop: ['ALL'] },
        });
        expect(containers[0].resources.limits, 'a throttled process loses its lease').not.to.have.property('cpu');
      }
    });

    it('uses RollingUpdate for stores and AllocSvrs, and a disruption budget of one pod per role', () => {
      for (const { spec } of rendered.sets) expect(spec.updateStrategy).to.include({ type: 'RollingUpdate' });
      for (const { template } of nodes) {
        const budgets = rendered.budgets.filter((one) =>
          matches(one.spec.selector.matchLabels, template.metadata.labels),
        );
        expect(budgets.map((one) => one.spec.maxUnavailable)).to.deep.equal([1]);
      }
    });

    it('points seqctl and the backups at the stores, with a certificate if those have TLS', () => {
      const stores = [...clusterOf(rendered).stores.values()];
      for (const template of operatorsOf(rendered)) {
        expect(variableOf(template, 'SEQSVR_ENDPOINTS')?.split(',')).to.deep.equal(
          stores.slice(0, 3).map(({ advertise }) => advertise),
        );
        expect(variableOf(template, 'SEQSVR_CERT') !== undefined).to.equal(stores[0]!.tls !== undefined);
      }
    });

    it('admits the connections of nodes, consoles, operators, clients and Prometheus, and no others', () => {
      const ends = new Map<string, Endpoint>([
        ...[...rendered.templates].map(([name, { metadata }]) => [name, { labels: metadata.labels }] as const),
        ['client', { labels: { 'seqsvr/role': 'client' }, namespace: {} }],
        ['prometheus', { labels: {}, namespace: { 'seqsvr/role': 'monitoring' } }],
        ['stranger', { labels: {} }],
        ['operator elsewhere', { labels: { 'seqsvr/role': 'operator' }, namespace: {} }],
      ]);
      for (const { template, config } of nodes) {
        for (const port of portsOf(config)) {
          const admitted = [...ends]
            .filter(([, from]) => isAllowed(rendered, { from, to: template.metadata, port }))
            .map(([name]) => name);
          const special: Record<number, readonly string[]> = {
            7081: ['store'],
            7071: expected.pods,
            7072: [...expected.pods, 'prometheus'],
          };
          expect(admitted, `${config.role}:${port}`).to.have.members(special[port] ?? [...expected.pods, 'client']);
        }
      }
      const dns = { labels: {}, namespace: { 'kubernetes.io/metadata.name': 'kube-system' } };
      for (const { metadata: from } of rendered.templates.values())
        expect([53, 443].map((port) => isAllowed(rendered, { from, to: dns, port }))).to.deep.equal([true, false]);
    });

    it('gives the metrics the labels that the rules and the dashboard use', () => {
      expect(rendered.monitors).to.have.length(expected.counts.monitors);
      for (const { spec } of rendered.monitors) {
        const scraped = [...rendered.templates].filter(([, { metadata }]) =>
          matches(spec.selector.matchLabels, metadata.labels),
        );
        const [{ port, relabelings }] = spec.podMetricsEndpoints;
        expect(port).to.equal('admin');
        const labels = Object.fromEntries(
          relabelings.map(({ targetLabel, replacement }) => [targetLabel, replacement]),
        );
        expect(
          scraped.map(([role]) => ({ job: `seqsvr-${role}`, set: expected.set, instance: undefined })),
        ).to.deep.equal([labels]);
      }
    });

    it('puts everything in one namespace', () => {
      for (const { kind, metadata } of rendered.all)
        expect(kind === 'Namespace' ? metadata.name : metadata.namespace, metadata.name).to.equal(expected.namespace);
    });
  });
}

/**
 * Checks the certificates that every pod mounts, and those of Prometheus. `entries` are names of the AllocSvrs'
 * Service.
 */
export function checkCertificates(rendered: Rendered, secrets: Secrets, entries: readonly string[]): void {
  const root = mountedIn(rendered.templates.get('store')!, secrets, '/etc/seqsvr-tls/ca.crt');
  const scrapes = rendered.monitors.map(({ spec }) => spec.podMetricsEndpoints[0].tlsConfig!);
  for (const { template, config } of nodesOf(rendered)) {
    const setups = tlsSetupsOf(config);
    expect(setups).to.have.length(config.role === 'store' ? 2 : 1);
    for (const setup of setups) {
      for (const host of [
        setup.host,
        ...scrapes.map(({ serverName }) => serverName),
        ...(config.role === 'alloc' ? entries : []),
      ])
        expect(checkMountedTls(template, secrets, { ...setup, host })).to.deep.equal([
          `ok ${setup.key}: seqsvr://${config.role}/${config.name}`,
        ]);
      expect(mountedIn(template, secrets, setup.files.ca) === root, 'only the peer port has another root').to.equal(
        setup.key === 'tls',
      );
    }
  }
  for (const template of operatorsOf(rendered)) {
    const [ca = '', cert, key] = ['SEQSVR_CA', 'SEQSVR_CERT', 'SEQSVR_KEY'].map((name) => variableOf(template, name));
    const findings = checkMountedTls(template, secrets, {
      key: 'tls',
      files: { ca, cert, key },
      owner: undefined,
      host: undefined,
    });
    expect(findings.join()).to.match(/^ok tls: seqsvr:\/\/admin\/\w+$/);
    expect(mountedIn(template, secrets, ca)).to.equal(root);
  }
  for (const { keySecret } of scrapes)
    expect(secrets.get(keySecret.name)).to.include({ 'ca.crt': root }).and.to.include.keys('tls.crt', keySecret.key);
}

/** Every store and AllocSvr, and one gateway if there are any. */
function nodesOf(rendered: Rendered): { readonly template: PodTemplate; readonly config: NodeConfig }[] {
  const pods = rendered.sets.flatMap((set) => podsOf(set).map((pod) => ({ pod, template: set.spec.template })));
  const gateway = rendered.templates.get('gateway');
  if (gateway !== undefined) pods.push({ pod: 'any', template: gateway });
  return pods.map(({ pod, template }) => ({ template, config: configOf(pod, template, rendered) }));
}

function operatorsOf({ templates }: Rendered): PodTemplate[] {
  return ['seqctl', 'backup'].flatMap((name) => templates.get(name) ?? []);
}

function portsOf(config: NodeConfig): number[] {
  const keys: readonly string[] = Object.keys(PORTS[config.role]);
  return Object.entries(config).flatMap(([key, value]) =>
    keys.includes(key) && typeof value === 'string' ? [Number(portOf(value))] : [],
  );
}
