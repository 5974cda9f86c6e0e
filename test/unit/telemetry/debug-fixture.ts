import { systemClock as clock } from '../../../src/base/clock.js';
import type { AuditEvent } from '../../../src/rpc/auth/audit.js';
import { type DebugParts, Inspection } from '../../../src/telemetry/debug-handler.js';
import { LogThreshold } from '../../../src/telemetry/log-level.js';

/** What an admin port shows below /debug: nothing, unless a test brings pages. `audited` gets what was changed or denied. */
export function debugParts({ pages = {}, audited = [] }: { readonly pages?: DebugParts['pages']; readonly audited?: AuditEvent[] } = {}): DebugParts {
  return {
    pages,
    threshold: new LogThreshold({ level: 'info', clock }),
    inspection: new Inspection({ clock }),
    audit: (event) => void audited.push(event),
  };
}
