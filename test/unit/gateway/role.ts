import { systemClock as clock } from '../../../src/base/clock.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { type GatewayConfig, parseConfig } from '../../../src/config/config.ts';
import { serveGateway } from '../../../src/daemon/gateway.ts';
import type { ProcessContext, Running } from '../../../src/daemon/process.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';

export interface TestGateway {
  /** Resolves when the gateway has reached its cluster. */
  readonly running: Promise<Running>;
  /** The fields of the log lines so far, with the name of each as `event`. */
  readonly lines: Record<string, unknown>[];
}

/** Starts the role `gateway` in this process, with gRPC on a free port. `settings` are further keys of its config. */
export function startGateway(endpoint: string, settings: object = {}): TestGateway {
  const text = JSON.stringify({
    role: 'gateway',
    name: 'g1',
    endpoints: [endpoint],
    listen: '127.0.0.1:0',
    ...settings,
  });
  const lines: Record<string, unknown>[] = [];
  const context: ProcessContext = {
    clock,
    random,
    log: { write: (_level, event, fields) => void lines.push({ ...fields, event }), component: () => context.log },
    logThreshold: new LogThreshold({ level: 'info', clock }),
    fail: (error) => {
      throw error;
    },
  };
  return { running: serveGateway(parseConfig(text, 'gateway.yaml') as GatewayConfig, context), lines };
}
