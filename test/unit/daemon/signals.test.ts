import { expect } from 'chai';
import { listenForShutdown } from '../../../src/daemon/signals.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

describe('listenForShutdown', () => {
  /** Raises a signal for the listeners only: SIGINT would reach mocha as well. */
  const raise = (signal: 'SIGHUP' | 'SIGTERM'): void => void process.emit(signal);

  it('resolves requested on the first signal, and calls onSecondSignal on a later one', async () => {
    const clock = new VirtualClock();
    let cuts = 0;
    const quit = listenForShutdown({ clock, onSecondSignal: () => (cuts += 1), isAtTerminal: true });
    try {
      raise('SIGHUP');
      expect(await quit.requested).to.equal('SIGHUP');
      clock.advance(501);
      raise('SIGTERM');
      expect(cuts).to.equal(1);
    } finally {
      quit[Symbol.dispose]();
    }
  });

  it('ignores a duplicate signal within 500 ms, such as one that npm forwards', () => {
    const clock = new VirtualClock();
    let cuts = 0;
    const quit = listenForShutdown({ clock, onSecondSignal: () => (cuts += 1), isAtTerminal: true });
    try {
      raise('SIGHUP');
      clock.advance(500);
      raise('SIGHUP');
      expect(cuts).to.equal(0);
    } finally {
      quit[Symbol.dispose]();
    }
  });

  it('without a terminal, ignores SIGHUP and the resulting exit of its npm parent', async () => {
    const clock = new VirtualClock();
    const variable = process.env['npm_lifecycle_event'];
    process.env['npm_lifecycle_event'] = 'start';
    const reasonAfter = async (...signals: readonly ('SIGHUP' | 'SIGTERM')[]): Promise<string> => {
      let reason = 'none';
      let parent = process.pid;
      const quit = listenForShutdown({
        clock,
        onSecondSignal: () => undefined,
        isAtTerminal: false,
        parentPid: () => parent,
      });
      void quit.requested.then((why) => (reason = why));
      try {
        for (const signal of signals) raise(signal);
        parent = 1;
        await clock.elapse(2_000);
        return reason;
      } finally {
        quit[Symbol.dispose]();
      }
    };
    try {
      expect(await reasonAfter('SIGHUP')).to.equal('none');
      expect(await reasonAfter()).to.equal('the end of npm');
      expect(await reasonAfter('SIGHUP', 'SIGTERM')).to.equal('SIGTERM');
    } finally {
      if (variable === undefined) delete process.env['npm_lifecycle_event'];
      else process.env['npm_lifecycle_event'] = variable;
    }
  });

  it('removes its SIGTERM listener on dispose', () => {
    const before = process.listenerCount('SIGTERM');
    listenForShutdown({ clock: new VirtualClock(), onSecondSignal: () => undefined })[Symbol.dispose]();
    expect(process.listenerCount('SIGTERM')).to.equal(before);
  });
});
