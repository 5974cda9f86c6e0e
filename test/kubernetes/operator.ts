import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { ClientTls } from '../../src/client/options.js';
import { figure } from '../harness/figure.js';
import { assertUndisturbed, type LoadReport, showReport } from '../harness/load/follow-load.js';
import { until } from '../harness/until.js';
import { Cluster } from './cluster/cluster.js';
import { CLIENT_NODE, NODES } from './cluster/kubelet.js';
import type { Pod } from './cluster/objects.js';
import { LOGS_VARIABLE, SHORT_VARIABLE } from './settings.js';

export const WAIT_LIMIT_MS = 300_000;
export const CASE_LIMIT_MS = 900_000;
/** The gate may run on a busy machine, so it fails only if a reader waits out the write timeout. */
const READER_DELAY_MAX_MS = process.env[SHORT_VARIABLE] === 'true' ? 10_000 : 1_000;

/** The application's pods. Only `inside` has the label that the policies admit. */
const CALLERS = { inside: { 'seqsvr/role': 'client' }, outside: {} };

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
    fi
    kubectl delete namespace seqsvr --ignore-not-found
    kubectl uncordon ${[...NODES.keys()].join(' ')}
    rm -rf certificates orders`);
  return cluster;
}

/** Runs a planned step under load, and throws if a call failed, a number jumped or a reader waited. */
export async function undisturbed(
  context: Mocha.Context,
  cluster: Cluster,
  caller: Caller,
  step: () => Promise<unknown>,
): Promise<void> {
  const { pod, readerDelayMaxMs = READER_DELAY_MAX_MS, ...options } = caller;
  await cluster.run(`kubectl --namespace apps wait pod/${pod} --for condition=Ready --timeout 5m`);
  const load = cluster.spawn(
    `kubectl --namespace apps exec -i ${pod} -- node /opt/seqsvr/dist/test/kubernetes/load-main.js`,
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
  // kubectl fails to close an input on which it has written nothing for a minute.
  await step().finally(() => load.stdin.end('stop\n'));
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
        containers: [{ name: 'app', image: 'seqsvr', command: ['sleep', 'infinity'] }],
      },
    });
  }
  return cluster;
}
