import { consoleService, GatewayList } from '../../../src/console/gateways.ts';
import { GatewayStatus } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { type Method, randomCall } from '../calls.ts';
import { packFrames } from '../frames.ts';
import { mustHold, type Target } from '../target.ts';
import { STORE_WORDS } from '../words.ts';
import { feedCalls } from './service-calls.ts';

const METHODS: readonly Method[] = [{ service: 'ConsoleService', method: 'checkIn' }];
const WORDS = { ...STORE_WORDS, name: ['gateway-1', 'gateway-2'], servedCount: [0, 1_000], refusedCount: [0, 7] };
const STATUS_BYTES_MAX = 4_096;

export const consoleServiceTarget: Target = {
  name: 'console-service',
  about: 'reports of gateways (console/gateways.ts)',
  shape: { parts: 'frames', payload: 'proto' },
  generate: (random) =>
    packFrames(Array.from({ length: 1 + random.below(8) }, () => randomCall(METHODS, random, WORDS))),
  async feed(input) {
    let gateways: GatewayList | undefined;
    const outcomes = await feedCalls(input, METHODS, ({ clock, handlers }) => {
      gateways = new GatewayList(clock);
      return [consoleService({ handlers, gateways, adminAddress: () => '10.0.0.1:7072' })];
    });
    // A store's status includes the list, so no report may break or inflate it.
    for (const status of gateways?.list() ?? [])
      mustHold(GatewayStatus.encode(status).finish().length <= STATUS_BYTES_MAX, 'a recorded report stays small');
    return outcomes;
  },
};
