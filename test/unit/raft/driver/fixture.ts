import type { Clock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { ConfChange } from '../../../../src/raft/conf-change.ts';
import type { RaftOptions } from '../../../../src/raft/core.ts';
import { type DriverOptions, RaftDriver } from '../../../../src/raft/driver/driver.ts';
import type { RaftEvent, StateMachine, StateWrite } from '../../../../src/raft/driver/ports.ts';
import type { Message } from '../../../../src/raft/message.ts';
import { EMPTY_CONF_STATE, type Entry, type NodeId } from '../../../../src/raft/types.ts';
import { expectIdle, standing } from '../../../harness/idle.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { bytesOf, MemoryStorage, textOf } from '../../../harness/fixtures/raft-storage.ts';
import { membersOf } from '../../../harness/fixtures/raft-node.ts';

export const TICK_MS = 100;
/** Long enough for several elections. */
const RECOVERY_MS = 60 * TICK_MS;

/** Remembers every command and answers with its text in capitals. A change with the context 'no' is refused. */
export class Journal implements StateMachine<string> {
  commands: string[] = [];
  #writes: StateWrite[] = [];

  apply(entry: Entry): string {
    return this.#remember(entry, textOf(entry));
  }

  applyConfChange(entry: Entry, { context }: ConfChange): { result: string; isAccepted: boolean } {
    const text = textOf({ data: context });
    return text === 'no'
      ? { result: 'REFUSED', isAccepted: false }
      : { result: this.#remember(entry, `change ${text}`.trim()), isAccepted: true };
  }

  takeWrites(): readonly StateWrite[] {
    return this.#writes.splice(0);
  }

  snapshot(): Uint8Array {
    return bytesOf(JSON.stringify(this.commands));
  }

  parseSnapshot(data: Uint8Array): ReadonlyMap<string, Uint8Array> | undefined {
    const text = textOf({ data });
    return text.startsWith('[')
      ? new Map((JSON.parse(text) as string[]).map((command, at) => [`${at}`.padStart(6, '0'), bytesOf(command)]))
      : undefined;
  }

  restore(state: ReadonlyMap<string, Uint8Array>): void {
    this.commands = [...state].sort(([one], [other]) => (one < other ? -1 : 1)).map(([, data]) => textOf({ data }));
    this.#writes = [];
  }

  #remember(_: Entry, text: string): string {
    this.#writes.push({ key: `${this.commands.length}`.padStart(6, '0'), value: bytesOf(text) });
    this.commands.push(text);
    return text.toUpperCase();
  }
}

/** One driver and everything around it. */
export interface DriverNode {
  readonly id: NodeId;
  driver: RaftDriver<string>;
  readonly storage: MemoryStorage;
  readonly machine: Journal;
  readonly events: RaftEvent[];
  readonly fatal: unknown[];
}

export interface FixtureOptions {
  readonly raft?: Partial<RaftOptions>;
  readonly driver?: Partial<Pick<DriverOptions<string>, 'keptEntries'>>;
  readonly clockOf?: (clock: VirtualClock) => Clock;
  /** Nodes with empty disks that nobody knows yet; all logs begin at index 2 then, so that these need a snapshot. */
  readonly joiners?: number;
}

/** Drivers 1..size with virtual time, disks in memory, and wires that a test can cut and read. */
export class DriverFixture {
  readonly clock = new VirtualClock();
  /** Everything that was sent, cut or not. */
  readonly sent: Message[] = [];
  readonly nodes: readonly DriverNode[];
  readonly #options: FixtureOptions;
  readonly #isolated = new Set<NodeId>();
  #processCount = 0;
  /** What is lost although nobody is cut off. */
  isLost: (message: Message) => boolean = () => false;

  constructor(size: number, options: FixtureOptions = {}) {
    this.#options = options;
    const { joiners = 0 } = options;
    const ids = Array.from({ length: size + joiners }, (_, offset) => offset + 1);
    const members = {
      confState: membersOf({ voters: ids.slice(0, size) }),
      ...(joiners > 0 ? { start: { index: 1, term: 1 } } : {}),
    };
    this.nodes = ids.map((id) =>
      this.#newNode(
        id,
        id > size ? MemoryStorage.holding({ confState: EMPTY_CONF_STATE }) : MemoryStorage.holding(members),
      ),
    );
  }

  node(id: NodeId): DriverNode {
    return this.nodes[id - 1]!;
  }

  get leader(): DriverNode | undefined {
    return this.nodes.find(({ driver }) => driver.isReadyLeader);
  }

  /** Starts all and waits until one leads and has applied its no-op. */
  async begin(): Promise<DriverNode> {
    for (const { driver } of this.nodes) driver.start();
    for (let tick = 0; tick < 100 && this.leader === undefined; tick += 1) await this.clock.elapse(TICK_MS);
    const { leader } = this;
    if (leader === undefined) throw new Error('nobody leads');
    await this.clock.settle();
    leader.storage.batches.length = 0;
    leader.storage.begun = 0;
    this.sent.length = 0;
    return leader;
  }

  /** Any node that does not lead. */
  followerOf(leader: DriverNode): DriverNode {
    return this.nodes.find((node) => node !== leader)!;
  }

  isolate(id: NodeId): void {
    this.#isolated.add(id);
  }

  heal(): void {
    this.#isolated.clear();
  }

  /** Ends an error-path test. Once the faults are gone, a proposal and reads must succeed and leave nothing pending. */
  async expectRecovery(): Promise<void> {
    this.heal();
    this.isLost = () => false;
    for (const { storage } of this.nodes) storage.release();
    await this.clock.elapse(RECOVERY_MS);
    const drivers = this.nodes.map(({ driver }) => driver);
    const reads = drivers.map((driver) => () => driver.readIndex());
    await expectIdle(() => this.leader!.driver.propose(bytesOf('good')), ...reads, ...drivers, standing(this.clock));
  }

  /** Restarts each node that had a fatal error, on a disk that works again. */
  restartFailed(): void {
    for (const node of this.nodes.filter(({ fatal }) => fatal.length > 0)) {
      node.storage.failure = undefined;
      this.replace(node);
    }
  }

  /** A new process on the same disk. */
  reopen({ id, storage }: DriverNode): DriverNode {
    return this.#newNode(id, storage);
  }

  /** The same, in the place of the old one. */
  replace(node: DriverNode): DriverNode {
    const next = this.reopen(node);
    (this.nodes as DriverNode[])[node.id - 1] = next;
    next.driver.start();
    return next;
  }

  #newNode(id: NodeId, storage: MemoryStorage): DriverNode {
    this.#processCount += 1;
    const machine = new Journal();
    machine.restore(storage.state);
    const events: RaftEvent[] = [];
    const fatal: unknown[] = [];
    const { clockOf = (clock: VirtualClock): Clock => clock } = this.#options;
    const driver = new RaftDriver<string>({
      raft: {
        id,
        electionTicks: 10,
        heartbeatTicks: 1,
        maxAppendBytes: 1 << 20,
        maxInflightMessages: 256,
        maxInflightBytes: 1 << 24,
        maxUncommittedBytes: 1 << 24,
        maxApplyBytes: 1 << 20,
        // No process draws what a former one drew.
        random: new SeededRandom(this.#processCount),
        ...this.#options.raft,
      },
      ...this.#options.driver,
      tickMs: TICK_MS,
      hardState: storage.hardState,
      appliedIndex: storage.appliedIndex,
      confState: storage.confState,
      storage,
      transport: { send: (message) => this.#deliver(message) },
      machine,
      clock: clockOf(this.clock),
      observe: (event) => events.push(event),
      onFatal: (error) => fatal.push(error),
    });
    return { id, driver, storage, machine, events, fatal };
  }

  /** A snapshot goes its own way, and its sender hears how that ended. */
  #deliver(message: Message): void {
    this.sent.push(message);
    const isLost = this.#isolated.has(message.from) || this.#isolated.has(message.to) || this.isLost(message);
    if (message.type === 'snapshot')
      this.clock.defer(() => this.node(message.from).driver.reportSnapshot(message.to, !isLost));
    if (isLost) return;
    this.clock.defer(() => this.node(message.to)?.driver.receive(message));
  }
}

/** A promise and what has become of it by now. */
export function watch<Value>(promise: Promise<Value>): { value?: Value; error?: unknown; isDone: boolean } {
  const outcome: { value?: Value; error?: unknown; isDone: boolean } = { isDone: false };
  promise.then(
    (value) => Object.assign(outcome, { value, isDone: true }),
    (error: unknown) => Object.assign(outcome, { error, isDone: true }),
  );
  return outcome;
}

/** The code of an error, and whether it says that certainly nothing was done. */
export function codeOf(error: unknown): string {
  if (!SeqError.is(error)) return String(error);
  return `${error.code} ${error.definite ? 'definite' : 'unknown'}`;
}
