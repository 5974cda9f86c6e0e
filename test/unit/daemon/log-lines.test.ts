import { expect } from 'chai';
import type { NodeLog } from '../../../src/daemon/log-lines.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import { createLog } from '../../../src/telemetry/log.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('NodeLog', () => {
  it('writes a documented event, and undocumented events, levels or fields do not compile', () => {
    const lines: string[] = [];
    const threshold = new LogThreshold({ level: 'debug', clock: new VirtualClock() });
    const log: NodeLog = createLog({ node: 'a', threshold, sink: { write: (line) => void lines.push(line) } });
    log.component('supervisor').write('info', 'workerServes', { worker: 'a-1', pid: 1 });
    expect(lines[0]).to.include('"component":"supervisor","event":"workerServes","worker":"a-1","pid":1');
    // The build fails when one of these compiles.
    // @ts-expect-error: no such event.
    log.write('info', 'workerServes', { worker: 'a-1', pid: 1 });
    // @ts-expect-error: another level than the documented one.
    log.write('warn', 'processStopped', {});
    // @ts-expect-error: a field is missing.
    log.write('info', 'processReady', { address: 'x:1' });
    // @ts-expect-error: a field that is not documented.
    log.write('info', 'processStopping', { signal: 'SIGTERM', why: '' });
    // @ts-expect-error: no such component.
    log.component('stoer');
  });
});
