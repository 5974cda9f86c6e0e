import { createReadStream, writeFileSync } from 'node:fs';
import { messageOf, SeqError } from '../../base/errors.ts';
import { decodeChunks, limitLines } from '../../base/text-file.ts';
import { EXIT } from '../../daemon/exit.ts';
import { checkHistory, type CheckResult, showViolations, type Violation } from '../../verify/check-history.ts';
import { HistoryParser, type RecordedHistory } from '../../verify/history.ts';
import { timelineHtml } from '../../verify/timeline.ts';
import { defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, parseFormat } from '../connect/connection.ts';
import { type Format, type Output, print } from '../print/output.ts';

/** How many violations each format prints. All violations are counted. */
const TABLE_MAX = 10;
const JSON_MAX = 100;

/** `seqsvr verify` */
export const verifyCommand = defineNoun({
  options: {
    history: {
      type: 'string',
      demandOption: true,
      describe: 'The recording, in JSON Lines (see docs/history-format.md)',
      requiresArg: true,
    },
    timeline: {
      type: 'string',
      describe: 'HTML file to write a timeline of violations to',
      requiresArg: true,
    },
    output: CONNECTION_OPTIONS.output,
  },
  examples: {
    '$0 verify --history run.jsonl': 'Print OK, or VIOLATED with the offending pairs (exit code 1)',
    '$0 verify --history run.jsonl --timeline run.html': 'Also draw the violations on a timeline',
  },
  seeAlso: ['check guarantees', 'bench'],
  run: (args, { output }) =>
    verify({ history: args.history, timeline: args.timeline, output: parseFormat(args.output) }, output),
});

/**
 * `seqctl verify --history FILE`. Exits with 1 unless a correct service could have produced the history. Throws
 * INVALID_ARGUMENT if the file is unreadable, malformed or empty.
 */
export async function verify(
  args: {
    readonly history: string;
    readonly timeline: string | undefined;
    /** Writes the timeline without a violation too, for its list of faults. */
    readonly isTimelineRequired?: boolean;
    readonly output: Format;
  },
  output: Output,
): Promise<number> {
  const history = await readHistory(args.history);
  const { operations, faults, cutOffLine } = history;
  if (cutOffLine !== undefined) {
    output.talk(
      `${args.history}:${cutOffLine}: the last line is cut off and left out; ` +
        'an exact current that only it explains shows as violated',
    );
  }
  if (operations.length === 0)
    throw new SeqError('INVALID_ARGUMENT', `${args.history} has no operation: nothing would be checked`);
  const result = checkHistory(operations);
  const { violations, isValid } = result;
  const timeline = isValid && !args.isTimelineRequired ? undefined : args.timeline;
  if (timeline !== undefined)
    write(
      timeline,
      timelineHtml({
        title: `${isValid ? 'No violation' : 'Violations'} in ${args.history}`,
        violations,
        operations,
        faults,
      }),
    );
  else if (args.timeline !== undefined) output.talk('no timeline was written: nothing is violated');
  const body = { ...bodyOf(history, result), history: args.history, timeline };
  print(output, args.output, { kind: 'Verification', body, table: tableOf(body, violations) });
  return isValid ? EXIT.ok : EXIT.failed;
}

function bodyOf(
  { operations, faults, cutOffLine }: RecordedHistory,
  { violations, isValid, answeredCount, unknownCount }: CheckResult,
) {
  return {
    verdict: isValid ? 'OK' : 'VIOLATED',
    operationCount: operations.length,
    uidCount: new Set(operations.flatMap(({ uid }) => uid ?? [])).size,
    keyCount: new Set(operations.flatMap(({ key }) => key ?? [])).size,
    answeredCount,
    unknownCount,
    faultCount: faults.length,
    cutOffLine,
    violationCounts: countsOf(violations),
    violations: violations.slice(0, JSON_MAX),
  };
}

type VerificationBody = ReturnType<typeof bodyOf> & { readonly timeline: string | undefined };

function tableOf(body: VerificationBody, violations: readonly Violation[]): string {
  const { verdict, operationCount, uidCount, keyCount, answeredCount, unknownCount, violationCounts, timeline } = body;
  const counters = keyCount === 0 ? `uids ${uidCount}` : `uids ${uidCount}, keys ${keyCount}`;
  const lines = [
    `${verdict}: operations ${operationCount}, ${counters}, ` +
      `answered ${answeredCount}, unknown outcomes ${unknownCount}`,
  ];
  if (violations.length > 0) lines.push(countsLine(violationCounts), showViolations(violations, TABLE_MAX));
  if (timeline !== undefined) lines.push(`timeline: ${timeline}`);
  return `${lines.join('\n')}\n`;
}

async function readHistory(path: string): Promise<RecordedHistory> {
  const parser = new HistoryParser(path);
  try {
    for await (const text of limitLines(decodeChunks(createReadStream(path), path), path)) parser.write(text);
  } catch (error) {
    if (SeqError.is(error)) throw error;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--history must be a file that can be read, got '${path}': ${messageOf(error)}`,
      { cause: error },
    );
  }
  return parser.finish();
}

function write(path: string, text: string): void {
  try {
    writeFileSync(path, text);
  } catch (error) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--timeline must be a file that can be written, got '${path}': ${messageOf(error)}`,
      { cause: error },
    );
  }
}

/** Counts violations by kind, including zero counts. */
function countsOf(violations: readonly Violation[]): Readonly<Record<Violation['kind'], number>> {
  const counts = { uniqueness: 0, order: 0, current: 0, shape: 0 };
  for (const { kind } of violations) counts[kind] += 1;
  return counts;
}

function countsLine(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts)
    .map(([kind, count]) => `${kind} ${count}`)
    .join(', ');
}
