import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { z } from 'zod';
import { checkTlsSetup, type TlsSetup } from '../../src/cli/doctor/tls.ts';
import { type NodeConfig, parseConfig } from '../../src/config/config.ts';
import { projectRoot } from '../harness/project-root.ts';
import type { Cluster } from './configs.ts';
import { run } from '../harness/processes/tools.ts';
import '../harness/built-package.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const labels = z.record(z.string(), z.string());
const probe = z.object({
  httpGet: z.object({ path: z.string(), port: z.string(), scheme: z.string().default('HTTP') }),
  terminationGracePeriodSeconds: z.number().optional(),
});
const container = z.object({
  name: z.string(),
  image: z.string(),
  args: z.array(z.string()).optional(),
  env: z.array(z.object({ name: z.string(), value: z.string().optional() })),
  ports: z.array(z.object({ name: z.string(), containerPort: z.number() })).default([]),
  startupProbe: probe.optional(),
  livenessProbe: probe.optional(),
  readinessProbe: probe.optional(),
  lifecycle: z.object({ preStop: z.object({ exec: z.object({ command: z.array(z.string()) }) }) }).optional(),
  resources: z.object({ requests: labels, limits: labels }),
  securityContext: z.unknown(),
  volumeMounts: z.array(z.object({ name: z.string(), mountPath: z.string() })),
});
const source = z.object({
  name: z.string(),
  optional: z.boolean().default(false),
  items: z.array(z.object({ key: z.string(), path: z.string() })),
});
const projection = z.object({ secret: source.optional(), configMap: source.optional() });
const volume = z.object({
  name: z.string(),
  configMap: z.object({ name: z.string() }).optional(),
  secret: z.object({ secretName: z.string() }).optional(),
  projected: z.object({ sources: z.array(projection) }).optional(),
  persistentVolumeClaim: z.object({ claimName: z.string() }).optional(),
});
/** Loose, so that a comparison of two templates sees every field. */
const template = z.object({
  metadata: z.looseObject({ labels }),
  spec: z.looseObject({
    terminationGracePeriodSeconds: z.number().default(30),
    automountServiceAccountToken: z.boolean(),
    securityContext: z.looseObject({}),
    affinity: z.looseObject({ podAntiAffinity: z.looseObject({}).optional() }).optional(),
    topologySpreadConstraints: z.array(z.object({ topologyKey: z.string(), whenUnsatisfiable: z.string() })).optional(),
    containers: z.tuple([container.loose()]),
    volumes: z.array(volume),
  }),
});
const named = z.object({ name: z.string() });
const statefulSet = z.object({
  metadata: named,
  spec: z.object({
    serviceName: z.string(),
    replicas: z.number(),
    podManagementPolicy: z.string(),
    updateStrategy: z.unknown(),
    selector: z.object({ matchLabels: labels }),
    template,
    volumeClaimTemplates: z.array(z.looseObject({ metadata: named.loose() })),
  }),
});
const deployment = z.object({ metadata: named, spec: z.object({ strategy: z.unknown().optional(), template }) });
const cronJob = z.object({
  metadata: named,
  spec: z.object({ suspend: z.boolean().default(false), jobTemplate: z.object({ spec: z.object({ template }) }) }),
});
const service = z.object({
  metadata: z.object({ name: z.string() }),
  spec: z.object({
    clusterIP: z.string().optional(),
    publishNotReadyAddresses: z.boolean().optional(),
    selector: labels,
    ports: z.array(
      z.object({ name: z.string(), port: z.number(), targetPort: z.string(), appProtocol: z.string().optional() }),
    ),
  }),
});
const configMap = z.object({ metadata: z.object({ name: z.string() }), data: labels });
const budget = z.object({
  spec: z.object({ maxUnavailable: z.number(), selector: z.object({ matchLabels: labels }) }),
});
const selector = z.strictObject({ matchLabels: labels.default({}) });
const peers = z
  .array(z.strictObject({ podSelector: selector.optional(), namespaceSelector: selector.optional() }))
  .min(1);
const ports = z.array(z.object({ port: z.number() })).optional();
const policy = z.object({
  metadata: named,
  spec: z.object({
    podSelector: selector,
    policyTypes: z.array(z.string()),
    ingress: z.array(z.object({ from: peers, ports })).default([]),
    egress: z.array(z.object({ to: peers, ports })).default([]),
  }),
});

const relabeling = z.object({ targetLabel: z.string(), replacement: z.string().optional() });
const scrapeTls = z.object({ serverName: z.string(), keySecret: z.object({ name: z.string(), key: z.string() }) });
const monitor = z.object({
  metadata: z.object({ name: z.string() }),
  spec: z.object({
    selector: z.object({ matchLabels: labels }),
    podMetricsEndpoints: z.tuple([
      z.object({ port: z.string(), tlsConfig: scrapeTls.optional(), relabelings: z.array(relabeling) }),
    ]),
  }),
});

const anything = z.looseObject({
  kind: z.string(),
  metadata: z.object({ name: z.string(), namespace: z.string().optional() }),
});

export type StatefulSet = z.infer<typeof statefulSet>;
export type PodTemplate = z.infer<typeof template>;
/** The output of an overlay or the chart, with the parts that the tests look at. */
export type Rendered = ReturnType<typeof parseManifests>;
/** The files of each Secret and of each ConfigMap with roots, by its name. */
export type Secrets = ReadonlyMap<string, Readonly<Record<string, string>>>;

/** Needs kubectl. Throws if kustomize fails. */
export function render(folder: string): Rendered {
  const { code, text } = run('kubectl', ['kustomize', folder]);
  if (code !== 0) throw new Error(`kubectl kustomize ${folder}: ${text}`);
  return parseManifests(text);
}

/** Throws if an object lacks a field that the tests need. */
export function parseManifests(text: string) {
  const all = z.array(anything).parse(parseAllDocuments(text).map((document): unknown => document.toJS()));
  const of = <Part extends z.ZodType>(kind: string, part: Part): z.infer<Part>[] =>
    z.array(part).parse(all.filter((one) => one.kind === kind));
  const sets = of('StatefulSet', statefulSet);
  const deployments = of('Deployment', deployment);
  const cronJobs = of('CronJob', cronJob);
  const templates = [
    ...[...sets, ...deployments].map(({ spec }) => spec.template),
    ...cronJobs.map(({ spec }) => spec.jobTemplate.spec.template),
  ];
  return {
    all,
    of,
    sets,
    deployments,
    cronJobs,
    /** By the name of the container: store, alloc, gateway, seqctl or backup. */
    templates: new Map(templates.map((one) => [one.spec.containers[0].name, one])),
    services: of('Service', service),
    configMaps: of('ConfigMap', configMap),
    budgets: of('PodDisruptionBudget', budget),
    policies: of('NetworkPolicy', policy),
    monitors: of('PodMonitor', monitor),
  };
}

/** Names of the pods that a set makes. */
export function podsOf({ metadata, spec }: StatefulSet): string[] {
  return Array.from({ length: spec.replicas }, (_, ordinal) => `${metadata.name}-${ordinal}`);
}

/**
 * The file that a pod runs with, as its mounts and variables say, read by the program's own parser. Throws when there
 * is none.
 */
export function configOf(pod: string, from: PodTemplate, { configMaps }: Rendered): NodeConfig {
  const { containers, volumes } = from.spec;
  const path = variableOf(from, 'SEQSVR_CONFIG')?.replace('$(POD_NAME)', pod) ?? '';
  const mount = containers[0].volumeMounts.find(({ mountPath }) => path.startsWith(`${mountPath}/`));
  const map = volumes.find(({ name }) => name === mount?.name)?.configMap?.name;
  const text = configMaps.find(({ metadata }) => metadata.name === map)?.data[
    path.slice((mount?.mountPath.length ?? 0) + 1)
  ];
  if (text === undefined) throw new Error(`${pod}: no ConfigMap has ${path}`);
  return parseConfig(text, path);
}

export function variableOf({ spec }: PodTemplate, variable: string): string | undefined {
  return spec.containers[0].env.find(({ name }) => name === variable)?.value;
}

/** All pods of the overlay, by name. */
export function clusterOf(rendered: Rendered): Cluster {
  const configs = rendered.sets.flatMap((set) =>
    podsOf(set).map((pod) => [pod, configOf(pod, set.spec.template, rendered)] as const),
  );
  return {
    stores: new Map(configs.flatMap(([pod, config]) => (config.role === 'store' ? [[pod, config] as const] : []))),
    allocs: new Map(configs.flatMap(([pod, config]) => (config.role === 'alloc' ? [[pod, config] as const] : []))),
  };
}

export function matches(selector: Readonly<Record<string, string>>, given: Readonly<Record<string, string>>): boolean {
  return Object.entries(selector).every(([key, value]) => given[key] === value);
}

/** One end of a connection. Without `namespace` it is in the namespace of the policies. */
export interface Endpoint {
  readonly labels: Readonly<Record<string, string>>;
  /** The labels of another namespace. */
  readonly namespace?: Readonly<Record<string, string>>;
}

/** Whether the policies let a connection leave `from` and enter `to`. */
export function isAllowed(
  { policies }: Rendered,
  { from, to, port }: { readonly from: Endpoint; readonly to: Endpoint; readonly port: number },
): boolean {
  const passes = (type: 'Ingress' | 'Egress', self: Endpoint, other: Endpoint): boolean => {
    const applying = policies.filter(
      ({ spec }) =>
        self.namespace === undefined &&
        spec.policyTypes.includes(type) &&
        matches(spec.podSelector.matchLabels, self.labels),
    );
    const rules = applying.flatMap(({ spec }) =>
      type === 'Ingress' ? spec.ingress : spec.egress.map((rule) => ({ ...rule, from: rule.to })),
    );
    const selects = ({ podSelector, namespaceSelector }: z.infer<typeof peers>[number]): boolean =>
      matches(podSelector?.matchLabels ?? {}, other.labels) &&
      (namespaceSelector === undefined
        ? other.namespace === undefined
        : matches(namespaceSelector.matchLabels, other.namespace ?? {}));
    return (
      applying.length === 0 ||
      rules.some((rule) => (rule.ports?.some((one) => one.port === port) ?? true) && rule.from.some(selects))
    );
  };
  return passes('Egress', from, to) && passes('Ingress', to, from);
}

/** Runs secrets.sh with these variables. Needs kubectl. */
export function makeSecrets(variables: Readonly<Record<string, string>>): Secrets {
  const folder = temporaryFolder();
  const SEQCTL = `${process.execPath} ${join(projectRoot, 'dist/src/cli/main.js')}`;
  const { code, text } = run('deploy/k8s/overlays/tls/secrets.sh', [folder], { ...variables, SEQCTL });
  if (code !== 0) throw new Error(`secrets.sh: ${text}`);
  const secrets = parseManifests(readFileSync(text.replace('kubectl apply -f ', '').trim(), 'utf8')).of(
    'Secret',
    configMap,
  );
  const decode = ([name, value]: [string, string]) => [name, Buffer.from(value, 'base64').toString()] as const;
  return new Map(
    secrets.map(({ metadata, data }) => [metadata.name, Object.fromEntries(Object.entries(data).map(decode))]),
  );
}

/** Checks the mounted files of a TLS setup as `seqctl check tls` does. Returns its findings without the days left. */
export function checkMountedTls(from: PodTemplate, secrets: Secrets, setup: TlsSetup): string[] {
  const read = (path: string | undefined): string => mountedIn(from, secrets, path ?? '');
  const texts = { ca: read(setup.files.ca), cert: read(setup.files.cert), key: read(setup.files.key), keyMode: 0o440 };
  return checkTlsSetup(setup, texts, Date.now()).map(
    ({ verdict, what }) => `${verdict} ${what.replace(/, days left.*/, '')}`,
  );
}

/** The file that a container finds at this path, where Secrets are mounted. Throws if there is none. */
export function mountedIn({ spec }: PodTemplate, secrets: Secrets, path: string): string {
  const mount = spec.containers[0].volumeMounts.find(({ mountPath }) => path.startsWith(`${mountPath}/`));
  const { secret, projected } = spec.volumes.find(({ name }) => name === mount?.name) ?? {};
  const files = { ...secrets.get(secret?.secretName ?? '') };
  for (const { name, optional, items } of projected?.sources.map((one) => (one.secret ?? one.configMap)!) ?? []) {
    const data = secrets.get(name);
    if (data === undefined && !optional) throw new Error(`the pod waits for ${name}`);
    if (data !== undefined) for (const item of items) files[item.path] = data[item.key]!;
  }
  const text = files[path.slice((mount?.mountPath.length ?? 0) + 1)];
  if (text === undefined) throw new Error(`no Secret has ${path}`);
  return text;
}
