import { chmodSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { expect } from 'chai';
import type { ClientTls } from '../../src/client/options.ts';
import { figure } from '../harness/figure.ts';
import { assertUndisturbed, type LoadReport, showReport } from '../harness/load/follow-load.ts';
import { type Release, releasedOrSkip } from '../harness/releases/released.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';
import { Cluster } from './cluster/cluster.ts';
import { DNS_CACHE_MS } from './cluster/dns.ts';
import { CLIENT_NODE, NODES } from './cluster/kubelet.ts';
import type { Pod } from './cluster/objects.ts';
import { ZONE_LABEL } from './cluster/volumes.ts';
import { LOGS_VARIABLE, SHORT_VARIABLE } from './settings.ts';

export const WAIT_LIMIT_MS = 300_000;
export const CASE_LIMIT_MS = 900_000;
const SAMPLE_MS = 100;
/** The gate may run on a busy machine, so it fails only if a reader waits out the write timeout. */
const READER_DELAY_MAX_MS = process.env[SHORT_VARIABLE] === 'true' ? 10_000 : scaled(1_000);

/** The application's pods. Only `inside` has the label that the policies admit. */
const CALLERS = { inside: { 'seqsvr/role': 'client' }, outside: {} };
const TMP = { name: 'tmp', mountPath: '/tmp' };

export interface Caller {
  readonly pod: keyof typeof CALLERS;
  readonly endpoints: readonly string[];
  readonly tls?: ClientTls;
  /** Replaces the limit of 1 s. */
  readonly readerDelayMaxMs?: number;
}

let started: Promise<Cluster> | undefined;

/** The suite's one cluster, without a namespace `seqsvr`. */
export async function emptyCluster(): Promise<Cluster> {
  const cluster = await (started ??= startCluster());
  await cluster.run(`
    if kubectl get namespace seqsvr; then
      kubectl --namespace seqsvr delete statefulsets,deployments,pods --all --grace-period 1 --wait=false
    fi`);
  // A pod that was terminating already keeps its grace period of a day.
  for (const name of runningStores(cluster)) cluster.kubelet.workerOf('seqsvr', name)?.runs.get('store')?.kill();
  await cluster.run(`
    kubectl delete namespace seqsvr --ignore-not-found
    kubectl uncordon ${[...NODES.keys()].join(' ')}
    ${[...NODES].map(([node, zone]) => `kubectl label --overwrite node ${node} ${ZONE_LABEL}=${zone}`).join('\n')}
    rm -rf certificates orders`);
  cluster.dnsCacheMs = DNS_CACHE_MS;
  return cluster;
}

/** Makes a release's program the image with its version as the tag, and returns the folder of its deployment files. */
export async function provide(context: Mocha.Context, cluster: Cluster, release: Release): Promise<string> {
  const { root } = await releasedOrSkip(context, release);
  context.timeout(CASE_LIMIT_MS);
  // The release is built in a private folder, but the pods run as another user.
  chmodSync(root, 0o755);
  cluster.images.set(release.version, root);
  await cluster.run(`rm -rf '${release.version}'; cp -r '${root}/deploy' '${release.version}'`);
  return release.version;
}

/**
 * Runs a planned step under load. Throws if a call failed, a number jumped, a reader waited, or fewer than two
 * processes of stores ran at any moment.
 */
export async function undisturbed(
  context: Mocha.Context,
  cluster: Cluster,
  caller: Caller,
  step: () => Promise<unknown>,
): Promise<void> {
  const { pod, readerDelayMaxMs = READER_DELAY_MAX_MS, ...options } = caller;
  await cluster.run(`kubectl --namespace apps wait pod/${pod} --for condition=Ready --timeout 5m`);
  const load = cluster.spawn(
    `kubectl --namespace apps exec -i ${pod} -- node /opt/seqsvr/test/kubernetes/load-main.ts`,
  );
  const errors = text(load.stderr);
  const lines = createInterface(load.stdout)[Symbol.asyncIterator]();
  const nextLine = async (): Promise<string> => {
    const { done, value } = await lines.next();
    if (done === true) throw new Error(`the load ended early: ${await errors}`);
    return value;
  };
  load.stdin.write(`${JSON.stringify(options)}\n`);
  await nextLine();
  let fewestStores = Number.POSITIVE_INFINITY;
  const timer = setInterval(() => (fewestStores = Math.min(fewestStores, runningStores(cluster).length)), SAMPLE_MS);
  await step().finally(() => {
    clearInterval(timer);
    // kubectl fails to close an input on which it has written nothing for a minute.
    load.stdin.end('stop\n');
  });
  expect(fewestStores, 'the fewest stores that ran').to.be.at.least(2);
  const report: LoadReport = JSON.parse(await nextLine());
  figure(context, showReport(report));
  assertUndisturbed(report, { readerDelayMaxMs });
}

/** The certificate that "Connect an application" has issued. */
export function applicationTls({ home }: Cluster): ClientTls {
  const read = (file: string): string => readFileSync(join(home, file), 'utf8');
  return {
    ca: read('certificates/roots/callers/ca.crt'),
    cert: read('orders/orders.crt'),
    key: read('orders/orders.key'),
  };
}

/** The pods of the stores and AllocSvrs, sorted by name. */
export function nodePods({ api }: Cluster): Pod[] {
  return [...api.pods.values()]
    .filter(({ metadata }) => ['store', 'alloc'].includes(metadata.labels?.['app.kubernetes.io/component'] ?? ''))
    .sort((one, other) => one.metadata.name.localeCompare(other.metadata.name));
}

/** The stores whose processes run. A pod that is being deleted may be one of them. */
export function runningStores(cluster: Cluster): string[] {
  return nodePods(cluster).flatMap(({ metadata: { name } }) => {
    const run = cluster.kubelet.workerOf('seqsvr', name)?.runs.get('store');
    return run !== undefined && run.exitCode === undefined ? [name] : [];
  });
}

/** The image tags of the stores and AllocSvrs, each once. */
export function tagsOf(cluster: Cluster): string[] {
  return [...new Set(nodePods(cluster).map(({ spec }) => spec.containers[0]!.image.split(':').at(-1)!))];
}

/** Runs a step, and returns the names of the stores and AllocSvrs whose pods were deleted meanwhile, in that order. */
export async function deletedDuring(cluster: Cluster, step: () => Promise<unknown>): Promise<string[]> {
  const remaining = new Map(nodePods(cluster).map(({ metadata }) => [metadata.uid, metadata.name]));
  const deleted: string[] = [];
  const compare = (): void => {
    const living = nodePods(cluster).flatMap(({ metadata }) =>
      metadata.deletionTimestamp === undefined ? [metadata.uid] : [],
    );
    for (const [uid, name] of remaining) if (!living.includes(uid) && remaining.delete(uid)) deleted.push(name);
  };
  cluster.api.on('change', compare);
  await step().finally(() => cluster.api.off('change', compare));
  return deleted;
}

/** `store` or `alloc` for each pod name. */
export function rolesOf(names: readonly string[]): string[] {
  return names.map((name) => name.split('-').at(-2)!);
}

/** Waits until so many stores and AllocSvrs exist, and all are ready. */
export async function untilReady(cluster: Cluster, count: number): Promise<void> {
  const isReady = ({ status }: Pod): boolean =>
    status.conditions?.some((each) => each.type === 'Ready' && each.status === 'True') ?? false;
  await until(`${count} ready pods`, WAIT_LIMIT_MS, () => {
    const pods = nodePods(cluster);
    return pods.length === count && pods.every(isReady) ? true : undefined;
  });
}

async function startCluster(): Promise<Cluster> {
  const cluster = await Cluster.start(process.env[LOGS_VARIABLE]!);
  await cluster.api.send('POST', '/api/v1/namespaces', { metadata: { name: 'apps' } });
  await cluster.api.send('POST', '/api/v1/namespaces/apps/serviceaccounts', { metadata: { name: 'app' } });
  for (const [name, labels] of Object.entries(CALLERS)) {
    await cluster.api.send('POST', '/api/v1/namespaces/apps/pods', {
      metadata: { name, labels },
      spec: {
        nodeName: CLIENT_NODE,
        serviceAccountName: 'app',
        automountServiceAccountToken: false,
        // The kustomize manifests advertise short names.
        dnsConfig: { searches: ['seqsvr.svc.cluster.local'] },
        containers: [{ name: 'app', image: 'seqsvr', command: ['sleep', 'infinity'], volumeMounts: [TMP] }],
        volumes: [{ name: TMP.name, emptyDir: {} }],
      },
    });
  }
  return cluster;
}
