import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { loadConfig } from '../../src/config/config.ts';
import type { ClusterReport } from '../../src/admin/cluster-health.ts';
import { SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import type { Network } from '../harness/network/network.ts';
import { freeBasePort } from '../harness/ports.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { Seqctl, type Told } from '../harness/releases/seqctl.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const REPLY_LIMIT_MS = 1_000;
const ADMIN_OFFSETS = [101, 121];

/**
 * Simulates machines that run the install bundles of `seqctl init`. Machine N has a folder in place of its disks. Its
 * address is 127.0.0.N or, if a Network is given, that of the network namespace named `N`.
 */
export class Machines {
  readonly running = new Map<number, ServedNode>();
  /** The base port. A `serve` node started with this --port uses the same ports as machine 1. */
  readonly port: number;
  /** The file that a machine sees as /etc/hosts, if it has its own. */
  readonly hostsFiles = new Map<number, string>();
  /** The TLS flags that seqctl needs. The string is empty if the cluster has no TLS. */
  #credentials = '';
  /** The initial machines that have not started yet. The start of the last one creates their cluster. */
  #unstarted = new Set<number>();
  readonly #scratch = temporaryFolder({ isInProject: true });
  readonly #seqctl: Seqctl;
  readonly #network: Network | undefined;

  private constructor(port: number, seqctl: Seqctl, network?: Network) {
    this.#network = network;
    this.port = port;
    this.#seqctl = seqctl;
  }

  /** Pass another cluster's `port` to give these machines the same addresses as that cluster's machines. */
  static async prepare(network?: Network, port?: number): Promise<Machines> {
    const basePort = port ?? (await freeBasePort([...Object.values(SERVE_OFFSETS), ...ADMIN_OFFSETS]));
    const machines = new Machines(basePort, await Seqctl.of(projectRoot), network);
    // A bundle needs only these files of a release.
    writeFileSync(machines.path('SHA256SUMS'), '');
    const files = ['./SHA256SUMS', '-C', projectRoot, './deploy/systemd'];
    await run(['tar', '-czf', 'release.tgz', '--transform', 's,^.,release,', ...files], { cwd: machines.path('.') });
    return machines;
  }

  path(name: string): string {
    return join(this.#scratch, name);
  }

  hostOf(machine: number): string {
    return this.#network?.hostOf(`${machine}`) ?? `127.0.0.${machine}`;
  }

  /** Reads the cluster status through `machines`, and returns it even if the cluster is unhealthy. */
  async status(machines: readonly number[]): Promise<ClusterReport> {
    const endpoints = machines.map((machine) => this.addressOf(machine)).join();
    return JSON.parse(
      (await this.#seqctl.run(['cluster', 'status', '--timeout', '20s'], endpoints)).out,
    ) as ClusterReport;
  }

  addressOf(machine: number): string {
    return `${this.hostOf(machine)}:${this.port + SERVE_OFFSETS.store}`;
  }

  /** Runs a seqctl command without adding endpoints, and asserts that it succeeds. */
  async offline(line: string): Promise<Told> {
    const told = await this.#seqctl.run(line.split(' '));
    expect(told.code, `${line}: ${told.talk}${told.out}`).to.equal(0);
    return told;
  }

  /** Runs a seqctl command against the running machines, and asserts that it succeeds. */
  seqctl(line: string): Promise<Told> {
    const endpoints = [...this.running.keys()].map((machine) => this.addressOf(machine));
    return this.offline(`${line} --timeout 90s --endpoints ${endpoints.join()}${this.#credentials}`);
  }

  /** Runs a seqctl command with `machines` as its endpoints, and does not check its exit code. */
  ask(line: string, machines: readonly number[] = []): Promise<Told> {
    const endpoints = machines.map((machine) => this.addressOf(machine)).join();
    return this.#seqctl.run(`${line}${endpoints && this.#credentials}`.split(' '), endpoints || undefined);
  }

  async init(machines: readonly number[], ...flags: string[]): Promise<void> {
    const hosts = machines.map((machine) => this.addressOf(machine)).join();
    await this.offline(['init --hosts', hosts, this.bundleFlags, ...flags].join(' '));
    for (const machine of machines) this.install(machine);
    this.#unstarted = new Set(flags.includes('--adopt') ? [] : machines);
    const admin = this.path('nodes/tls/admin');
    if (flags.includes('--tls'))
      this.#credentials = ` --ca ${admin}/ca.crt --cert ${admin}/admin.crt --key ${admin}/admin.key`;
  }

  /** Follows the manual's steps under "Add a machine", and returns the notices that `host add` prints. */
  async add(machine: number, ...flags: string[]): Promise<string> {
    await this.seqctl(`host bundle ${this.addressOf(machine)} ${this.bundleFlags}`);
    this.install(machine);
    await this.start(machine);
    return (await this.seqctl(['host add', this.addressOf(machine), ...flags].join(' '))).talk;
  }

  /** Kills all machines, and starts `machines` from restored bundles. `flags` names the snapshot and the bump. */
  async restore(machines: readonly number[], flags: string): Promise<void> {
    for (const machine of this.running.keys()) await this.kill(machine);
    const hosts = machines.map((machine) => this.addressOf(machine)).join();
    this.#unstarted.clear();
    await this.offline(`snapshot restore ${flags} --hosts ${hosts} ${this.bundleFlags}`);
    for (const machine of machines) {
      this.install(machine);
      const { name, cluster } = loadConfig(this.path(`${machine}/store.yaml`));
      const dataDir = this.path(`${machine}/data/${name}`);
      rmSync(dataDir, { recursive: true, force: true });
      cpSync(this.path(`nodes/hosts/${this.hostOf(machine)}/restore-${cluster}/data`), dataDir, { recursive: true });
    }
    await Promise.all(machines.map((machine) => this.start(machine)));
  }

  /** Installs the configs from the machine's bundle in the `nodes` folder, overwriting any existing ones. */
  install(machine: number): void {
    mkdirSync(this.path(`${machine}/data`), { recursive: true });
    cpSync(this.path(`nodes/hosts/${this.hostOf(machine)}/etc`), this.path(`${machine}`), { recursive: true });
    for (const file of ['store.yaml', 'alloc.yaml']) {
      const text = readFileSync(this.path(`${machine}/${file}`), 'utf8').replaceAll(
        '/etc/seqsvr',
        this.path(`${machine}`),
      );
      writeFileSync(this.path(`${machine}/${file}`), text.replaceAll('/var/lib/seqsvr', this.path(`${machine}/data`)));
    }
  }

  /** Resolves once the store listens. */
  async start(machine: number, env = {}): Promise<ServedNode> {
    const configs = ['store', 'alloc'].flatMap((role) => ['--config', this.path(`${machine}/${role}.yaml`)]);
    const hosts = this.hostsFiles.get(machine);
    const withHosts = hosts ? ['unshare', '-m', 'sh', '-c', 'mount --bind "$0" /etc/hosts && exec "$@"', hosts] : [];
    const node = new ServedNode(['start', '--combined', ...configs], {
      env,
      prefix: [...(this.#network?.prefixOf(`${machine}`) ?? []), ...withHosts],
    });
    this.running.set(machine, node);
    await node.logged('started');
    if (this.#unstarted.delete(machine) && this.#unstarted.size === 0) await this.seqctl('cluster create --yes');
    return node;
  }

  async kill(machine: number): Promise<void> {
    await this.running.get(machine)?.stop('SIGKILL');
    this.running.delete(machine);
  }

  /** Sends INCR on a new connection. Resolves to `undefined` if the machine returns no number. */
  async increment(machine: number): Promise<bigint | undefined> {
    const socket = connect(this.port + SERVE_OFFSETS.redis, this.hostOf(machine));
    socket.setTimeout(REPLY_LIMIT_MS, () => socket.destroy());
    const reply = await new RespClient(socket).say('INCR orders');
    socket.destroy();
    return typeof reply === 'bigint' ? reply : undefined;
  }

  async dispose(): Promise<void> {
    for (const machine of this.running.keys()) await this.kill(machine);
  }

  get bundleFlags(): string {
    return `--out ${this.path('nodes')} --release ${this.path('release.tgz')}`;
  }
}
