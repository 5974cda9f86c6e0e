import { type ChildProcess, fork } from 'node:child_process';
import { once, setMaxListeners } from 'node:events';
import type { SeqClient } from '../../src/client/client.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { pause, until } from '../harness/until.ts';
import {
  connect,
  COUNTER_COUNT,
  counterAt,
  countMissed,
  machineMs,
  ownerOfFirst,
  Reader,
  Table,
} from '../harness/load/reader-service.ts';
import type { WriterMessage, WriterSettings } from './writer.ts';

export const WRITER_COUNT = 8;
export const READER_COUNT = 50;
/** This pause outlasts a lease and the arbiter's wait, so a paused AllocSvr loses its sections. */
const PAST_LEASE_MS = 4_000;
const RECORDS_BETWEEN_FAULTS = 5_000;
const PROGRESS_LIMIT_MS = 90_000;

interface LoadOptions extends Omit<WriterSettings, 'endpoints'> {
  /** The load ends once this many writes have returned and every fault has happened. */
  readonly recordCount: number;
  readonly hasFaults: boolean;
}

export interface LoadResult {
  readonly writtenCount: number;
  /** The number of records that missed the write timeout and were stored again. */
  readonly lateCount: number;
  readonly failedCount: number;
  /** Records that a reader never got, although their write returned or they were stored within the write timeout. */
  readonly missedCount: number;
  readonly faults: readonly string[];
}

/** Runs writer processes and readers through the faults, and counts what the readers missed. */
export async function runLoad(cluster: TestCluster, options: LoadOptions): Promise<LoadResult> {
  const tables = Array.from({ length: COUNTER_COUNT }, () => new Table());
  const clients = await Promise.all(
    Array.from({ length: READER_COUNT / COUNTER_COUNT }, () => connect(cluster.endpoints)),
  );
  const done = new AbortController();
  setMaxListeners(READER_COUNT, done.signal);
  const readers = clients.flatMap((client) =>
    tables.map((table, at) => ({ counter: counterAt(client, at), reader: new Reader(table) })),
  );
  const reading = readers.map(({ reader, counter }) =>
    options.isPlain ? reader.poll(done.signal) : reader.follow(counter, done.signal),
  );
  const writers = new Writers(tables, { ...options, endpoints: cluster.endpoints });
  try {
    const faults = await injectFaults(
      writers,
      options.hasFaults ? faultsOf({ cluster, client: clients[0]!, writers }) : {},
      options,
    );
    await writers.stop();
    await until(
      'every reader catches up',
      PROGRESS_LIMIT_MS + options.writeTimeoutMs,
      () => readers.every(({ reader }) => reader.isCaughtUp) || undefined,
    );
    return { ...writers.counts, missedCount: countMissed(readers.map(({ reader }) => reader)), faults };
  } finally {
    done.abort();
    await writers.stop();
    await Promise.all([...reading, ...clients.map((client) => client.close())]);
  }
}

export function showLoad({ writtenCount, missedCount, lateCount, failedCount, faults }: LoadResult): string {
  return (
    `${missedCount} of ${writtenCount} records missed; ` +
    `${lateCount} late and stored again, ${failedCount} writes failed, ${faults.length} faults`
  );
}

type Faults = Readonly<Record<string, () => Promise<void>>>;

async function injectFaults(writers: Writers, faults: Faults, { recordCount }: LoadOptions): Promise<string[]> {
  const names = Object.keys(faults);
  const injected: string[] = [];
  for (;;) {
    const goal = writers.counts.writtenCount + RECORDS_BETWEEN_FAULTS;
    await until('the writers make progress', PROGRESS_LIMIT_MS, () => writers.counts.writtenCount >= goal || undefined);
    if (goal >= recordCount && injected.length >= names.length) return injected;
    const name = names[injected.length % names.length];
    if (name === undefined) continue;
    await faults[name]!();
    injected.push(name);
  }
}

function faultsOf({ cluster, client, writers }: { cluster: TestCluster; client: SeqClient; writers: Writers }): Faults {
  const restart = async (name: string, how: 'kill' | 'stop'): Promise<void> => {
    await cluster[how](name);
    await cluster.start(name);
  };
  return {
    'kill -9 of a writer': () => writers.replaceOldest(),
    'kill -9 of an AllocSvr': async () => restart(await ownerOfFirst(client), 'kill'),
    'a paused writer': () => writers.pauseOldest(),
    'a drain': async () => restart(await ownerOfFirst(client), 'stop'),
    'kill -9 of the leader': async () => restart(await cluster.leader(), 'kill'),
    'a paused AllocSvr': async () => suspend(cluster.pidOf(await ownerOfFirst(client)), PAST_LEASE_MS),
  };
}

async function suspend(pid: number, forMs: number): Promise<void> {
  process.kill(pid, 'SIGSTOP');
  await pause(forMs);
  process.kill(pid, 'SIGCONT');
}

/** Runs the writer processes, and acts as the database server for their inserts. */
class Writers {
  readonly counts = { writtenCount: 0, lateCount: 0, failedCount: 0 };
  readonly #tables: readonly Table[];
  readonly #settings: WriterSettings;
  readonly #running: ChildProcess[] = [];
  #startedCount = 0;

  constructor(tables: readonly Table[], settings: WriterSettings) {
    this.#tables = tables;
    this.#settings = settings;
    while (this.#running.length < WRITER_COUNT) this.#start();
  }

  async replaceOldest(): Promise<void> {
    await kill(this.#running.shift()!);
    this.#start();
  }

  pauseOldest(): Promise<void> {
    return suspend(this.#running[0]!.pid!, 2 * this.#settings.writeTimeoutMs);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#running.splice(0).map(kill));
  }

  #start(): void {
    const settings = { ...this.#settings, seed: this.#settings.seed * 1_000 + this.#startedCount++ };
    const child = fork(new URL('writer.ts', import.meta.url), [JSON.stringify(settings)]);
    child.on('message', (messages: WriterMessage[]) => {
      for (const message of messages) this.#receive(message);
      const callers = messages.flatMap((message) => (message.type === 'insert' ? [message.caller] : []));
      // The empty callback ignores the error that occurs if the writer has just been killed.
      if (callers.length > 0) child.send(callers, () => undefined);
    });
    this.#running.push(child);
  }

  #receive(message: WriterMessage): void {
    if (message.type === 'failed') {
      this.counts.failedCount += 1;
      return;
    }
    const table = this.#tables[message.counter]!;
    if (message.type === 'written') {
      table.owed.add(message.seq);
      this.counts.writtenCount += 1;
      this.counts.lateCount += Number(message.insertCount > 1);
      return;
    }
    table.insert(message.seq);
    if (machineMs() - message.askedAtMs <= this.#settings.writeTimeoutMs) table.owed.add(message.seq);
  }
}

async function kill(child: ChildProcess): Promise<void> {
  if (!child.kill('SIGKILL')) throw new Error(`a writer ended by itself with ${child.exitCode ?? child.signalCode}`);
  await once(child, 'close');
}
