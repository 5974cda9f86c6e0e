import type { Clock } from '../../src/base/clock.ts';
import { NEWEST_LEVEL } from '../../src/model/cluster-level.ts';
import type { Applied } from '../../src/raft/driver/driver.ts';
import { LevelKeeper, NO_LEVEL_NOTES } from '../../src/store/cluster-level.ts';
import { ageOriginOf } from '../../src/store/snapshot/restart-state.ts';
import { encodeCommand } from '../../src/store/state/command-codec.ts';
import type { Command } from '../../src/store/state/command.ts';
import type { ApplyResult } from '../../src/store/state/state-machine.ts';
import type { StoreState } from '../../src/store/state/state.ts';
import { levelNotesInMemory } from '../harness/fixtures/level-notes.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { A, B } from '../harness/fixtures/placement.ts';
import { INIT, section } from '../harness/fixtures/store.ts';
import { ReplicaWatch } from './watch-replica.ts';

/** A leading StoreNode without Raft: what is proposed is applied at once, by two replicas that must agree. */
export class StageNode {
  readonly watch = new ReplicaWatch();
  readonly raft = {
    role: 'leader',
    term: 1,
    leaderId: 1,
    log: { firstIndex: 1, lastIndex: 1, commitIndex: 1, appliedIndex: 1 },
  };
  readonly identity = { clusterId: INIT.clusterId, nodeId: 1, nodeUuid: '1'.repeat(32) };
  readonly random = new SeededRandom(1);
  readonly isRemoved = false;
  readonly level: LevelKeeper;
  proposedCount = 0;
  afterProposal: () => void = () => undefined;

  constructor(clock: Clock) {
    const members = [1, 2, 3].map((id) => ({
      id,
      name: `s${id}`,
      nodeUuid: String(id).repeat(32),
      peerAddress: `p${id}:1`,
      address: `h${id}:1`,
    }));
    this.#run({ ...INIT, level: NEWEST_LEVEL, members });
    for (const caller of [A, B])
      this.#run({ type: 'register', ...caller, address: `${caller.allocId}:7000`, zone: '' });
    const runs = [
      { ...A, firstSection: section(0), sectionCount: 35 },
      { ...B, firstSection: section(35), sectionCount: 30 },
    ];
    this.#run({ type: 'assign', arbiterTerm: 1, basedOn: this.state.version, runs, reason: 'stage', atMs: 0 });
    this.proposedCount = 0;
    this.level = new LevelKeeper({
      port: {
        level: () => this.state.level,
        isLeading: () => true,
        ageOrigin: (servedAtMs) => ageOriginOf(this.state, servedAtMs),
        peers: () => [],
        allocs: () => this.state.allocs,
        requireLeading: () => this.requireLeading(),
        propose: (command) => this.propose(command),
      },
      knownLevel: NEWEST_LEVEL,
      notes: NO_LEVEL_NOTES,
      file: levelNotesInMemory(),
      clock,
      observe: () => undefined,
      onFatal: (error) => {
        throw error;
      },
    });
  }

  get state(): StoreState {
    return this.watch.state;
  }

  get stateHash(): string {
    return this.watch.hash;
  }

  requireLeading(): void {
    // It always does: who does not is tested elsewhere.
  }

  confirmLeadership(): Promise<void> {
    return Promise.resolve();
  }

  propose(command: Command): Promise<Applied<ApplyResult>> {
    const result = this.#run(command);
    this.afterProposal();
    return Promise.resolve({ index: this.proposedCount, term: 1, result });
  }

  #run(command: Command): ApplyResult {
    this.proposedCount += 1;
    return this.watch.run({ index: this.proposedCount, term: 1, type: 'normal', data: encodeCommand(command) });
  }
}
