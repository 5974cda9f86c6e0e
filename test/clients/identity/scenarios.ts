import { expect } from 'chai';
import { pause } from '../../harness/until.ts';
import type { Tap } from '../tap.ts';
import { type Application, DIFFERENT_CLUSTERS, NOT_SEQSVR } from './application.ts';
import type { Server, Servers } from './servers.ts';

export type Scenario = (app: Application, servers: Servers) => Promise<void>;

const BOOTSTRAPPED_AGAIN = /was bootstrapped again/;
/** Time for a call to reach its server. */
const IN_FLIGHT_MS = 500;
/** Decides which node answers first, and is well below the time for which a new client waits for its checks. */
const SLOW_MS = 100;
const HANDSHAKE = ['HELLO', 'AUTH', 'CLIENT', 'SELECT'];

/** In these, the client must choose among the servers that its addresses lead to. */
export const CHOICES: Readonly<Record<string, Scenario>> = {
  'refuses a tie whose first node answers first, until the list is corrected': async (app, { home, other }) => {
    await app.start([home, other]);
    app.taps[1]!.delayMs = SLOW_MS;
    await app.expectRefusal(DIFFERENT_CLUSTERS);
    app.replace(other);
    await app.expectRecovery(other);
  },
  'refuses that tie in the opposite order': async (app, { home, other }) => {
    await app.start([other, home]);
    app.taps[0]!.delayMs = SLOW_MS;
    await app.expectRefusal(DIFFERENT_CLUSTERS);
  },
  'refuses a tie of two foundings, even with the cluster option': async (app, { home, refounded }) => {
    await app.start([refounded, home], { cluster: home.id });
    await app.expectRefusal(DIFFERENT_CLUSTERS);
  },
  'resolves a tie by the cluster option, written as a UUID': async (app, { home, other }) => {
    const cluster = home.id.toUpperCase().replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
    await app.start([other, home], { cluster });
    await app.expectServedBy(home);
  },
  'prefers the cluster option to a majority': async (app, { home, other }) => {
    await app.start([other, other, home], { cluster: home.id });
    await app.expectStillServedBy(home);
  },
  'refuses a node that does not match the cluster option': async (app, { home, other }) => {
    await app.start(other, { cluster: home.id });
    await app.expectRefusal(mismatch({ found: other, expected: home }));
    expectOnlyChecks(app.taps[0]!);
  },
  'uses the majority although a stray node answers first': async (app, { home, refounded }) => {
    await app.start([refounded, home, home]);
    for (const tap of app.taps.slice(1)) tap.delayMs = SLOW_MS;
    await app.expectServedBy(home);
    expect(app.taps[0]!.callCount).to.equal(0);
  },
  'needs a majority of the listed nodes, including those that are down': async (app, { home, other }) => {
    await app.start([home, home, other, undefined]);
    await app.expectFailedCalls(DIFFERENT_CLUSTERS);
    app.replace(home, app.taps.slice(3));
    await app.expectRecovery(home);
  },
  'keeps its cluster in a later tie': async (app, { home, refounded }) => {
    await app.start([home, home]);
    await app.expectServedBy(home);
    app.replace(refounded, app.taps.slice(0, 1));
    await app.expectStillServedBy(home);
  },
  'fails while its cluster is outvoted': async (app, { home, refounded }) => {
    await app.start([refounded, undefined, undefined]);
    await app.expectServedBy(refounded);
    app.replace(home, app.taps.slice(1));
    await app.callUntil('error', refounded);
    await app.expectRefusal(DIFFERENT_CLUSTERS);
    app.replace(refounded);
    await app.expectRecovery(refounded);
  },
  'refuses a real Redis, and sends it only INFO': async (app, { home, redis }) => {
    await app.start(redis);
    await app.expectRefusal(NOT_SEQSVR);
    expectOnlyChecks(app.taps[0]!);
    app.replace(home);
    await app.expectRecovery(home);
  },
  'gives a listed real Redis no vote, and sends it only INFO': async (app, { home, redis }) => {
    await app.start([redis, redis, home]);
    await app.expectServedBy(home);
    for (const tap of app.taps.slice(0, 2)) expectOnlyChecks(tap);
  },
  'uses only the successor of a restore, also by its former id': async (app, { home, restored }) => {
    await app.start([home, restored], { cluster: home.id });
    app.taps[1]!.delayMs = SLOW_MS;
    await app.expectServedBy(restored);
  },
  'counts two linked sets as one cluster': async (app, { home, other, linked }) => {
    await app.start([home, linked, other]);
    await app.expectServedBy(other);
  },
};

/** In these, the server of a running client is replaced. Each runs with a single address and with a list. */
export function replacements(addressesOf: (server: Server) => Server | Server[]): Record<string, Scenario> {
  async function startOn(app: Application, server: Server, options?: { readonly cluster: string }): Promise<void> {
    await app.start(addressesOf(server), options);
    await app.expectServedBy(server);
  }
  return {
    'refuses a node that returns with a new id, a new founding or as a real Redis': async (app, servers) => {
      const { home, other, refounded, redis } = servers;
      await startOn(app, home);
      for (const [server, reason] of [
        [other, mismatch({ found: other, expected: home })],
        [refounded, BOOTSTRAPPED_AGAIN],
        [redis, NOT_SEQSVR],
      ] as const) {
        app.replace(server);
        await app.expectRefusal(reason);
        app.replace(home);
        await app.expectRecovery(home);
      }
    },
    'refuses another cluster when a call in flight is sent again': async (app, { home, other }) => {
      await startOn(app, home);
      for (const tap of app.taps) tap.isDropping = true;
      const answer = app.next();
      await pause(IN_FLIGHT_MS);
      app.replace(other);
      await app.expectRefusal(mismatch({ found: other, expected: home }), answer);
    },
    'checks a silent reconnect while older connections still reach its cluster': async (app, { home, other }) => {
      await startOn(app, home);
      // One gRPC connection carries both checks and calls.
      if (app.usesGrpc) app.replace(other);
      else
        for (const tap of app.taps) {
          tap.target = other.redis;
          tap.disconnectCallsAndSubscriptions();
        }
      await app.expectNothingBut(home);
    },
    'waits for a node that is learning its identity, and then checks it': async (app, servers) => {
      const { home, other } = servers;
      async function callWhileLearning(server: Server): Promise<string> {
        const learner = await servers.startLearner(server, app.stops);
        app.replace(learner);
        setTimeout(() => learner.learn(), IN_FLIGHT_MS);
        return app.next();
      }
      await startOn(app, home);
      await app.expectServedBy(home, callWhileLearning(home));
      const answer = await callWhileLearning(other);
      await app.expectRefusal(mismatch({ found: other, expected: home }), Promise.resolve(answer));
    },
    'follows a restore, and then refuses its predecessor and a second restore': async (app, servers) => {
      const { home, restored, restoredAgain } = servers;
      await startOn(app, home);
      app.replace(restored);
      await app.expectServedBy(restored);
      for (const found of [home, restoredAgain]) {
        app.replace(found);
        await app.expectRefusal(mismatch({ found, expected: restored }));
        app.replace(restored);
        await app.expectRecovery(restored);
      }
    },
    'moves to a node of a linked set': async (app, { other, linked }) => {
      await startOn(app, other, { cluster: other.id });
      app.replace(linked);
      await app.expectServedBy(other);
    },
  };
}

function mismatch({ found, expected }: { readonly found: Server; readonly expected: Server }): RegExp {
  return new RegExp(`belongs to cluster ${found.id}, but this client expects ${expected.id}`);
}

function expectOnlyChecks({ commandNames }: Tap): void {
  expect([...commandNames].filter((name) => name !== 'INFO' && !HANDSHAKE.includes(name))).to.deep.equal([]);
}
