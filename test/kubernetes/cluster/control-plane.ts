import { spawn } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../../harness/until.ts';
import { Api } from './api.ts';
import { NODE_ADDRESS, POD_RANGE, SERVICE_RANGE } from './network.ts';

const SERVER = 'https://127.0.0.1:6443';
const START_LIMIT_MS = 180_000;
/** The node lifecycle controller is missing, because the nodes send no heartbeats. */
const CONTROLLERS = [
  'statefulset,deployment,replicaset,job,cronjob,disruption,endpointslice',
  'namespace,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection,pv-protection',
];

export interface ControlPlane {
  readonly api: Api;
  readonly kubeconfig: string;
  /** The API server's own certificate and key, in PEM. */
  readonly tls: { readonly cert: string; readonly key: string };
}

export interface Folders {
  /** For data that ends with the run. */
  readonly state: string;
  readonly logs: string;
}

/**
 * Starts etcd, the API server, the controller manager, the scheduler and kube-proxy. They end with this process's PID
 * namespace.
 */
export async function startControlPlane({ state, logs }: Folders, proxyNode: string): Promise<ControlPlane> {
  const start = (program: string, flags: Readonly<Record<string, string | number | boolean>>): void => {
    const log = openSync(join(logs, `${program}.log`), 'a');
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    spawn(program, args, { cwd: state, stdio: ['ignore', log, log] });
  };
  const token = randomUUID();
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  writeFileSync(join(state, 'accounts.key'), privateKey.export({ type: 'sec1', format: 'pem' }));
  writeFileSync(join(state, 'tokens.csv'), `${token},operator,operator,system:masters\n`);
  start('etcd', {
    'data-dir': 'etcd',
    'listen-client-urls': 'http://127.0.0.1:2379',
    'advertise-client-urls': 'http://127.0.0.1:2379',
  });
  start('kube-apiserver', {
    'etcd-servers': 'http://127.0.0.1:2379',
    'bind-address': '127.0.0.1',
    'advertise-address': NODE_ADDRESS,
    'endpoint-reconciler-type': 'none',
    'cert-dir': '.',
    'token-auth-file': 'tokens.csv',
    'service-account-issuer': SERVER,
    'service-account-key-file': 'accounts.key',
    'service-account-signing-key-file': 'accounts.key',
    'service-cluster-ip-range': SERVICE_RANGE,
    'disable-admission-plugins': 'TaintNodesByCondition',
    // Passes the WebSocket of `kubectl exec` on to the kubelet, instead of translating it to SPDY.
    'feature-gates': 'TranslateStreamCloseWebsocketRequests=false',
  });
  const [certFile, keyFile] = [join(state, 'apiserver.crt'), join(state, 'apiserver.key')];
  const api = await until('the API server is ready', START_LIMIT_MS, async () => {
    const client = new Api({ server: SERVER, ca: readFileSync(certFile, 'utf8'), token });
    await client.send('GET', '/readyz');
    return client;
  });
  const kubeconfig = join(state, 'kubeconfig');
  writeFileSync(kubeconfig, JSON.stringify(kubeconfigOf(certFile, token)), { mode: 0o600 });
  const common = { kubeconfig, 'leader-elect': false, 'secure-port': 0 };
  start('kube-controller-manager', {
    ...common,
    controllers: CONTROLLERS.join(','),
    'pvclaimbinder-sync-period': '1s',
  });
  start('kube-scheduler', common);
  start('kube-proxy', {
    kubeconfig,
    'proxy-mode': 'nftables',
    'hostname-override': proxyNode,
    'cluster-cidr': POD_RANGE,
    'nodeport-addresses': `${NODE_ADDRESS}/32`,
    // With these values, it leaves the kernel's settings alone.
    'conntrack-max-per-core': 0,
    'conntrack-tcp-timeout-established': 0,
    'conntrack-tcp-timeout-close-wait': 0,
  });
  await api.watch();
  return { api, kubeconfig, tls: { cert: readFileSync(certFile, 'utf8'), key: readFileSync(keyFile, 'utf8') } };
}

function kubeconfigOf(caFile: string, token: string): object {
  return {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [{ name: 'test', cluster: { server: SERVER, 'certificate-authority': caFile } }],
    users: [{ name: 'operator', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'operator' } }],
    'current-context': 'test',
  };
}
