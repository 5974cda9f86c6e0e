import { expect } from 'chai';
import { scaled } from '../../harness/slowdown.ts';
import { pause } from '../../harness/until.ts';
import type { LibraryCall } from '../library.ts';
import { play, type ScriptedTransaction } from './driver.ts';

/** A scenario can tell that readers are held only if it asks within this time. */
export const WRITE_TIMEOUT_MS = scaled(4_000, { timerMs: 3_000 });
/** After this, a number has not expired yet, but has under a tenth of its time left. */
const NEARLY_EXPIRED_MS = 0.91 * WRITE_TIMEOUT_MS;
/** How long a scenario listens for something that must not happen. */
const QUIET_MS = 200;

export interface Scene {
  /** A transaction whose work is running. */
  readonly tx: ScriptedTransaction;
  /** Two unused keys. */
  readonly a: string;
  readonly b: string;
  /** Checks that readers cannot pass the last number of each key. */
  readonly expectHeld: (...keys: string[]) => Promise<void>;
  /** Checks that each key has a number, and that readers can pass it long before it would expire. */
  readonly expectFree: (...keys: string[]) => Promise<void>;
  readonly untilPassed: (key: string) => Promise<void>;
  /** No reserve is answered while `during` runs. */
  readonly whileFrozen: <Result>(during: () => Promise<Result>) => Promise<Result>;
}

type Scenarios = Record<string, (scene: Scene) => Promise<void>>;

const SUCCESS: Scenarios = {
  async 'settles the writes of every client, but only after the commit'({ tx, a, b, expectHeld, expectFree }) {
    await tx.write(a);
    await tx.write(b, 'other');
    await tx.reachCommit();
    await expectHeld(a, b);
    await tx.play('ok', 'ok');
    await expectFree(a, b);
  },

  async 'awaits a write that is still reserving, and then flushes'({ tx, a, whileFrozen, expectFree }) {
    const write = await whileFrozen(async () => {
      const started = tx.startWrite(a);
      await expectQuiet(started);
      tx.call.reply('ok');
      await expectQuiet(tx.call);
      return started;
    });
    expect(await write.take()).to.match(/^store /);
    await expectQuiet(tx.call);
    write.reply('ok');
    await tx.call.expect('flush');
    await tx.play('ok', 'commit', 'ok', 'ok');
    await expectFree(a);
  },

  async 'rolls back if an awaited write fails'({ tx, a, expectFree }) {
    const write = await tx.startStore(a);
    tx.call.reply('ok');
    await expectQuiet(tx.call);
    write.reply('fail');
    await tx.call.expect('rollback');
    await tx.play('ok', 'error store');
    await expectFree(a);
  },

  async 'commits after a failed write that the work has caught'({ tx, a, b, expectHeld, expectFree }) {
    await play(await tx.startStore(a), 'fail', 'error store');
    await tx.write(b);
    await tx.commit();
    await expectFree(b);
    await expectHeld(a);
  },

  async 'rolls back if the flush fails'({ tx, a, expectFree }) {
    await tx.write(a);
    await tx.play('ok', 'flush', 'fail', 'rollback', 'ok', 'error flush');
    await expectFree(a);
  },

  async 'is not retryable if the visibility check fails after the commit'({ tx, a }) {
    await tx.write(`blind/${a}`);
    await tx.reachCommit();
    tx.call.reply('ok');
    expect(await tx.call.take()).to.match(/^error [A-Z_]+ final$/);
  },
};

const SLOWNESS: Scenarios = {
  async 'refuses to commit after the flush has waited for a lock'({ tx, a }) {
    await tx.write(a, 'other');
    await tx.play('ok', 'flush');
    await pause(NEARLY_EXPIRED_MS);
    await tx.play('ok', 'rollback', 'ok', 'error expired retryable');
  },

  async 'counts the time of a failed write in a savepoint'({ tx, a, b }) {
    const savepoint = await tx.nest();
    await play(await savepoint.startStore(a), 'fail', 'error store');
    await savepoint.commit();
    await pause(NEARLY_EXPIRED_MS);
    await tx.write(b);
    await tx.play('ok', 'rollback', 'ok', 'error expired retryable');
  },

  async 'waits for a store that hangs only until its number expires'({ tx, a }) {
    const write = await tx.startStore(a);
    tx.call.reply('ok');
    await tx.call.expect('rollback', undefined, 2 * WRITE_TIMEOUT_MS);
    await play(write, 'ok', 'error expired retryable');
    await tx.play('ok', 'error expired retryable');
  },

  async 'reports a late COMMIT, but not as that of a transaction around it'({ tx, a, b, untilPassed }) {
    const inner = await tx.nest('independent');
    await inner.write(a);
    await inner.write(b, 'other');
    await inner.reachCommit();
    await untilPassed(b);
    await inner.play('ok', 'error lateCommit 2 final');
    await tx.play(`raise:${inner.call.id}`, 'rollback', 'ok', 'error ABORTED final');
  },
};

const FAILURE: Scenarios = {
  async 'frees all numbers, but only after the rollback'({ tx, a, b, expectHeld, expectFree }) {
    await tx.write(a, 'other');
    await play(await tx.startStore(b), 'fail', 'error store');
    await tx.play('fail', 'rollback');
    await expectHeld(a, b);
    await tx.play('ok', 'error work');
    await expectFree(a, b);
  },

  async 'starts no store whose number arrives after the failure'({ tx, a, whileFrozen, expectFree }) {
    const write = await whileFrozen(async () => {
      const started = tx.startWrite(a);
      await expectQuiet(started);
      await tx.play('fail', 'rollback');
      return started;
    });
    await write.expect('error ABORTED final');
    await tx.play('ok', 'error work');
    await expectFree(a);
  },

  async 'refuses later writes, except independent ones'({ tx, a, expectFree }) {
    await tx.rollBack();
    await tx.startWrite(a, 'other').expect('error ABORTED final');
    await tx.write(a, 'independent');
    await expectFree(a);
  },

  async 'waits for a running store before the rollback'({ tx, a, expectFree }) {
    const write = await tx.startStore(a);
    tx.call.reply('fail');
    await expectQuiet(tx.call);
    write.reply('ok');
    await tx.call.expect('rollback');
    await tx.play('ok', 'error work');
    await expectFree(a);
  },

  'holds readers if the ROLLBACK fails': unprovenRollback('fail', 'fail', 'error rollback'),
  'holds readers if begin wraps the error of the work': unprovenRollback('40001', 'wrap', 'error rollback'),
  'holds readers and still fails if begin swallows that error': unprovenRollback('fail', 'swallow', 'error work'),
  'holds readers if begin swallows a RolledBack': unprovenRollback('rollBack', 'swallow', 'error rolledBack'),

  'holds readers after a failed COMMIT': failedCommit('fail', 'error commit', 'expectHeld'),
  'holds readers after SQLSTATE 40003, an unknown outcome': failedCommit('40003', 'error commit', 'expectHeld'),
  'frees the numbers after a serialization failure at the commit': failedCommit('40001', 'error commit', 'expectFree'),
  'frees the numbers after a deadlock at the commit': failedCommit('40P01', 'error commit', 'expectFree'),
  'frees the numbers if begin throws RolledBack': failedCommit('rollBack', 'error rolledBack', 'expectFree'),

  async 'frees the numbers if the caller hangs up during the work'({ tx, a, expectFree }) {
    await tx.write(a);
    tx.call.hangUp();
    await tx.call.expect('rollback');
    await tx.play('ok', 'error hangUp');
    await expectFree(a);
  },

  async 'holds readers if the caller hangs up during the COMMIT'({ tx, a, expectHeld }) {
    await tx.write(a);
    await tx.reachCommit();
    tx.call.hangUp();
    await tx.call.expect('error hangUp');
    await expectHeld(a);
  },
};

const NESTING: Scenarios = {
  async 'ends the numbers of savepoints only after the commit'({ tx, a, b, expectHeld, expectFree }) {
    const undone = await tx.nest();
    await undone.write(a);
    await undone.rollBack();
    const kept = await tx.nest('other');
    await kept.write(b);
    await kept.commit();
    await expectHeld(a, b);
    await tx.commit();
    await expectFree(a, b);
  },

  async 'frees the numbers of both if the error of a savepoint ends the transaction'({ tx, a, b, expectFree }) {
    await tx.write(a);
    const savepoint = await tx.nest();
    await savepoint.write(b);
    await savepoint.rollBack();
    await tx.play(`raise:${savepoint.call.id}`, 'rollback', 'ok', 'error work');
    await expectFree(a, b);
  },

  async 'holds readers after a failed inner COMMIT, although the outer one rolls back'({ tx, a, expectHeld }) {
    const inner = await tx.nest();
    await inner.write(a);
    await inner.reachCommit();
    await inner.play('fail', 'error commit');
    await tx.rollBack();
    await expectHeld(a);
  },

  async 'refuses the writes of a savepoint once the transaction has failed'({ tx, a }) {
    const savepoint = await tx.nest();
    await tx.rollBack();
    await savepoint.startWrite(a).expect('error ABORTED final');
    await savepoint.rollBack();
  },

  async 'does not wait for a store of a transaction in the background'({ tx, a, expectHeld, expectFree }) {
    const background = await tx.nest();
    const write = await background.startStore(a);
    await tx.commit();
    await play(write, 'ok', 'ok');
    await expectHeld(a);
    await background.commit();
    await expectFree(a);
  },

  async 'settles an independent transaction by itself'({ tx, a, expectHeld, expectFree }) {
    const inner = await tx.nest('independent');
    await tx.rollBack();
    await inner.write(a);
    await expectHeld(a);
    await inner.commit();
    await expectFree(a);
  },
};

export const SCENARIOS: Scenarios = { ...SUCCESS, ...SLOWNESS, ...FAILURE, ...NESTING };

/** These need a `begin` that can run the work again, which Python's `with` cannot. */
export const RETRIES: Scenarios = {
  async 'frees the numbers of failed work that begin retries'({ tx, a, b, expectFree }) {
    await tx.write(a);
    await tx.play('fail', 'rollback', 'retry', 'work');
    await tx.write(b);
    await tx.commit();
    await expectFree(a, b);
  },

  async 'holds the readers of a COMMIT that begin retries'({ tx, a, b, expectHeld, expectFree }) {
    await tx.write(a);
    await tx.reachCommit();
    await tx.play('retry', 'work');
    await tx.write(b);
    await tx.commit();
    await expectFree(b);
    await expectHeld(a);
  },

  async 'gives each attempt its own time'({ tx, a, b, expectFree }) {
    await tx.write(a);
    await pause(NEARLY_EXPIRED_MS);
    await tx.play('ok', 'rollback', 'retry', 'work');
    await tx.write(b);
    await tx.commit();
    await expectFree(b);
  },
};

function unprovenRollback(ofWork: string, ofBegin: string, end: string): Scenarios[string] {
  return async ({ tx, a, expectHeld }) => {
    await tx.write(a);
    await tx.play(ofWork, 'rollback', ofBegin, end);
    await expectHeld(a);
  };
}

function failedCommit(reply: string, end: string, check: 'expectHeld' | 'expectFree'): Scenarios[string] {
  return async (scene) => {
    await scene.tx.write(scene.a);
    await scene.tx.reachCommit();
    await scene.tx.play(reply, end);
    await scene[check](scene.a);
    await scene.tx.startWrite(scene.b).expect('error ABORTED final');
  };
}

async function expectQuiet(call: LibraryCall): Promise<void> {
  await pause(QUIET_MS);
  expect(call.events).to.deep.equal([]);
}
