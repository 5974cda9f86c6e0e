// This reporter extends Mocha's spec reporter with a last line that scripts can parse: `N passed, N failed`, followed
// by `, N skipped` if any test was skipped.
import { writeFileSync } from 'node:fs';
import { relative } from 'node:path';
import { inspect } from 'node:util';
import Mocha from 'mocha';

/** If the process is still alive this many ms after the last test, the reporter treats that as a leak. */
const LINGER_LIMIT_MS = 15_000;
/** How many characters of an error are printed as soon as its test fails. */
const EARLY_ERROR_LENGTH = 2_000;

export default class Reporter extends Mocha.reporters.Spec {
  constructor(runner: Mocha.Runner, options?: Mocha.MochaOptions) {
    super(runner, options);
    const times = timeFiles(runner);
    // Mocha prints errors only at the end, so an interrupted run would lose them.
    runner.on(Mocha.Runner.constants.EVENT_TEST_FAIL, (test, error) => {
      Mocha.reporters.Base.consoleLog('      failed test: %s', test.fullTitle());
      const actual = error.actual === undefined ? '' : inspect(error.actual, { breakLength: Number.POSITIVE_INFINITY });
      Mocha.reporters.Base.consoleLog('      %s', `${error.message} ${actual}`.slice(0, EARLY_ERROR_LENGTH));
    });
    runner.once(Mocha.Runner.constants.EVENT_RUN_END, () => {
      const lines = this.closingLines();
      // Use Mocha's saved copy of console.log, because a test that timed out may not have restored the real one.
      for (const line of lines) Mocha.reporters.Base.consoleLog(line);
      const timesFile = process.env['SEQSVR_TEST_TIMES'];
      if (timesFile !== undefined) writeFileSync(timesFile, JSON.stringify(times));
      endLingering();
    });
  }

  /** Returns the lines to print at the end of the run. Scripts parse the last one. */
  closingLines(): string[] {
    const { passes, failures, pending } = this.stats;
    return [`${passes} passed, ${failures} failed${pending > 0 ? `, ${pending} skipped` : ''}`];
  }
}

/** Returns an object that collects the ms of each test file, hooks included, under the path of its source. */
function timeFiles(runner: Mocha.Runner): Record<string, number> {
  const times: Record<string, number> = {};
  let startMs = 0;
  runner.on(Mocha.Runner.constants.EVENT_SUITE_BEGIN, ({ parent }) => {
    if (parent?.root) startMs = performance.now();
  });
  runner.on(Mocha.Runner.constants.EVENT_SUITE_END, ({ parent, file }) => {
    if (!parent?.root) return;
    const source = relative('.', file!);
    times[source] = (times[source] ?? 0) + performance.now() - startMs;
  });
  return times;
}

/**
 * Fails the run and lists the open resources if a test has leaked a socket or a timer. Otherwise the build would hang.
 */
function endLingering() {
  const timer = setTimeout(() => {
    console.error(
      `the tests ended, but something keeps the process alive: ${process.getActiveResourcesInfo().join(', ')}`,
    );
    // Mocha's exit listener sets the exit code to its failure count. This listener runs later and overrides it.
    process.on('exit', () => {
      process.exitCode = 1;
    });
    process.exit();
  }, LINGER_LIMIT_MS);
  timer.unref();
}
