import { SeqError } from '../../../src/base/errors.ts';
import { assignmentOf, storeRouteService, storeService } from '../../../src/store/api/store-service.ts';
import { TableWatchers } from '../../../src/store/api/watchers.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import { type Method, randomCall } from '../calls.ts';
import { packFrames } from '../frames.ts';
import type { Target } from '../target.ts';
import { STORE_WORDS } from '../words.ts';
import { feedCalls } from './service-calls.ts';

const STORE = ['register', 'renew', 'raise', 'release', 'drain', 'confirm', 'reportDeath', 'load', 'watch'] as const;
const METHODS: readonly Method[] = [
  ...STORE.map((method) => ({ service: 'StoreService', method })),
  { service: 'RouteService', method: 'getRoute' },
  { service: 'StoreService', method: 'findNamesake' },
];

/** Keeps the store from dialing the addresses that the fuzzer has registered. */
const OFFLINE = {
  channel: () => ({ call: () => Promise.reject(new SeqError('UNAVAILABLE', 'offline')), close: () => undefined }),
} as never;

export const storeServiceTarget: Target = {
  name: 'store-service',
  about: 'requests of AllocSvrs to a leading StoreSvr: StoreService, RouteService (store/api/store-service.ts)',
  shape: { parts: 'frames', payload: 'proto' },
  generate: (random) =>
    packFrames(Array.from({ length: 1 + random.below(8) }, () => randomCall(METHODS, random, STORE_WORDS))),
  feed: (input) =>
    feedCalls(input, METHODS, ({ node, clock, handlers }) => {
      const storeNode = node as unknown as StoreNode;
      const watchers = new TableWatchers({
        assignmentOf: (caller, query) => assignmentOf(storeNode, caller, query),
        version: () => node.state.version,
      });
      node.afterProposal = () => watchers.push();
      const authority = {
        mayRenew: () => true,
        recordRenewal: () => undefined,
        heardMsAgo: () => 5,
        waitLeftMs: () => 0,
      };
      return [
        storeService({ node: storeNode, authority, watchers, handlers, clock, wire: OFFLINE }),
        storeRouteService(storeNode, handlers),
      ];
    }),
};
