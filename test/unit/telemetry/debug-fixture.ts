import { systemClock as clock } from '../../../src/base/clock.ts';
import type { AuditEvent } from '../../../src/rpc/auth/audit.ts';
import { type DebugOptions, Profiler } from '../../../src/telemetry/debug-handler.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';

/**
 * What an admin port shows below /debug: nothing, unless a test brings pages. `audited` gets what was changed or
 * denied.
 */
export function debugParts({
  pages = {},
  audited = [],
}: {
  readonly pages?: DebugOptions['pages'];
  readonly audited?: AuditEvent[];
} = {}): DebugOptions {
  return {
    pages,
    threshold: new LogThreshold({ level: 'info', clock }),
    profiler: new Profiler({ clock }),
    audit: (event) => void audited.push(event),
  };
}
