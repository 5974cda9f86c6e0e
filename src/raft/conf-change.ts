import { assert, unreachable } from '../base/assert.ts';
import { type InflightLimits, Progress } from './progress.ts';
import type { ConfState, Index, NodeId } from './types.ts';

/** An `update` changes nothing in Raft. It only carries a context with new member details for the state machine. */
export type ConfChangeType = 'addVoter' | 'addLearner' | 'remove' | 'update';

export interface ConfChangeStep {
  readonly type: ConfChangeType;
  /** 0 makes the step a no-op, which stands in for a change that the state machine rejected. */
  readonly nodeId: NodeId;
}

/**
 * How a change uses joint consensus.
 * - `auto`: joint only if there are several steps, and left automatically.
 * - `implicit`: always joint, and left automatically.
 * - `explicit`: joint until a change without steps is applied.
 */
export type Transition = 'auto' | 'implicit' | 'explicit';

/** A membership change (Raft 6, thesis 4). An `auto` change without steps leaves a joint configuration. */
export interface ConfChange {
  readonly transition: Transition;
  readonly steps: readonly ConfChangeStep[];
  /** Data for the state machine, opaque to Raft. */
  readonly context: Uint8Array;
}

/** A configuration and the replication progress of exactly its members. */
export interface Tracked {
  readonly conf: ConfState;
  readonly progress: ReadonlyMap<NodeId, Progress>;
}

/** The index at which the leader first probes a new member's log, and the member's in-flight limits. */
export interface ProgressOptions {
  readonly lastIndex: Index;
  readonly limits: InflightLimits;
}

/** Why a change cannot be made to this configuration. */
export type Refused = 'alreadyJoint' | 'notJoint' | 'isJoint' | 'noVoters' | 'removedAllVoters' | 'severalVoters';
export type Changed = Tracked | { readonly refused: Refused };

const TRANSITIONS: readonly Transition[] = ['auto', 'implicit', 'explicit'];
const STEP_TYPES: readonly ConfChangeType[] = ['addVoter', 'addLearner', 'remove', 'update'];
const HEADER_BYTES = 3;
const STEP_BYTES = 7;

/** Returns the configuration after `change`, which is simple, enters a joint configuration or leaves one. */
export function applyChange(tracked: Tracked, change: ConfChange, options: ProgressOptions): Changed {
  if (leavesJoint(change)) return leaveJoint(tracked);
  const autoLeave = jointAutoLeave(change);
  if (autoLeave !== undefined) return enterJoint(tracked, change.steps, { autoLeave, ...options });
  return applySimple(tracked, change.steps, options);
}

/** Adds or removes at most one voter, so that the old and new majorities always overlap (thesis 4.1). */
export function applySimple(tracked: Tracked, steps: readonly ConfChangeStep[], options: ProgressOptions): Changed {
  const builder = new ConfBuilder(tracked, options);
  if (builder.isJoint) return { refused: 'isJoint' };
  builder.apply(steps);
  if (builder.voters.size === 0) return { refused: 'removedAllVoters' };
  const before = new Set(tracked.conf.voters);
  const addedCount = [...builder.voters].filter((id) => !before.has(id)).length;
  const removedCount = [...before].filter((id) => !builder.voters.has(id)).length;
  return addedCount + removedCount > 1 ? { refused: 'severalVoters' } : builder.build();
}

/** Applies any number of steps. Until `leaveJoint`, decisions need a majority of both old and new voters (Raft 6). */
export function enterJoint(
  tracked: Tracked,
  steps: readonly ConfChangeStep[],
  options: ProgressOptions & { readonly autoLeave: boolean },
): Changed {
  const builder = new ConfBuilder(tracked, options);
  if (builder.isJoint) return { refused: 'alreadyJoint' };
  if (builder.voters.size === 0) return { refused: 'noVoters' };
  builder.enterJoint(options.autoLeave);
  builder.apply(steps);
  return builder.voters.size === 0 ? { refused: 'removedAllVoters' } : builder.build();
}

export function leaveJoint(tracked: Tracked): Changed {
  if (tracked.conf.votersOutgoing.length === 0) return { refused: 'notJoint' };
  const builder = new ConfBuilder(tracked, { lastIndex: 0, limits: { messages: 1, bytes: 0 } });
  builder.leaveJoint();
  return builder.build();
}

/** Starts tracking a configuration read from a snapshot or from disk. The members' logs are still unknown. */
export function trackedFrom(conf: ConfState, { lastIndex, limits }: ProgressOptions): Tracked {
  const progress = new Map<NodeId, Progress>();
  for (const id of new Set([...conf.voters, ...conf.votersOutgoing]))
    progress.set(id, newProgress(lastIndex, limits, false));
  for (const id of conf.learners) progress.set(id, newProgress(lastIndex, limits, true));
  return checked({ conf, progress: sorted(progress) });
}

/** Validates a configuration received from a peer or read from disk. */
export function isValidConf({ voters, votersOutgoing, learners, learnersNext, autoLeave }: ConfState): boolean {
  const isAscending = (ids: readonly NodeId[]): boolean =>
    ids.every((id, index) => Number.isSafeInteger(id) && id > (ids[index - 1] ?? 0));
  return (
    [voters, votersOutgoing, learners, learnersNext].every(isAscending) &&
    // A learner is never a voter, and a future learner is always an outgoing voter.
    learners.every((id) => !voters.includes(id) && !votersOutgoing.includes(id)) &&
    learnersNext.every((id) => votersOutgoing.includes(id) && !voters.includes(id)) &&
    // Only a joint configuration can have `learnersNext` or `autoLeave`.
    (votersOutgoing.length > 0 || (learnersNext.length === 0 && !autoLeave))
  );
}

/** Whether the joint configuration that the change enters is left automatically. `undefined` if it enters none. */
export function jointAutoLeave({ transition, steps }: ConfChange): boolean | undefined {
  if (transition === 'auto' && steps.length <= 1) return undefined;
  return transition !== 'explicit';
}

export function leavesJoint({ transition, steps }: ConfChange): boolean {
  return transition === 'auto' && steps.length === 0;
}

/** Layout: u8 transition | u16 steps | steps x (u8 type | u48 node id) | context. An empty change has no bytes. */
export function encodeConfChange({ transition, steps, context }: ConfChange): Uint8Array {
  if (transition === 'auto' && steps.length === 0 && context.length === 0) return new Uint8Array();
  const bytes = new Uint8Array(HEADER_BYTES + steps.length * STEP_BYTES + context.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, TRANSITIONS.indexOf(transition));
  view.setUint16(1, steps.length);
  steps.forEach(({ type, nodeId }, index) => {
    const at = HEADER_BYTES + index * STEP_BYTES;
    view.setUint8(at, STEP_TYPES.indexOf(type));
    view.setUint16(at + 1, Math.floor(nodeId / 2 ** 32));
    view.setUint32(at + 3, nodeId >>> 0);
  });
  bytes.set(context, HEADER_BYTES + steps.length * STEP_BYTES);
  return bytes;
}

/** Returns `undefined` for malformed bytes, because log entries from a peer are untrusted. */
export function decodeConfChange(bytes: Uint8Array): ConfChange | undefined {
  if (bytes.length === 0) return { transition: 'auto', steps: [], context: new Uint8Array() };
  if (bytes.length < HEADER_BYTES) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const transition = TRANSITIONS[view.getUint8(0)];
  const contextAt = HEADER_BYTES + view.getUint16(1) * STEP_BYTES;
  if (transition === undefined || contextAt > bytes.length) return undefined;
  const steps: ConfChangeStep[] = [];
  for (let at = HEADER_BYTES; at < contextAt; at += STEP_BYTES) {
    const type = STEP_TYPES[view.getUint8(at)];
    if (type === undefined) return undefined;
    steps.push({ type, nodeId: view.getUint16(at + 1) * 2 ** 32 + view.getUint32(at + 3) });
  }
  return { transition, steps, context: bytes.slice(contextAt) };
}

class ConfBuilder {
  readonly voters: Set<NodeId>;
  readonly #outgoing: Set<NodeId>;
  readonly #learners: Set<NodeId>;
  readonly #learnersNext: Set<NodeId>;
  #autoLeave: boolean;
  readonly #progress: Map<NodeId, Progress>;
  readonly #options: ProgressOptions;

  constructor({ conf, progress }: Tracked, options: ProgressOptions) {
    this.voters = new Set(conf.voters);
    this.#outgoing = new Set(conf.votersOutgoing);
    this.#learners = new Set(conf.learners);
    this.#learnersNext = new Set(conf.learnersNext);
    this.#autoLeave = conf.autoLeave;
    // Work on clones, so that a change that is rejected halfway has no effect.
    this.#progress = new Map([...progress].map(([id, known]) => [id, known.clone()]));
    this.#options = options;
  }

  get isJoint(): boolean {
    return this.#outgoing.size > 0;
  }

  enterJoint(autoLeave: boolean): void {
    for (const id of this.voters) this.#outgoing.add(id);
    this.#autoLeave = autoLeave;
  }

  leaveJoint(): void {
    for (const id of this.#learnersNext) {
      this.#learners.add(id);
      this.#progressOf(id).isLearner = true;
    }
    this.#learnersNext.clear();
    for (const id of this.#outgoing) if (!this.voters.has(id) && !this.#learners.has(id)) this.#progress.delete(id);
    this.#outgoing.clear();
    this.#autoLeave = false;
  }

  apply(steps: readonly ConfChangeStep[]): void {
    // Node 0 stands for a change that the state machine has refused.
    for (const step of steps) if (step.nodeId !== 0) this.#applyStep(step);
  }

  build(): Tracked {
    const list = (ids: ReadonlySet<NodeId>): readonly NodeId[] => [...ids].sort((one, other) => one - other);
    const conf: ConfState = {
      voters: list(this.voters),
      votersOutgoing: list(this.#outgoing),
      learners: list(this.#learners),
      learnersNext: list(this.#learnersNext),
      autoLeave: this.#autoLeave,
    };
    return checked({ conf, progress: sorted(this.#progress) });
  }

  #applyStep({ type, nodeId }: ConfChangeStep): void {
    switch (type) {
      case 'addVoter':
        return this.#makeVoter(nodeId);
      case 'addLearner':
        return this.#makeLearner(nodeId);
      case 'remove':
        return this.#remove(nodeId);
      case 'update':
        return;
      default:
        return unreachable(type);
    }
  }

  #makeVoter(id: NodeId): void {
    const known = this.#progress.get(id);
    if (known === undefined) this.#add(id, false);
    else known.isLearner = false;
    this.#learners.delete(id);
    this.#learnersNext.delete(id);
    this.voters.add(id);
  }

  #makeLearner(id: NodeId): void {
    const known = this.#progress.get(id);
    if (known?.isLearner === true) return;
    if (known === undefined) this.#add(id, true);
    else this.#remove(id);
    if (known !== undefined) this.#progress.set(id, known);
    // An outgoing voter keeps voting and becomes a learner only when the joint configuration is left.
    if (this.#outgoing.has(id)) this.#learnersNext.add(id);
    else {
      this.#progressOf(id).isLearner = true;
      this.#learners.add(id);
    }
  }

  #remove(id: NodeId): void {
    this.voters.delete(id);
    this.#learners.delete(id);
    this.#learnersNext.delete(id);
    // The leader still replicates to an outgoing voter.
    if (!this.#outgoing.has(id)) this.#progress.delete(id);
  }

  #add(id: NodeId, isLearner: boolean): void {
    this.#progress.set(id, newProgress(this.#options.lastIndex, this.#options.limits, isLearner));
  }

  #progressOf(id: NodeId): Progress {
    const progress = this.#progress.get(id);
    assert(progress !== undefined, 'every member has a progress');
    return progress;
  }
}

/** A new member starts as active. Otherwise the next quorum check could count it as down before it can reply. */
function newProgress(lastIndex: Index, limits: InflightLimits, isLearner: boolean): Progress {
  const progress = new Progress(Math.max(lastIndex, 1), limits, { isLearner });
  progress.isActive = true;
  return progress;
}

/** Sorts by id, which fixes the order in which messages are sent. */
function sorted(progress: ReadonlyMap<NodeId, Progress>): ReadonlyMap<NodeId, Progress> {
  return new Map([...progress].sort(([one], [other]) => one - other));
}

function checked(tracked: Tracked): Tracked {
  const { voters, votersOutgoing, learners } = tracked.conf;
  assert(isValidConf(tracked.conf), 'a change leads from one valid configuration to another');
  assert(
    [...voters, ...votersOutgoing, ...learners].every((id) => tracked.progress.has(id)),
    'every member has a progress',
  );
  return tracked;
}
