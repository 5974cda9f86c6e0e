import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { OVERRIDE_MAX_MS, LogThreshold, parseLogLevel } from '../../../src/telemetry/log-level.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('LogThreshold', () => {
  it('isWritten returns true for the configured level and more severe ones', () => {
    const threshold = new LogThreshold({ level: 'warn', clock: new VirtualClock() });
    expect(
      (['debug', 'info', 'warn', 'error', 'fatal'] as const).filter((level) => threshold.isWritten(level)),
    ).to.deep.equal(['warn', 'error', 'fatal']);
  });

  it('reverts a temporary level after its duration, and reports leftMs until then', () => {
    const clock = new VirtualClock();
    const threshold = new LogThreshold({ level: 'info', clock });
    threshold.set('debug', 1_000);
    clock.advance(400);
    expect([threshold.level, threshold.leftMs]).to.deep.equal(['debug', 600]);
    clock.advance(600);
    expect([threshold.level, threshold.leftMs]).to.deep.equal(['info', undefined]);
  });

  it('cancels a pending revert when the level is set again', () => {
    const clock = new VirtualClock();
    const threshold = new LogThreshold({ level: 'info', clock });
    threshold.set('debug', 1_000);
    threshold.set('error');
    clock.advance(5_000);
    expect([threshold.level, threshold.leftMs]).to.deep.equal(['error', undefined]);
  });

  it('set throws for an invalid or too long duration, and keeps the level', () => {
    const threshold = new LogThreshold({ level: 'info', clock: new VirtualClock() });
    for (const forMs of [0, -1, Number.NaN, OVERRIDE_MAX_MS + 1])
      expect(() => threshold.set('debug', forMs), String(forMs)).to.throw(
        SeqError,
        `a log level must be set for 1 to ${OVERRIDE_MAX_MS} ms, got ${forMs}`,
      );
    expect(threshold.level).to.equal('info');
  });

  it('parseLogLevel accepts a valid level and throws for any other value', () => {
    expect(parseLogLevel('debug', 'level')).to.equal('debug');
    for (const value of ['DEBUG', 'fatal', '', undefined, 7])
      expect(() => parseLogLevel(value, 'level'), String(value)).to.throw(
        SeqError,
        'level must be one of debug, info, warn, error, got',
      );
  });
});
