import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { RefusedError } from '../../../src/daemon/exit.ts';
import {
  GROUP_GRACE_MS,
  type ProcessContext,
  type ProcessHost,
  type Running,
  runProcess,
} from '../../../src/daemon/process.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { nextTurn } from '../../harness/until.ts';
import { STOP_LIMIT_MS } from '../../../src/daemon/stop-limits.ts';

class Exited extends Error {}

/** A process that records instead of ending. */
function fakeHost(isSupervised: boolean, hasTerminal = true) {
  const handlers = new Map<string, (error: unknown) => void>();
  const exits: number[] = [];
  const sent: unknown[] = [];
  const stderr: string[] = [];
  let isConnected = true;
  const host: ProcessHost = {
    isSupervised,
    hasTerminal,
    isConnected: () => isConnected,
    on: (event: string, handle: (error: unknown) => void) => void handlers.set(event, handle),
    send: (message) => void sent.push(message),
    printError: (line) => void stderr.push(line),
    exit: (code) => {
      exits.push(code);
      throw new Exited();
    },
  };
  const raise = (event: string, error?: unknown): void => {
    try {
      handlers.get(event)?.(error);
    } catch (thrown) {
      if (!(thrown instanceof Exited)) throw thrown;
    }
  };
  return { host, exits, sent, stderr, raise, disconnectBefore: () => (isConnected = false) };
}

const silent: Log = { write: () => undefined, component: () => silent };
const logThreshold = new LogThreshold({ level: 'info', clock: new VirtualClock() });

describe('runProcess', () => {
  async function running(isSupervised = false, isNeededByOthers = false, hasTerminal = true, sameSignalMs = 0) {
    const clock = new VirtualClock();
    const fake = fakeHost(isSupervised, hasTerminal);
    let stops = 0;
    let finishStop: (error?: Error) => void = () => undefined;
    let context: ProcessContext | undefined;
    const node: Running = {
      address: '127.0.0.1:1',
      stop: () => {
        stops += 1;
        return new Promise((resolve, reject) => {
          finishStop = (error) => (error === undefined ? resolve() : reject(error));
        });
      },
    };
    const serve = async (given: ProcessContext): Promise<Running> => {
      context = given;
      return node;
    };
    runProcess({
      sameSignalMs,
      clock,
      random: new SeededRandom(1),
      log: silent,
      logThreshold,
      host: fake.host,
      serve,
      isNeededByOthers,
    }).catch(() => undefined);
    await nextTurn();
    return {
      ...fake,
      clock,
      stops: () => stops,
      finishStop: (error?: Error) => finishStop(error),
      context: context as ProcessContext,
    };
  }

  it('sends a ready message with its address to the supervisor', async () => {
    const { sent } = await running(true);
    expect(sent).to.deep.equal([{ type: 'ready', address: '127.0.0.1:1' }]);
  });

  for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP']) {
    it(`stops on ${signal}, and exits with 0 only after the stop completes`, async () => {
      const node = await running();
      node.raise(signal);
      await nextTurn();
      expect([node.stops(), node.exits]).to.deep.equal([1, []]);
      node.finishStop();
      await nextTurn();
      expect(node.exits).to.deep.equal([0]);
    });
  }

  it('ignores SIGHUP when started without a terminal, as under nohup', async () => {
    const node = await running(false, false, false);
    node.raise('SIGHUP');
    node.raise('SIGHUP');
    await nextTurn();
    expect([node.stops(), node.exits]).to.deep.equal([0, []]);
    node.raise('SIGTERM');
    expect(node.stops()).to.equal(1);
  });

  it('exits with 5 when a running node fails with a RefusedError, and with 1 for other errors', async () => {
    for (const [error, code] of [
      [new RefusedError('removed from its cluster'), 5],
      [new SeqError('PERMISSION_DENIED', 'no'), 1],
      [new Error('a bug'), 1],
    ] as const) {
      const node = await running();
      expect(() => node.context.fail(error)).to.throw(Exited);
      expect(node.exits).to.deep.equal([code]);
    }
  });

  it('exits immediately with 130 on a second SIGINT', async () => {
    const node = await running();
    node.raise('SIGINT');
    node.raise('SIGINT');
    expect(node.exits).to.deep.equal([130]);
  });

  it('ignores a second signal within sameSignalMs, and exits on a later one', async () => {
    const node = await running(false, false, true, 500);
    node.raise('SIGINT');
    node.raise('SIGINT');
    expect([node.stops(), node.exits]).to.deep.equal([1, []]);
    node.clock.advance(1_000);
    node.raise('SIGINT');
    expect(node.exits).to.deep.equal([130]);
  });

  it('exits with 1 when the stop exceeds STOP_LIMIT_MS', async () => {
    const node = await running();
    node.raise('SIGTERM');
    try {
      node.clock.advance(STOP_LIMIT_MS);
    } catch (error) {
      expect(error).to.be.instanceOf(Exited);
    }
    expect(node.exits).to.deep.equal([1]);
  });

  it('when supervised, ignores SIGINT and SIGHUP, and stops on the stop message', async () => {
    const node = await running(true, true);
    node.raise('SIGINT');
    node.raise('SIGHUP');
    node.raise('message', { type: 'something else' });
    expect(node.stops()).to.equal(0);
    node.raise('message', { type: 'stop' });
    expect(node.stops()).to.equal(1);
  });

  it('when supervised, stops once and does not exit early on a second SIGTERM', async () => {
    const node = await running(true);
    node.raise('SIGTERM');
    node.clock.advance(1_000);
    node.raise('SIGTERM');
    node.raise('message', { type: 'stop' });
    expect([node.stops(), node.exits]).to.deep.equal([1, []]);
  });

  it('as a supervised store, waits GROUP_GRACE_MS after SIGTERM so that AllocSvrs stop first', async () => {
    const node = await running(true, true);
    node.raise('SIGTERM');
    node.clock.advance(GROUP_GRACE_MS - 1);
    expect(node.stops()).to.equal(0);
    node.clock.advance(1);
    expect(node.stops()).to.equal(1);
  });

  // Checks rule 27.
  it('exits immediately with 1 when its supervisor disconnects', async () => {
    const node = await running(true);
    node.raise('disconnect');
    expect([node.stops(), node.exits]).to.deep.equal([0, [1]]);
  });

  it('exits with 1 without serving if its supervisor has already disconnected', async () => {
    const fake = fakeHost(true);
    fake.disconnectBefore();
    let isServed = false;
    const serve = async (): Promise<Running> => {
      isServed = true;
      throw new Error('not reached');
    };
    await runProcess({
      clock: new VirtualClock(),
      random: new SeededRandom(1),
      log: silent,
      logThreshold,
      host: fake.host,
      serve,
    }).catch(() => undefined);
    expect([fake.exits, isServed]).to.deep.equal([[1], false]);
  });

  for (const event of ['uncaughtException', 'unhandledRejection']) {
    it(`exits immediately with 1 on an ${event}, without a graceful stop`, async () => {
      const node = await running();
      node.raise(event, new Error('bug'));
      expect([node.stops(), node.exits]).to.deep.equal([0, [1]]);
    });
  }

  it('exits immediately with 1 when a component calls context.fail', async () => {
    const node = await running();
    expect(() => node.context.fail(new SeqError('CLOSED', 'superseded'))).to.throw(Exited);
    expect(node.exits).to.deep.equal([1]);
  });

  it('prints the error to stderr and exits with 2 on INVALID_ARGUMENT during startup', async () => {
    const fake = fakeHost(false);
    const refusal = new SeqError('INVALID_ARGUMENT', 'the geometry differs');
    const serve = async ({ fail }: ProcessContext): Promise<Running> => fail(refusal);
    await runProcess({
      clock: new VirtualClock(),
      random: new SeededRandom(1),
      log: silent,
      logThreshold,
      host: fake.host,
      serve,
    }).catch(() => undefined);
    expect(fake.stderr).to.deep.equal(['error INVALID_ARGUMENT: the geometry differs']);
    expect(fake.exits).to.deep.equal([2]);
  });

  it('rejects with the error of serve, without exiting', async () => {
    const fake = fakeHost(false);
    const refusal = new SeqError('INVALID_ARGUMENT', 'port in use');
    const serve = (): Promise<Running> => Promise.reject(refusal);
    const outcome = await runProcess({
      clock: new VirtualClock(),
      random: new SeededRandom(1),
      log: silent,
      logThreshold,
      host: fake.host,
      serve,
    }).catch((error: unknown) => error);
    expect(outcome).to.equal(refusal);
    expect(fake.exits).to.deep.equal([]);
  });
});
