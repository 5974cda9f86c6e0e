import {
  type AnyOperation,
  counterOf,
  type Fault,
  faultLine,
  headlineOf,
  operationToLine,
  type Violation,
} from './history.ts';

/** The maximum number of violations drawn. The rest are only counted. */
const DRAWN_MAX = 5;
/** The maximum number of operations drawn per violation, which keeps the page responsive. */
export const OPERATIONS_MAX = 400;
const FAULTS_MAX = 50;
const LISTED_FAULTS_MAX = 1_000;
/** Longer names and errors are truncated. */
const NAME_MAX = 40;
const ERROR_MAX = 300;
const CHARACTER_PX = 7;
const COLUMN_PX = 26;
const ROW_PX = 26;
const NAMES_PX = 120;
const HEAD_PX = 44;
/** The number of columns between time labels. */
const LABEL_EVERY = 4;

/** An operation drawn as a bar across the zero-based columns [from, to]. */
interface Bar {
  readonly operation: AnyOperation;
  readonly row: number;
  readonly from: number;
  readonly to: number;
  readonly role: 'operation' | 'earlier' | undefined;
}

interface Band {
  readonly fault: Fault;
  readonly from: number;
  readonly to: number;
}

/**
 * The layout of one violation's timeline. Each column is a time at which an operation began or ended. Columns are
 * ordered but not to scale, so that even brief overlaps are visible.
 */
interface TimelineWindow {
  readonly bars: readonly Bar[];
  readonly bands: readonly Band[];
  /** The time of each column, in ns. */
  readonly columns: readonly number[];
  /** The client of each row. Concurrent calls of one client get separate rows. */
  readonly rows: readonly string[];
  /** Operations of the counter that are not drawn. */
  readonly leftOutCount: number;
}

/**
 * Renders violations as a self-contained HTML page. Each timeline shows the surrounding operations of the counter with
 * one row per client, the conflicting pair in red, and the injected faults in the background.
 */
export function timelineHtml(options: {
  readonly title: string;
  readonly violations: readonly Violation[];
  readonly operations: readonly AnyOperation[];
  readonly faults: readonly Fault[];
}): string {
  const { title, violations, operations, faults } = options;
  const drawn = violations.slice(0, DRAWN_MAX);
  const sections = drawn.map((violation, index) =>
    section(violation, index + 1, windowOf(violation, operations, faults)),
  );
  const more = violations.length > drawn.length ? `<p>and ${violations.length - drawn.length} more</p>` : '';
  const links = drawn.map(
    (violation, index) => `<li><a href="#v${index + 1}-operation">${escaped(headlineOf(violation))}</a></li>`,
  );
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" \
content="default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'">
<title>${escaped(title)}</title>
<style>${STYLE}</style>
</head>
<body>
<h1>${escaped(title)}</h1>
<p>${violations.length} violations in ${operations.length} operations.</p>
${faultList(faults)}
${violations.length === 0 ? '' : `${EXPLANATION}\n<ol>${links.join('')}</ol>`}
${more}
${sections.join('\n')}
<script>document.getElementById(location.hash.slice(1) || 'v1-operation')\
?.scrollIntoView({ block: 'center', inline: 'center' });</script>
</body>
</html>
`;
}

function faultList(faults: readonly Fault[]): string {
  const items = faults.slice(0, LISTED_FAULTS_MAX).map((fault) => `<li>${escaped(faultLine(fault))}</li>`);
  return items.length === 0 ? '' : `<ul>${items.join('')}</ul>`;
}

const STYLE = `
body{font:14px/1.4 system-ui,sans-serif;margin:1.5em;color:#1c2128;background:#fff}
.frame{overflow:auto;border:1px solid #d0d7de;max-height:80vh}
pre{background:#f6f8fa;padding:.6em;overflow:auto}
svg text{font:11px ui-monospace,monospace;fill:#1c2128}
.numbers{fill:#b6e3c6}.value{fill:#bcd9f7}.unknown{fill:#fde6a8;stroke-dasharray:3 2}.refused{fill:#e3e6ea}
rect.bar{stroke:#57606a;stroke-width:.7}
rect.operation,rect.earlier{stroke:#cf222e;stroke-width:3}
rect.operation{fill:#ffb3b0}rect.earlier{fill:#ffd8d6}
.fault{fill:#8250df;fill-opacity:.12}.row{stroke:#eaeef2}.tick{fill:#6e7781}
.key span{padding:.1em .5em;margin-right:.5em;border:1px solid #57606a}`;

const LEGEND = (
  [
    ['#b6e3c6', 'next: numbers'],
    ['#bcd9f7', 'current, advance: a value'],
    ['#fde6a8', 'unknown: it may have happened later too'],
    ['#e3e6ea', 'refused: it did not happen'],
    ['#ffb3b0', 'the violation (red border: and what it contradicts)'],
    ['#e6dcfa', 'a fault'],
  ] as const
)
  .map(([colour, meaning]) => `<span style="background:${colour}">${meaning}</span>`)
  .join('');

const EXPLANATION = `<p>Columns are moments in order, not to scale; \
only the counter of the violation is drawn, because counters are independent.
Hover over a bar for its call and its outcome.</p>
<p class="key">${LEGEND}</p>`;

function section(violation: Violation, number: number, window: TimelineWindow): string {
  const { earlier, operation } = violation;
  const pair = [...(earlier === undefined ? [] : [earlier]), operation]
    .map((one) => escaped(operationToLine(one)))
    .join('\n');
  const jump = earlier === undefined ? '' : ` &middot; <a href="#v${number}-earlier">what it contradicts</a>`;
  const faults = window.bands
    .map(({ fault }) => `<li>${escaped(`${timesOf(fault.fromNs, fault.toNs)}: ${fault.fault}`)}</li>`)
    .join('');
  return `<section id="v${number}">
<h2>${number}. ${escaped(headlineOf(violation))}</h2>
<pre>${pair}</pre>
<p><a href="#v${number}-operation">the violation</a>${jump} &middot; \
${window.bars.length} operations drawn, ${window.leftOutCount} further away left out</p>
<div class="frame">${drawing(number, window)}</div>
${faults === '' ? '' : `<ul>${faults}</ul>`}
</section>`;
}

function drawing(number: number, { bars, bands, columns, rows }: TimelineWindow): string {
  const width = NAMES_PX + (columns.length + 1) * COLUMN_PX;
  const height = HEAD_PX + rows.length * ROW_PX;
  const shades = bands.map(
    ({ fault, from, to }) =>
      `<g><title>${escaped(`${fault.fault}, ${timesOf(fault.fromNs, fault.toNs)}`)}</title>` +
      `<rect class="fault" x="${xOf(from)}" y="0" width="${(to - from + 1) * COLUMN_PX}" height="${height}"/>` +
      `<text x="${xOf(from) + 2}" y="12">${escaped(fault.fault.slice(0, NAME_MAX))}</text></g>`,
  );
  const names = rows.map(
    (client, row) =>
      `<line class="row" x1="0" x2="${width}" y1="${yOf(row)}" y2="${yOf(row)}"/>` +
      `<text x="4" y="${yOf(row) + ROW_PX - 9}">${escaped(client.slice(0, NAME_MAX))}</text>`,
  );
  const timeLabels = columns.flatMap((time, column) =>
    column % LABEL_EVERY === 0 ? [`<text class="tick" x="${xOf(column)}" y="${HEAD_PX - 8}">${msOf(time)}</text>`] : [],
  );
  return (
    `<svg width="${width}" height="${height}" ` +
    `role="img">${[...shades, ...names, ...timeLabels, ...bars.map((bar) => barOf(number, bar))].join('\n')}</svg>`
  );
}

function barOf(number: number, { operation, row, from, to, role }: Bar): string {
  const id = role === undefined ? '' : ` id="v${number}-${role}"`;
  const width = Math.max(1, to - from) * COLUMN_PX - 3;
  const label = labelOf(operation);
  const shown =
    label.length * CHARACTER_PX > width
      ? ''
      : `<text x="${xOf(from) + 4}" y="${yOf(row) + ROW_PX - 9}">${escaped(label)}</text>`;
  return (
    `<g><title>${escaped(tooltipOf(operation))}</title>` +
    `<rect${id} class="bar ${operation.outcome.type} ${role ?? ''}" x="${xOf(from)}" ` +
    `y="${yOf(row) + 3}" width="${width}" height="${ROW_PX - 6}" rx="3"/>${shown}</g>`
  );
}

function labelOf({ call, outcome }: AnyOperation): string {
  if (outcome.type === 'numbers')
    return outcome.first === outcome.last ? `${outcome.last}` : `${outcome.first}..${outcome.last}`;
  if (outcome.type === 'value') return `${call === 'advance' ? '^' : outcome.exact ? '=' : '<='}${outcome.seq}`;
  return outcome.type === 'unknown' ? '?' : 'x';
}

function tooltipOf(operation: AnyOperation): string {
  const { id, client, call, uid, key, count, to, outcome, invokedNs, returnedNs } = operation;
  const counter = key === undefined ? uid : JSON.stringify(key);
  const asked =
    call === 'next'
      ? `next(${counter}, ${count})`
      : call === 'advance'
        ? `advance(${counter}, ${to})`
        : `current(${counter})`;
  return `#${id} ${client}: ${asked}\n${answerOf(outcome)}\n${timesOf(invokedNs, returnedNs)}`;
}

function answerOf(outcome: AnyOperation['outcome']): string {
  if (outcome.type === 'numbers') return `numbers ${outcome.first}..${outcome.last}`;
  if (outcome.type === 'value') return `value ${outcome.seq}, exact: ${outcome.exact}`;
  return `${outcome.type}: ${outcome.error.slice(0, ERROR_MAX)}`;
}

function timesOf(fromNs: number, toNs: number | undefined): string {
  return toNs === undefined ? `at ${msOf(fromNs)}` : `${msOf(fromNs)} to ${msOf(toNs)}`;
}

function msOf(timeNs: number): string {
  return `${(timeNs / 1e6).toFixed(3)} ms`;
}

function xOf(column: number): number {
  return NAMES_PX + column * COLUMN_PX;
}

function yOf(row: number): number {
  return HEAD_PX + row * ROW_PX;
}

const ENTITIES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&quot;',
  "'": '&#39;',
};

/** Escapes HTML, because names and errors in a history file are untrusted. */
function escaped(text: string): string {
  return text.replaceAll(/[&<>"']/g, (character) => ENTITIES[character] ?? '');
}

export function windowOf(
  violation: Violation,
  operations: readonly AnyOperation[],
  faults: readonly Fault[],
): TimelineWindow {
  const ofCounter = operations.filter((operation) => counterOf(operation) === counterOf(violation.operation));
  const drawn = nearest(ofCounter, violation);
  const columns = [...new Set(drawn.flatMap(({ invokedNs, returnedNs }) => [invokedNs, returnedNs]))].sort(
    (one, other) => one - other,
  );
  const columnOf = new Map(columns.map((time, column) => [time, column]));
  const rows: string[] = [];
  const freeFrom: number[] = [];
  const bars = drawn.map((operation): Bar => {
    const [from, to] = [columnOf.get(operation.invokedNs) ?? 0, columnOf.get(operation.returnedNs) ?? 0];
    let row = rows.findIndex((client, at) => client === operation.client && (freeFrom[at] ?? 0) <= from);
    if (row === -1) row = rows.push(operation.client) - 1;
    freeFrom[row] = Math.max(to, from + 1);
    return { operation, row, from, to, role: roleOf(operation, violation) };
  });
  return {
    ...sortRows(bars, rows),
    bands: bandsOf(faults, columns),
    columns,
    leftOutCount: ofCounter.length - drawn.length,
  };
}

function roleOf(operation: AnyOperation, violation: Violation): Bar['role'] {
  if (operation === violation.operation) return 'operation';
  return operation === violation.earlier ? 'earlier' : undefined;
}

/** Returns the conflicting pair and the operations closest to it in time, sorted by invocation. */
function nearest(ofCounter: readonly AnyOperation[], { operation, earlier }: Violation): readonly AnyOperation[] {
  const centres = [operation, ...(earlier === undefined ? [] : [earlier])];
  const distance = ({ invokedNs, returnedNs }: AnyOperation): number =>
    Math.min(...centres.map((centre) => Math.max(0, invokedNs - centre.returnedNs, centre.invokedNs - returnedNs)));
  const others = ofCounter.filter((one) => !centres.includes(one)).map((one) => ({ one, away: distance(one) }));
  others.sort((one, other) => one.away - other.away);
  const chosen = [...centres, ...others.slice(0, OPERATIONS_MAX - centres.length).map(({ one }) => one)];
  return chosen.sort((one, other) => one.invokedNs - other.invokedNs);
}

/** Sorts the rows by client name. */
function sortRows(bars: readonly Bar[], rows: readonly string[]): Pick<TimelineWindow, 'bars' | 'rows'> {
  const order = [...rows.keys()].sort(
    (one, other) => (rows[one] ?? '').localeCompare(rows[other] ?? '', 'en', { numeric: true }) || one - other,
  );
  const indexOfRow = new Map(order.map((row, index) => [row, index]));
  return {
    bars: bars.map((bar) => ({ ...bar, row: indexOfRow.get(bar.row) ?? 0 })),
    rows: order.map((row) => rows[row] ?? ''),
  };
}

function bandsOf(faults: readonly Fault[], columns: readonly number[]): readonly Band[] {
  const [start = 0, end = 0] = [columns[0], columns.at(-1)];
  return faults
    .filter(({ fromNs, toNs }) => fromNs <= end && (toNs ?? fromNs) >= start)
    .slice(0, FAULTS_MAX)
    .map((fault) => {
      const from = Math.max(
        0,
        columns.findLastIndex((time) => time <= fault.fromNs),
      );
      const to = columns.findIndex((time) => time >= (fault.toNs ?? fault.fromNs));
      return { fault, from, to: to === -1 ? columns.length - 1 : Math.max(from, to) };
    });
}
