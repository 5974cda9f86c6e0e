// The project's reporter, with a table of the cases before its last line: case, result, seconds, figures.
import Mocha from 'mocha';
import Reporter from './reporter.mjs';

const { EVENT_TEST_PASS, EVENT_TEST_FAIL, EVENT_TEST_PENDING } = Mocha.Runner.constants;
const RESULTS = { [EVENT_TEST_PASS]: 'passed', [EVENT_TEST_FAIL]: 'FAILED', [EVENT_TEST_PENDING]: 'skipped' };

export default class CompatReporter extends Reporter {
  #rows = [];

  constructor(runner, options) {
    super(runner, options);
    for (const [event, result] of Object.entries(RESULTS)) {
      runner.on(event, (test) => {
        const seconds = ((test.duration ?? 0) / 1000).toFixed(1);
        // What figure() left there.
        this.#rows.push([test.fullTitle(), result, seconds, (test.figures ?? []).join('; ')]);
      });
    }
  }

  closingLines() {
    const rows = [['case', 'result', 'seconds', 'figures'], ...this.#rows];
    const widths = [0, 1, 2].map((column) => Math.max(...rows.map((row) => row[column].length)));
    const lines = rows.map(([name, result, seconds, figures]) =>
      `${name.padEnd(widths[0])}  ${result.padEnd(widths[1])}  ${seconds.padStart(widths[2])}  ${figures}`.trimEnd(),
    );
    return [...lines, ...super.closingLines()];
  }
}
