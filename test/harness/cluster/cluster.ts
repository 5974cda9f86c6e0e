import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parse as parseYaml } from 'yaml';
import { systemClock } from '../../../src/base/clock.ts';
import { refusalOf, SeqError } from '../../../src/base/errors.ts';
import type { SectionId } from '../../../src/model/ids.ts';
import { RoutingIndex, type RoutingTable } from '../../../src/model/routing.ts';
import { ChannelPool } from '../../../src/rpc/client/channel-pool.ts';
import { tableFromWire } from '../../../src/rpc/codec/model.ts';
import { AdminServiceService, type AllocStatus, type StoreStatus } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { RouteServiceService } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { type CertificateFiles, certificateIn, openChannels } from './init-certificates.ts';
import { NodeProcess, PROGRAM } from './node-process.ts';
import { freeBasePort, freePorts } from '../ports.ts';
import type { ProxyRoute } from '../network/proxy.ts';
import { pause, until } from '../until.ts';

const ASK_LIMIT_MS = 1_000;
const CREATE_EVERY_MS = 50;
const LEADER_LIMIT_MS = 20_000;
const SERVING_LIMIT_MS = 60_000;
const LOG_LINES_SHOWN = 40;
/** The time limit for one seqctl or seqsvr command, including any waiting that the command does. */
const RUN_LIMIT_MS = 60_000;
/** `init --hosts` also uses the ports at these offsets above each host's port. */
const HOST_OFFSETS = [7, 9, 10, 20, 100, 120];
const ADMIN_OFFSET = 100;
const EXTRA_PORTS = ['redisListen', 'httpListen', 'adminListen'] as const;

/** The exit code and output of a seqctl or seqsvr command. */
export interface Ran {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** The address and environment of a node, for tests that need more than a plain process on loopback. */
export interface Place {
  readonly host: string;
  readonly prefix?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** The address on which the node itself listens, if a proxy listens in front of it at `host`. */
  readonly listenHost?: string;
}

/** The config keys of the ports that AllocSvrs and gateways may have beside `listen`. */
export type ExtraPort = (typeof EXTRA_PORTS)[number];

export interface ClusterOptions {
  /** Chooses where a node runs. `dataDir` is the node's future data directory. */
  readonly placeOf?: (name: string, dataDir: string) => Place;
  /** Opens the proxy in front of a node that has a `listenHost`. */
  readonly front?: (name: string, route: ProxyRoute) => Promise<void>;
  readonly stores?: number;
  readonly allocs?: number;
  /** Runs store-N and alloc-N in one process. Both names then refer to that process. */
  readonly combined?: boolean;
  /**
   * Uses the configs that `init --hosts` writes: combined processes with all ports, of which one is active. It excludes
   * `combined`, `allocs`, `gateways`, `extraPorts` and `front`.
   */
  readonly small?: boolean;
  /** Adds `--tls` to the `init` of a small cluster. Clients and run() then need a certificate. */
  readonly tls?: boolean;
  /** The number of nodes with the role `gateway`. Default 0. */
  readonly gateways?: number;
  /** The ports that every AllocSvr and gateway opens beside `listen`. */
  readonly extraPorts?: readonly ExtraPort[];
  /** Config file keys that override the config of every store. */
  readonly storeConfig?: Readonly<Record<string, unknown>>;
  readonly allocConfig?: Readonly<Record<string, unknown>>;
  /** The main.js of another version, which the nodes then run instead of this build. */
  readonly program?: string;
  /** The folder in which the cluster's folder is created. The default is the system's temporary folder. */
  readonly parentFolder?: string;
}

/** A real cluster for tests. By default, each node is a separate process on loopback with its own data directory. */
export class TestCluster {
  readonly #folder: string;
  readonly #nodes = new Map<string, NodeProcess>();
  /** In a combined cluster, this maps each AllocSvr to the store whose machine it shares. */
  readonly #machines = new Map<string, string>();
  readonly #addresses = new Map<string, string>();
  readonly #extraAddresses = new Map<string, string>();
  #pool = new ChannelPool({ clock: systemClock });
  readonly #storeNames: string[];
  readonly #storeConfig: Readonly<Record<string, unknown>>;
  readonly #placeOf: (name: string) => Place;
  readonly #program: string;
  readonly #front: (name: string, route: ProxyRoute) => Promise<void>;
  readonly clusterId = randomBytes(16).toString('hex');
  readonly allocNames: readonly string[];
  readonly gatewayNames: readonly string[];
  readonly #isSmall: boolean;
  readonly #hasTls: boolean;
  #founders: readonly object[] = [];
  #isCreationBegun = false;

  private constructor(options: ClusterOptions) {
    if (options.tls && !options.small) fail('the option tls needs the option small');
    this.#hasTls = options.tls ?? false;
    this.#folder = mkdtempSync(join(options.parentFolder ?? tmpdir(), 'seqsvr-test-'));
    this.#storeNames = namesOf('store', options.stores ?? 3);
    this.#storeConfig = options.storeConfig ?? {};
    this.#program = options.program ?? PROGRAM;
    const { placeOf = () => ({ host: '127.0.0.1' }), front = () => Promise.resolve() } = options;
    const places = new Map<string, Place>();
    this.#placeOf = (node) => {
      const name = this.machineOf(node);
      const place = places.get(name) ?? placeOf(name, this.dataDirOf(name));
      places.set(name, place);
      return place;
    };
    this.#front = (name, route) => front(this.machineOf(name), route);
    this.#isSmall = options.small ?? false;
    this.allocNames = namesOf('alloc', (this.#isSmall ? options.stores : options.allocs) ?? 3);
    this.gatewayNames = namesOf('gateway', options.gateways ?? 0);
    for (const [at, store] of options.combined || this.#isSmall ? this.#storeNames.entries() : [])
      this.#machines.set(`alloc-${at + 1}`, store);
  }

  /**
   * Starts a cluster, and resolves once every section is served and every AllocSvr has a share. If the start fails, it
   * removes all processes and files.
   */
  static async start(options: ClusterOptions = {}): Promise<TestCluster> {
    const cluster = new TestCluster(options);
    try {
      await cluster.#layOut(options);
      await cluster.startAll();
      return cluster;
    } catch (error) {
      console.error(cluster.lastWords());
      await cluster.dispose();
      throw error;
    }
  }

  /** Writes the cluster's configs without starting any process. The caller supplies the data and starts the nodes. */
  static async prepare(options: ClusterOptions = {}): Promise<TestCluster> {
    const cluster = new TestCluster(options);
    await cluster.#layOut(options);
    return cluster;
  }

  /** Founding stores and those that joined later, whether they run or not. */
  get storeNames(): readonly string[] {
    return this.#storeNames;
  }

  /**
   * Starts a store that is not a member yet and waits to be added. Returns its address. `program` is its main.js, if
   * that differs from the other nodes'.
   */
  async startJoiner(name: string, program = this.#program): Promise<string> {
    // `member config` derives the store's admin port from its main one, so no other node may have that port.
    const ports = [await freeBasePort([ADMIN_OFFSET]), ...(await freePorts(3))];
    const [api, peer] = [await this.#doorOf(name, ports), await this.#doorOf(name, ports.slice(2))];
    const founders = this.#founders;
    this.#storeNames.push(name);
    const own = {
      role: 'store',
      name,
      join: true,
      cluster: this.clusterId,
      dataDir: this.dataDirOf(name),
      members: founders,
    };
    const addresses = {
      listen: api.listen,
      peerListen: peer.listen,
      advertise: api.address,
      peerAdvertise: peer.address,
    };
    this.#add(name, api.address, { ...own, ...addresses, ...this.#storeConfig });
    this.useProgram(name, program);
    await this.start(name);
    return api.address;
  }

  /** Returns the name of the machine on which a node runs. Splitting a combined process does not change it. */
  machineOf(name: string): string {
    return this.#machines.get(name) ?? name;
  }

  /** The name of the process that runs a node. A combined process has the name of its store. */
  processOf(name: string): string {
    return this.#nodes.has(name) ? name : this.machineOf(name);
  }

  /** From the next start on, a store's process also runs this AllocSvr. */
  combine(store: string, alloc: string): void {
    this.#machines.set(alloc, store);
    this.#node(store).configFiles = [this.configOf(store), this.configOf(alloc)];
    this.#nodes.delete(alloc);
  }

  /** From the next start on, the AllocSvr of a combined process has a process of its own. */
  split(alloc: string): void {
    this.#node(alloc).configFiles = [this.configOf(this.processOf(alloc))];
    this.#addProcess(alloc);
  }

  /** Removes a stopped store from this test cluster permanently. */
  forget(name: string): void {
    if (this.isRunning(name)) throw new Error(`${name} still runs`);
    this.#storeNames.splice(this.#storeNames.indexOf(name), 1);
    this.#nodes.delete(name);
  }

  /** Maps the pid of each running process to the name of its machine. */
  get pids(): ReadonlyMap<number, string> {
    return new Map(
      this.#running().map(({ pid, name }) => [pid ?? fail(`${name} has no process`), this.machineOf(name)]),
    );
  }

  pidOf(name: string): number {
    return this.#node(name).pid ?? fail(`${name} does not run`);
  }

  dataDirOf(name: string): string {
    return join(this.#folder, name);
  }

  configOf(name: string): string {
    return join(this.#folder, `${name}.yaml`);
  }

  /** Returns the certificate files of a node or of `admin`, if the cluster has the option `tls`. */
  certificateOf(name: string): CertificateFiles | undefined {
    return this.#hasTls ? certificateIn(this.#folder, name) : undefined;
  }

  /** Creates an application's certificate, as the manual does. Throws unless the cluster has the option `tls`. */
  async createClientCertificate(name: string): Promise<CertificateFiles> {
    const root = this.path('tls/roots/callers/ca');
    const files = ['--ca-cert', `${root}.crt`, '--ca-key', `${root}.key`, '--out', this.path(`tls/${name}`)];
    const { code, stderr } = await this.run('cert', 'create-client', '--name', name, ...files);
    if (code !== 0) fail(`cert create-client failed: ${stderr}`);
    return { ...certificateIn(this.#folder, name), ca: `${root}.crt` };
  }

  /** Edits a node's config file. The change takes effect at the node's next start. */
  editConfig(name: string, edit: (config: Record<string, unknown>) => object): void {
    const config = JSON.parse(readFileSync(this.configOf(name), 'utf8')) as Record<string, unknown>;
    writeFileSync(this.configOf(name), JSON.stringify(edit(config), undefined, 2));
  }

  /** Gives a stopped AllocSvr another address, such as that of a node of a lost cluster. */
  moveAlloc(name: string, address: string): void {
    this.editConfig(name, (config) => ({ ...config, listen: address }));
    this.#addresses.set(name, address);
  }

  isRunning(name: string): boolean {
    return this.#node(name).isRunning;
  }

  /** Waits until the process has ended by itself. Returns its exit code. */
  ended(name: string, limitMs: number): Promise<number> {
    return until(`${name} ends by itself`, limitMs, () => this.#node(name).exitCode);
  }

  /** Makes a node run this main.js from its next start on. */
  useProgram(name: string, program: string): void {
    this.#node(name).program = program;
  }

  /** Runs a seqctl or seqsvr command; both are the same program. A nonzero exit code does not make it reject. */
  run(...args: readonly string[]): Promise<Ran> {
    return runProgram(PROGRAM, args);
  }

  /** Works like run(), but sends SIGINT (Ctrl-C) after `afterMs`. */
  runInterrupted(afterMs: number, ...args: readonly string[]): Promise<Ran> {
    return runProgram(PROGRAM, args, afterMs);
  }

  /** The endpoints of the running stores, as the command line takes them. */
  get storeEndpoints(): string {
    return this.#storeNames
      .filter((name) => this.isRunning(name))
      .map((name) => this.addressOf(name))
      .join(',');
  }

  /** Starts every node that is not running, and waits until the whole cluster serves. */
  async startAll(): Promise<void> {
    await Promise.all(
      [...this.#nodes.values()].filter(({ isRunning }) => !isRunning).map(({ name }) => this.start(name)),
    );
    await this.untilServing();
  }

  /** Until the cluster has existed once, this also creates it as soon as all its stores run. */
  start(name: string): Promise<void> {
    const started = this.#node(name).start();
    if (!this.#isCreationBegun) void this.#createOnce();
    return started;
  }

  /** Creates the cluster again, on stores whose directories a test has emptied. */
  async create(): Promise<void> {
    await until('the cluster exists', SERVING_LIMIT_MS, async () => (await this.#tryCreate()) || undefined);
  }

  async #createOnce(): Promise<void> {
    this.#isCreationBegun = true;
    while (!(await this.#tryCreate())) {
      await pause(CREATE_EVERY_MS);
      if (this.#running().length > 0) continue;
      this.#isCreationBegun = false;
      return;
    }
  }

  /** Resolves to true if the cluster exists. It asks each store that waits, and only their leader accepts. */
  async #tryCreate(): Promise<boolean> {
    for (const name of this.storeNames.filter((store) => this.isRunning(store))) {
      const status = await this.storeStatus(name).catch(() => undefined);
      if (status?.routingVersion !== undefined) return true;
      if (status?.awaitsCreation !== true) continue;
      const channel = this.#pool.to(this.addressOf(name));
      const reply = await channel
        .call(AdminServiceService.createCluster, {}, { timeoutMs: ASK_LIMIT_MS })
        .catch(refusalOf);
      if (!(reply instanceof SeqError)) return true;
    }
    return false;
  }

  /** Kills the node with SIGKILL, and resolves once the process has exited. */
  async kill(name: string): Promise<void> {
    await this.#node(name).stop('SIGKILL');
  }

  /** Stops the node cleanly with SIGTERM, and resolves with the exit code once the process has exited. */
  stop(name: string): Promise<number | string | null> {
    return this.#node(name).stop('SIGTERM');
  }

  /** Sends a signal without waiting for its effect. For example, SIGSTOP pauses the process and SIGCONT resumes it. */
  signal(name: string, signal: NodeJS.Signals): void {
    process.kill(this.#node(name).pid ?? fail(`${name} does not run`), signal);
  }

  async killAll(): Promise<void> {
    await Promise.all(this.#running().map((node) => node.stop('SIGKILL')));
  }

  /** Stops all nodes cleanly, the stores last. Returns each process's exit code or signal; 0 means a clean exit. */
  async stopAll(): Promise<ReadonlyMap<string, number | string | null>> {
    const ends = new Map<string, number | string | null>();
    for (const names of [this.gatewayNames, this.allocNames, this.storeNames]) {
      const processes = names.filter((name) => this.#nodes.has(name));
      await Promise.all(processes.map(async (name) => void ends.set(name, await this.#node(name).stop('SIGTERM'))));
    }
    return ends;
  }

  /** The address of a node's gRPC port, or of one of its extra ports. */
  addressOf(name: string, port?: ExtraPort): string {
    if (port !== undefined) return this.#extraAddresses.get(`${name} ${port}`) ?? fail(`${name} has no ${port}`);
    return this.#addresses.get(name) ?? fail(`no node is called ${name}`);
  }

  /** The addresses of the AllocSvrs, through which clients discover the cluster. */
  get endpoints(): string[] {
    return this.allocNames.map((name) => this.addressOf(name));
  }

  /** Waits until a store reports that it is the leader, and returns its name. */
  leader(): Promise<string> {
    return until('a store leads', LEADER_LIMIT_MS, async () => {
      const leading = await Promise.all(
        this.storeNames.map(async (name) => ({
          name,
          status: this.#node(name).isRunning ? await this.storeStatus(name).catch(() => undefined) : undefined,
        })),
      );
      const sorted = leading
        .filter(({ status }) => status?.raftRole === 'leader')
        .sort((one, other) => Number(other.status!.term - one.status!.term));
      return sorted[0]?.name;
    });
  }

  async storeStatus(name: string): Promise<StoreStatus> {
    const { role } = await this.#status(name);
    return role?.$case === 'store' ? role.value : fail(`${name} is no store`);
  }

  async allocStatus(name: string): Promise<AllocStatus> {
    const { role } = await this.#status(name);
    return role?.$case === 'alloc' ? role.value : fail(`${name} is no AllocSvr`);
  }

  /** Returns the sections that `owner` owns, according to the routing table of the node `teller`. */
  async sectionsOf(owner: string, teller: string): Promise<SectionId[]> {
    const index = new RoutingIndex(await this.#tableAt(teller));
    const count = sectionCountIn(index.table);
    return Array.from({ length: count }, (_, section) => section as SectionId).filter(
      (section) => index.ownerOf(section).alloc?.id === owner,
    );
  }

  /** Waits until one AllocSvr serves all sections, and returns its name. It skips a paused process. */
  active(): Promise<string> {
    return until('one AllocSvr serves all sections', SERVING_LIMIT_MS, async () => {
      for (const name of this.allocNames.filter((alloc) => this.isRunning(alloc))) {
        const status = await this.allocStatus(name).catch(() => undefined);
        if (status?.isServing && status.sectionCount === sectionCountIn(await this.#tableAt(name))) return name;
      }
      return undefined;
    });
  }

  /** Kills the active node, waits for its successor, and starts it again as a standby. */
  async failOver(): Promise<void> {
    await this.kill(await this.active());
    await this.active();
    await this.startAll();
  }

  /** Waits until every section has an owner and every running AllocSvr serves a share of them, or is a standby. */
  async untilServing(): Promise<void> {
    await until('every section has an owner and every AllocSvr has a share', SERVING_LIMIT_MS, async () => {
      const { unassignedCount } = await this.storeStatus(await this.leader());
      const running = this.allocNames.filter((name) => this.#node(name).isRunning);
      const statuses = await Promise.all(running.map((name) => this.allocStatus(name)));
      return (
        (unassignedCount === 0 &&
          statuses.every(({ isServing, sectionCount }) => isServing && (this.#isSmall || sectionCount > 0))) ||
        undefined
      );
    });
  }

  /** Waits until the lease that an AllocSvr holds now has run out. Throws unless it has obtained a newer one. */
  async outlastLease(name: string): Promise<void> {
    await pause(Number((await this.allocStatus(name)).leaseLeftMs) + 100);
    if (!(await this.allocStatus(name)).isServing) fail(`${name} has not renewed its lease`);
  }

  /** Returns the end of each node's log, to print when a test fails. */
  lastWords(): string {
    return [...this.#nodes.values()]
      .map((node) => `--- ${node.name} (pid ${node.pid})\n${node.lastWords(LOG_LINES_SHOWN)}`)
      .join('\n');
  }

  /** Returns the exit code or signal of a node's last run, or undefined if the node is running or has never run. */
  endOf(name: string): number | string | undefined {
    return this.#node(name).end;
  }

  /** The end of the log of the last run of a node. */
  lastLines(name: string, count: number): string {
    return this.#node(name).lastWords(count);
  }

  /** Returns whether the log of the node's last run contains the event. */
  logHas(name: string, event: string): boolean {
    return readFileSync(this.logOf(name), 'utf8').includes(`"${event}"`);
  }

  /** The log of the last run of a node. */
  logOf(name: string): string {
    return this.#node(name).logFile;
  }

  /** Returns a path inside the cluster's folder, which dispose() removes. */
  path(name: string): string {
    return join(this.#folder, name);
  }

  /**
   * Kills every process by its pid and removes the cluster's folder. With `keep`, it prints the folder's path instead.
   */
  async dispose({ keep = false } = {}): Promise<void> {
    await this.killAll();
    this.#pool.close();
    if (keep) console.error(`logs, data and history are in ${this.#folder}`);
    else rmSync(this.#folder, { recursive: true });
  }

  /** Starts three stores and a supervisor 'alloc-1' with `workers` AllocSvrs, named 'alloc-1-1' and so on. */
  static async startWorkers(
    options: Pick<ClusterOptions, 'storeConfig' | 'parentFolder' | 'placeOf'> & { readonly workers: number },
  ): Promise<TestCluster> {
    const cluster = new TestCluster({ ...options, allocs: 1 });
    try {
      await cluster.#layOut({ ...options, allocConfig: { workers: options.workers } });
      const [host, port] = cluster.addressOf('alloc-1').split(':');
      for (let worker = 1; worker <= options.workers; worker += 1)
        cluster.#addresses.set(`alloc-1-${worker}`, `${host}:${Number(port) + worker - 1}`);
      await Promise.all([...cluster.#nodes.keys()].map((name) => cluster.start(name)));
      await cluster.create();
      await until('every section has an owner', SERVING_LIMIT_MS, async () => {
        const { unassignedCount } = await cluster.storeStatus(await cluster.leader());
        return unassignedCount === 0 || undefined;
      });
      return cluster;
    } catch (error) {
      console.error(cluster.lastWords());
      await cluster.dispose();
      throw error;
    }
  }

  /** Starts only the stores. The caller generates the load. */
  static async startStores(options: Omit<ClusterOptions, 'allocs' | 'allocConfig'> = {}): Promise<TestCluster> {
    const cluster = new TestCluster({ ...options, allocs: 0 });
    try {
      await cluster.#layOut(options);
      await Promise.all([...cluster.#nodes.keys()].map((name) => cluster.start(name)));
      await cluster.create();
      await cluster.leader();
      return cluster;
    } catch (error) {
      console.error(cluster.lastWords());
      await cluster.dispose();
      throw error;
    }
  }

  async #layOutSmall({ storeConfig, allocConfig }: Pick<ClusterOptions, 'storeConfig' | 'allocConfig'>): Promise<void> {
    const hosts: string[] = [];
    for (const name of this.storeNames) hosts.push(`${this.#placeOf(name).host}:${await freeBasePort(HOST_OFFSETS)}`);
    const folders = ['--out', this.#folder, '--data', this.#folder];
    const security = this.#hasTls ? '--tls' : '--insecure';
    const { code, stderr } = await this.run('init', '--hosts', hosts.join(), security, ...folders);
    if (code !== 0) fail(`init --hosts failed: ${stderr}`);
    if (this.#hasTls) {
      this.#pool.close();
      this.#pool = openChannels(this.certificateOf('admin'));
    }
    for (const name of [...this.storeNames, ...this.allocNames]) {
      const config = parseYaml(readFileSync(this.configOf(name), 'utf8'));
      const isStore = config.role === 'store';
      const dialed = (listen: string): string => listen.replace('0.0.0.0', this.#placeOf(name).host);
      this.#add(name, dialed(config.listen), {
        ...config,
        cluster: this.clusterId,
        ...(isStore ? storeConfig : allocConfig),
      });
      for (const port of EXTRA_PORTS) this.#extraAddresses.set(`${name} ${port}`, config[port] && dialed(config[port]));
      if (isStore) this.#founders = config.members;
      else this.combine(this.machineOf(name), name);
    }
  }

  async #layOut(options: ClusterOptions): Promise<void> {
    mkdirSync(join(this.#folder, 'logs'));
    if (this.#isSmall) return this.#layOutSmall(options);
    const { storeConfig, allocConfig, extraPorts = [] } = options;
    const ports = await freePorts(this.storeNames.length * 4 + (this.allocNames.length + this.gatewayNames.length) * 2);
    const doorOf = (name: string): Promise<Door> => this.#doorOf(name, ports.splice(0, 2));
    const cluster = this.clusterId;
    const doors = await Promise.all(
      this.storeNames.map(async (name) => ({ name, api: await doorOf(name), peer: await doorOf(name) })),
    );
    const members = doors.map(({ name, api, peer }, at) => ({
      id: at + 1,
      name,
      address: api.address,
      peerAddress: peer.address,
    }));
    this.#founders = members;
    for (const [at, { name, api, peer }] of doors.entries()) {
      const own = {
        role: 'store',
        name,
        cluster,
        nodeId: at + 1,
        dataDir: this.dataDirOf(name),
        listen: api.listen,
        peerListen: peer.listen,
        members,
      };
      this.#add(name, api.address, { ...own, ...storeConfig });
    }
    for (const name of this.allocNames) {
      const { address, listen } = await doorOf(name);
      this.#add(name, address, {
        role: 'alloc',
        name,
        listen,
        ...(address !== listen && { advertise: address }),
        dataDir: this.dataDirOf(name),
        stores: members.map(({ address }) => address),
        ...(await this.#openExtraPorts(name, extraPorts)),
        ...allocConfig,
      });
      if (this.#machines.has(name)) this.combine(this.machineOf(name), name);
    }
    for (const name of this.gatewayNames) {
      const { address, listen } = await doorOf(name);
      this.#add(name, address, {
        role: 'gateway',
        name,
        cluster,
        listen,
        ...(address !== listen && { advertise: address }),
        endpoints: this.endpoints,
        ...(await this.#openExtraPorts(name, extraPorts)),
      });
    }
  }

  /** Allocates the node's extra ports, and returns the config entries for them. */
  async #openExtraPorts(name: string, extraPorts: readonly ExtraPort[]): Promise<Record<string, string>> {
    const config: Record<string, string> = {};
    for (const port of extraPorts) {
      const { address, listen } = await this.#doorOf(name, await freePorts(2));
      this.#extraAddresses.set(`${name} ${port}`, address);
      config[port] = listen;
    }
    return config;
  }

  /** Returns the addresses of one service. The node listens on the first port, and its proxy, if any, on the second. */
  async #doorOf(name: string, [port, frontPort]: readonly number[]): Promise<Door> {
    const { host, listenHost } = this.#placeOf(name);
    if (port === undefined || frontPort === undefined) return fail('a door takes two ports');
    if (listenHost === undefined) return { address: `${host}:${port}`, listen: `${host}:${port}` };
    await this.#front(name, { host, port: frontPort, targetHost: listenHost, targetPort: port });
    return { address: `${host}:${frontPort}`, listen: `${listenHost}:${port}` };
  }

  #add(name: string, address: string, config: object): void {
    const configFile = join(this.#folder, `${name}.yaml`);
    // JSON is valid YAML. `insecure` is needed because nodes in network namespaces do not listen on loopback.
    writeFileSync(configFile, JSON.stringify({ insecure: !this.#hasTls, ...config }, undefined, 2));
    this.#addresses.set(name, address);
    this.#addProcess(name);
  }

  #addProcess(name: string): void {
    const [configFile, logFolder] = [this.configOf(name), join(this.#folder, 'logs')];
    this.#nodes.set(
      name,
      new NodeProcess({ name, configFile, logFolder, program: this.#program, ...this.#placeOf(name) }),
    );
  }

  async #tableAt(name: string): Promise<RoutingTable> {
    const { routing } = await this.#pool
      .to(this.addressOf(name))
      .call(RouteServiceService.getRoute, { setsVersion: 0n }, { timeoutMs: ASK_LIMIT_MS });
    return tableFromWire(routing ?? fail(`${name} has no table`));
  }

  #status(name: string) {
    return this.#pool.to(this.addressOf(name)).call(AdminServiceService.getStatus, {}, { timeoutMs: ASK_LIMIT_MS });
  }

  #running(): NodeProcess[] {
    return [...this.#nodes.values()].filter(({ isRunning }) => isRunning);
  }

  #node(name: string): NodeProcess {
    return this.#nodes.get(this.processOf(name)) ?? fail(`no node is called ${name}`);
  }
}

/** The address that others connect to for a node's service, and the address on which the node listens for it. */
interface Door {
  readonly address: string;
  readonly listen: string;
}

function sectionCountIn({ runs }: RoutingTable): number {
  return runs.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
}

function namesOf(role: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${role}-${at + 1}`);
}

function fail(message: string): never {
  throw new Error(message);
}

/** Runs one command with the given main.js. A nonzero exit code does not make it reject. */
export function runProgram(program: string, args: readonly string[], interruptAfterMs?: number): Promise<Ran> {
  return new Promise((resolve) => {
    const child = execFile(process.execPath, [program, ...args], { timeout: RUN_LIMIT_MS }, (error, stdout, stderr) => {
      clearTimeout(timer);
      const code = error === null ? 0 : typeof error.code === 'number' ? error.code : -1;
      resolve({ code, stdout, stderr });
    });
    // execFile's own timeout is not used for this, because it discards the output that follows the signal.
    const timer = interruptAfterMs === undefined ? undefined : setTimeout(() => child.kill('SIGINT'), interruptAfterMs);
  });
}
