import { assert } from '../../base/assert.ts';
import type { Target } from '../../client/routing/table.ts';
import type { Items } from '../../client/transport/request.ts';
import type { Allocation } from '../../model/operation.ts';
import type { Reply } from './reply.ts';

/** Waiting increments of one counter are merged into a range of at most this size, which no AllocSvr limits. */
export const MERGED_COUNT_MAX = 1_000;

/** The most keys in one request. A larger one would wait long for room while the gateway is busy. */
const BATCH_KEYS_MAX = 256;

/** A command that cannot be answered at once. */
export type RedisCall = Increment | GeneralCall;

/** Takes `count` numbers of a counter. */
export interface Increment {
  readonly target: Target;
  readonly count: number;
  /** Encodes the last of the numbers. */
  readonly encode: (last: bigint) => Reply;
}

export interface GeneralCall {
  readonly targets: readonly Target[];
  /** A blocking read. The connection takes no further command until it is answered. */
  readonly isBlocking?: boolean;
  /** A poll has no effect, so no later command waits for it. */
  readonly isPoll?: boolean;
  /** The id of an independent reservation. Its commands wait only for each other. */
  readonly unorderedId?: string | undefined;
  readonly run: () => Promise<Reply>;
}

/** What a pipeline needs from its connection. */
export interface PipelineHost {
  take(target: Target, count: number): Promise<Allocation>;
  /** Takes one number of each key. */
  takeEach(keys: readonly string[]): Promise<Items>;
  /** Encodes and counts the error of one command. */
  replyTo(error: unknown): Reply;
  /** Called when operations begin or, with a negative count, end. */
  onInFlight(count: number): void;
  /** Called when further replies can be sent. */
  onReady(): void;
}

/** The place of a call among the replies. */
interface PipelineSlot {
  readonly call: RedisCall;
  /** Whether the call is an increment that was read together with the call before it. */
  readonly isJoined: boolean;
  reply: Reply | undefined;
  /** The immediate replies between this call and the next. */
  following: Reply;
  next: PipelineSlot | undefined;
}

/** One request to the cluster: a general call, or a run of increments. */
interface Task {
  readonly slots: [PipelineSlot, ...PipelineSlot[]];
  /** The numbers that the increments take together. */
  count: number;
  /** How many earlier tasks must still end before this one starts. */
  waitCount: number;
  dependents: Task[] | undefined;
}

/** The reply to a general call, the last number of the increments, or a failure. */
type TaskResult = Reply | bigint | { readonly error: unknown };

/**
 * Keeps the commands of one connection in order. Replies leave in the order of the commands. A counter has ONE ordered
 * request in flight, because the client retries each separately: through a takeover, a later one could overtake it.
 * Polls and independent reservations do not need that order, and overlap.
 */
export class Pipeline {
  /** The calls whose replies cannot be sent yet. */
  depth = 0;
  /** The size of the replies that wait behind an unanswered call. */
  heldBytes = 0;
  readonly #host: PipelineHost;
  /** The newest unfinished ordered task of each counter. Created on demand, because most connections are idle. */
  #lastTasks: Map<Target, Task> | undefined;
  /** The newest unfinished task of each independent reservation. */
  #lastTasksById: Map<string, Task> | undefined;
  #first: PipelineSlot | undefined;
  #last: PipelineSlot | undefined;
  #ready: Reply = '';
  /** Whether a call was added since the last takeReady(). */
  #hasNewCall = false;
  /** The tasks for one number of a key that have started since the last flush(). */
  #unsent: { readonly keys: string[]; readonly tasks: [Task, ...Task[]] } | undefined;

  constructor(host: PipelineHost) {
    this.#host = host;
  }

  get isBlocked(): boolean {
    const call = this.#last?.call;
    return call !== undefined && isBlocking(call);
  }

  /** Whether a command on the counter, or with the reservation's id, may have to wait for an unfinished one. */
  isBusy(target: Target, id?: string): boolean {
    return this.#lastTasks?.has(target) === true || (id !== undefined && this.#lastTasksById?.has(id) === true);
  }

  /** Adds the reply of a command that was answered at once. */
  addReply(reply: Reply): void {
    if (this.#last === undefined) {
      this.#ready += reply;
    } else {
      this.#last.following += reply;
      this.heldBytes += reply.length;
    }
  }

  /**
   * Starts a call as soon as the earlier calls that it must follow have ended. All calls of a MULTI are ordered. Call
   * flush() in the same turn.
   */
  addCall(call: RedisCall, { isInMulti }: { readonly isInMulti: boolean }): void {
    const slot: PipelineSlot = {
      call,
      isJoined: this.#hasNewCall && 'target' in call,
      reply: undefined,
      following: '',
      next: undefined,
    };
    this.#hasNewCall = true;
    if (this.#last === undefined) this.#first = slot;
    else this.#last.next = slot;
    this.#last = slot;
    this.depth += 1;
    this.#host.onInFlight(weightOf(call));
    if ('target' in call && this.#tryMerge(slot, call)) return;
    const task: Task = { slots: [slot], count: 'target' in call ? call.count : 0, waitCount: 0, dependents: undefined };
    if ('target' in call) this.#enqueue(task, call.target);
    else this.#enqueueGeneral(task, call, isInMulti);
    if (task.waitCount === 0) this.#start(task);
  }

  /** Sends the increments that have started together as one request. */
  flush(): void {
    if (this.#unsent === undefined) return;
    const { keys, tasks } = this.#unsent;
    this.#unsent = undefined;
    if (tasks.length === 1) return this.#send(tasks[0]);
    const end = (itemAt: (at: number) => unknown): void => {
      tasks.forEach((task, at) => {
        const item = itemAt(at);
        this.#end(task, typeof item === 'bigint' ? item : { error: item });
      });
      this.flush();
    };
    this.#host.takeEach(keys).then(
      (items) => end((at) => items[at]),
      (error: unknown) => end(() => error),
    );
  }

  /** Removes and returns the replies that can be sent. */
  takeReady(): Reply {
    const ready = this.#ready;
    this.#ready = '';
    this.#hasNewCall = false;
    return ready;
  }

  /** Only a task that has not started may grow: its range must be taken AFTER each of its commands arrived. */
  #tryMerge(slot: PipelineSlot, { target, count }: Increment): boolean {
    const task = this.#lastTasks?.get(target);
    if (task === undefined || task.waitCount === 0 || task.count === 0 || task.count + count > MERGED_COUNT_MAX)
      return false;
    task.slots.push(slot);
    task.count += count;
    return true;
  }

  #enqueueGeneral(task: Task, { targets, isPoll, unorderedId }: GeneralCall, isInMulti: boolean): void {
    if (unorderedId !== undefined) {
      this.#lastTasksById ??= new Map();
      waitFor(task, this.#lastTasksById.get(unorderedId));
      this.#lastTasksById.set(unorderedId, task);
      if (!isInMulti) return;
    }
    for (const target of targets) {
      if (isPoll === true && !isInMulti) waitFor(task, this.#lastTasks?.get(target));
      else this.#enqueue(task, target);
    }
  }

  #enqueue(task: Task, target: Target): void {
    this.#lastTasks ??= new Map();
    waitFor(task, this.#lastTasks.get(target));
    this.#lastTasks.set(target, task);
  }

  #start(task: Task): void {
    const { call } = task.slots[0];
    if (!('target' in call) || typeof call.target !== 'string' || task.count > 1) return this.#send(task);
    if (this.#unsent === undefined) this.#unsent = { keys: [call.target], tasks: [task] };
    else {
      this.#unsent.keys.push(call.target);
      if (this.#unsent.tasks.push(task) === BATCH_KEYS_MAX) this.flush();
    }
  }

  #send(task: Task): void {
    const { call } = task.slots[0];
    const outcome = 'target' in call ? this.#host.take(call.target, task.count) : call.run();
    const end = (result: TaskResult): void => {
      this.#end(task, result);
      this.flush();
    };
    outcome.then(
      (result) => end(typeof result === 'string' ? result : result.last),
      (error: unknown) => end({ error }),
    );
  }

  #end(task: Task, result: TaskResult): void {
    let leftCount = task.count;
    for (const slot of task.slots) {
      const { call } = slot;
      if (typeof result === 'string') slot.reply = result;
      else if (typeof result === 'object') slot.reply = this.#host.replyTo(result.error);
      else {
        assert('target' in call, 'only increments take numbers');
        // The numbers at the end of the range belong to the increments after this one.
        leftCount -= call.count;
        slot.reply = call.encode(leftCount === 0 ? result : result - BigInt(leftCount));
      }
      this.heldBytes += slot.reply.length;
      this.#host.onInFlight(-weightOf(call));
    }
    const { call } = task.slots[0];
    if ('target' in call) this.#dequeue(task, call.target);
    else this.#dequeueGeneral(task, call);
    for (const dependent of task.dependents ?? []) {
      dependent.waitCount -= 1;
      if (dependent.waitCount === 0) this.#start(dependent);
    }
    if (this.#first?.reply !== undefined) this.#collectReady();
  }

  #dequeueGeneral(task: Task, { targets, unorderedId }: GeneralCall): void {
    for (const target of targets) this.#dequeue(task, target);
    if (unorderedId !== undefined && this.#lastTasksById?.get(unorderedId) === task)
      this.#lastTasksById.delete(unorderedId);
  }

  #dequeue(task: Task, target: Target): void {
    if (this.#lastTasks?.get(target) === task) this.#lastTasks.delete(target);
  }

  #collectReady(): void {
    for (; this.#first?.reply !== undefined; this.#first = this.#first.next) {
      const { reply, following } = this.#first;
      this.#ready += reply + following;
      this.heldBytes -= reply.length + following.length;
      this.depth -= 1;
    }
    if (this.#first === undefined) this.#last = undefined;
    // A write costs more than ten increments, so those that were read together are answered together.
    if (this.#first?.isJoined !== true) this.#host.onReady();
  }
}

function waitFor(task: Task, earlier: Task | undefined): void {
  if (earlier === undefined || earlier === task) return;
  earlier.dependents ??= [];
  earlier.dependents.push(task);
  task.waitCount += 1;
}

function isBlocking(call: RedisCall): boolean {
  return 'targets' in call && call.isBlocking === true;
}

/** A blocking read is idle for most of its time, and must not take the room of other connections' pipelines. */
function weightOf(call: RedisCall): number {
  if ('target' in call) return 1;
  return isBlocking(call) ? 0 : call.targets.length;
}
