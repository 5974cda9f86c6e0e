// This reporter extends the project's reporter. Before the summary line, it prints a table with the title, result,
// duration and measurements of each case.
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import Mocha from 'mocha';
import Reporter from './reporter.ts';

const { EVENT_TEST_PASS, EVENT_TEST_FAIL, EVENT_TEST_PENDING } = Mocha.Runner.constants;
const RESULTS = { [EVENT_TEST_PASS]: 'passed', [EVENT_TEST_FAIL]: 'FAILED', [EVENT_TEST_PENDING]: 'skipped' };

type Row = [title: string, result: string, seconds: string, figures: string];

export default class CompatReporter extends Reporter {
  #rows: Row[] = [];
  #earlierCount = 0;

  constructor(runner: Mocha.Runner, options?: Mocha.MochaOptions) {
    super(runner, options);
    for (const [event, result] of Object.entries(RESULTS)) {
      runner.on(event, (test: Mocha.Test & { figures?: string[] }) => {
        const seconds = ((test.duration ?? 0) / 1000).toFixed(1);
        // figure() stores a test's measurements in `test.figures`.
        this.#rows.push([test.fullTitle(), result, seconds, (test.figures ?? []).join('; ')]);
      });
    }
    // A suite that can resume after an interruption sets this variable to a file that lists its passed cases.
    const progress = process.env['SEQSVR_TEST_PROGRESS'];
    if (!progress) return;
    const earlier = existsSync(progress) ? readFileSync(progress, 'utf8').split('\n').slice(0, -1) : [];
    this.#earlierCount = earlier.length;
    this.#rows = earlier.map((title) => [title, 'passed', '', 'in an earlier run']);
    runner.on(EVENT_TEST_PASS, (test) => {
      appendFileSync(progress, `${test.fullTitle()}\n`);
    });
  }

  override closingLines(): string[] {
    const rows: Row[] = [['case', 'result', 'seconds', 'figures'], ...this.#rows];
    const widths = ([0, 1, 2] as const).map((column) => Math.max(...rows.map((row) => row[column].length)));
    const lines = rows.map(([name, result, seconds, figures]) =>
      `${name.padEnd(widths[0]!)}  ${result.padEnd(widths[1]!)}  ${seconds.padStart(widths[2]!)}  ${figures}`.trimEnd(),
    );
    this.stats.passes += this.#earlierCount;
    return [...lines, ...super.closingLines()];
  }
}
