import { SeqError } from '../../../src/base/errors.ts';
import { toSectionId } from '../../../src/model/ids.ts';
import { placementService } from '../../../src/store/api/placement-service.ts';
import { RouteHistory } from '../../../src/store/api/route-history.ts';
import type { PlacementPort } from '../../../src/store/arbiter-port.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import { type Method, randomCall } from '../calls.ts';
import { packFrames } from '../frames.ts';
import type { StageNode } from '../stage-node.ts';
import type { Target } from '../target.ts';
import { STORE_WORDS } from '../words.ts';
import { feedCalls } from './service-calls.ts';

const NAMES = [
  'getArbiter',
  'getHistory',
  'getRouteHistory',
  'diffRoutes',
  'listSections',
  'moveSections',
  'rebalance',
  'pinSections',
  'setPolicy',
  'setLease',
  'drainAlloc',
  'removeAlloc',
  'getSets',
  'setSets',
  'enableKeys',
  'retireKeys',
  'raiseWriteTimeout',
  'recordImport',
];
const METHODS: readonly Method[] = NAMES.map((method) => ({ service: 'PlacementService', method }));
const ELECTION_MAX_MS = 1_000;

export const placementServiceTarget: Target = {
  name: 'placement-service',
  about: 'requests of operators about sections, AllocSvrs and sets (store/api/placement-service.ts)',
  shape: { parts: 'frames', payload: 'proto' },
  generate: (random) =>
    packFrames(Array.from({ length: 1 + random.below(8) }, () => randomCall(METHODS, random, STORE_WORDS))),
  feed: (input) =>
    feedCalls(input, METHODS, ({ node, clock, handlers }) => [
      placementService({
        node: node as unknown as StoreNode,
        authority: { heardMsAgo: () => 12.3 },
        placement: placementOn(node),
        routes: new RouteHistory(),
        handlers,
        clock,
        electionMaxMs: ELECTION_MAX_MS,
      }),
    ]),
};

/** An arbiter that takes every wish that names sections of the set. */
function placementOn(node: StageNode): PlacementPort {
  return {
    blockedBy: undefined,
    plan: () => [],
    move: ({ firstSection, sectionCount }, toAllocId) => {
      if (sectionCount < 1 || firstSection + sectionCount > node.state.sections.length)
        return Promise.reject(new SeqError('INVALID_ARGUMENT', `no sections ${firstSection}+${sectionCount}`));
      return Promise.resolve([
        { firstSection: toSectionId(firstSection), sectionCount, toAllocId, reason: 'operator' },
      ]);
    },
    rebalance: () => Promise.resolve([]),
    waitLeftMs: () => 1234.4,
    callsPerSecond: () => 7,
    loweringLeftMs: () => 0,
  };
}
