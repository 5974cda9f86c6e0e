import { type ChildProcessWithoutNullStreams, execFileSync, spawn } from 'node:child_process';
import { appendFileSync, cpSync, mkdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { projectRoot } from '../../harness/project-root.ts';
import type { Api } from './api.ts';
import { exitCodeOf } from './container.ts';
import { startControlPlane } from './control-plane.ts';
import { DNS_CACHE_MS, serveDns } from './dns.ts';
import { CLIENT_NODE, Kubelet, NODES } from './kubelet.ts';
import { PodNetwork } from './network.ts';
import { serveStreams } from './streaming.ts';
import { Volumes } from './volumes.ts';

/** In a file system that only this mount namespace has, so that nothing is left behind. */
const STATE = '/run/kubernetes';

export interface Outcome {
  readonly code: number;
  readonly stdout: string;
  /** Both streams. */
  readonly text: string;
}

/**
 * A real control plane with stand-ins for the nodes, and the shell of its operator. It lives as long as the process,
 * which main.ts isolates.
 */
export class Cluster {
  /** The operator's working directory. It has a copy of `deploy`. */
  readonly home = join(STATE, 'home');
  /** The built checkout for an image tag. Every other tag runs this checkout. */
  readonly images = new Map<string, string>();
  dnsCacheMs = DNS_CACHE_MS;
  readonly api: Api;
  readonly kubelet: Kubelet;
  readonly #volumes: Volumes;
  readonly #env: NodeJS.ProcessEnv;
  readonly #transcript: string;

  private constructor(api: Api, kubeconfig: string, logs: string) {
    this.api = api;
    this.#volumes = new Volumes(api, join(STATE, 'volumes'));
    const checkoutOf = (image: string): string => this.images.get(image.split(':').at(-1)!) ?? projectRoot;
    this.kubelet = new Kubelet({
      api,
      volumes: this.#volumes,
      network: new PodNetwork(api),
      folder: join(STATE, 'roots'),
      logs,
      checkoutOf,
    });
    this.#env = {
      PATH: [join(projectRoot, 'bin'), process.env['PATH']].join(delimiter),
      HOME: this.home,
      KUBECONFIG: kubeconfig,
    };
    this.#transcript = join(logs, 'operator.log');
  }

  static async start(logs: string): Promise<Cluster> {
    PodNetwork.prepare();
    execFileSync('mount', ['--no-mtab', '--types', 'tmpfs', '--options', 'mode=755', 'tmpfs', '/run']);
    mkdirSync(STATE);
    const { api, kubeconfig, tls } = await startControlPlane({ state: STATE, logs }, CLIENT_NODE);
    const cluster = new Cluster(api, kubeconfig, logs);
    cpSync(join(projectRoot, 'deploy'), join(cluster.home, 'deploy'), { recursive: true });
    serveDns(api, () => cluster.dnsCacheMs);
    serveStreams(tls, (namespace, pod) => cluster.kubelet.workerOf(namespace, pod));
    await cluster.#volumes.provision(NODES);
    await cluster.kubelet.start();
    return cluster;
  }

  /** Runs a script, and returns its stdout. Throws if one of its commands fails. */
  async run(script: string): Promise<string> {
    const { code, stdout, text } = await this.attempt(script);
    if (code !== 0) throw new Error(`exit code ${code} from:\n${script}\n${text}`);
    return stdout.trim();
  }

  /** Runs a script up to its first failing command. */
  async attempt(script: string): Promise<Outcome> {
    const child = this.spawn(script);
    child.stdin.end();
    let [stdout, text] = ['', ''];
    child.stdout.on('data', (data) => (stdout += data));
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (text += data));
    return { code: await exitCodeOf(child), stdout, text };
  }

  /** Starts a script, and copies what it prints to the log. */
  spawn(script: string): ChildProcessWithoutNullStreams {
    const note = (text: unknown): void =>
      appendFileSync(this.#transcript, `${new Date().toISOString().slice(11, 23)} ${String(text).trimEnd()}\n`);
    note(`$ ${script}`);
    const child = spawn('bash', ['--norc', '-euo', 'pipefail', '-c', script], { cwd: this.home, env: this.#env });
    for (const stream of [child.stdout, child.stderr]) stream.on('data', note);
    return child;
  }
}
