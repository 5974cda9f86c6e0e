// The charts, and the map of who serves which uids.
import { element, find, numberText, percentText, render } from './dom.mjs';

const CHART_SPAN_MS = 120_000;
const CHART_HEIGHT = 72;
/** A grey that is legible on light and dark cards. */
const GREY = '#858d9c';
const AXIS = {
  stroke: GREY,
  font: '10px system-ui, sans-serif',
  gap: 3,
  ticks: { show: false },
  grid: { stroke: `${GREY}33`, width: 1 },
};
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
/** The time that one pixel row of the ownership history stands for. */
const ROW_MS = 500;
/** A longer time without data, as in a hidden tab, is shown as a gap. */
const GAP_MS = 10_000;
const LEGEND_MAX = 12;
/** Red is reserved for uids without service. */
const UNSERVED = '#e5484d';
const PALETTE = ['#5b84f0', '#2fb8a2', '#eeb04a', '#a67fe8', '#55b9e6', '#94bf4f'];

const colours = new Map();

/** An AllocSvr keeps its colour for as long as the page is open. */
function colourOf(name) {
  if (!colours.has(name))
    colours.set(name, PALETTE[colours.size] ?? `hsl(${40 + ((colours.size * 97) % 251)} 55% 60%)`);
  return colours.get(name);
}

export const swatchOf = (name) => element('i', { class: 'swatch', style: `background: ${colourOf(name)}` });

/** A figure with its recent history. Pointing at the chart shows the value of that moment. */
export class Tile {
  #field;
  #options;
  #plot;
  #points = [];

  /**
   * `field` names both the tile's element and its figure in the overview. The figure is multiplied by `scale`.
   * `isTrouble`: any value above 0 is bad. `isCount`: the figure is a sum, so it is a lower bound if nodes are missing.
   * `isState`: the figure has a meaning even while there are no calls.
   */
  constructor(
    field,
    { unit = '', singular = unit, scale = 1, isTrouble = false, isCount = false, isState = false } = {},
  ) {
    this.#field = field;
    this.#options = { unit, singular, scale, isTrouble, isCount, isState };
    const box = find(`#${field} .chart`);
    const colour = isTrouble ? UNSERVED : PALETTE[0];
    const clockTime = (atMs) => new Date(atMs).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
    const options = {
      width: 0,
      height: CHART_HEIGHT,
      padding: [6, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      axes: [
        { ...AXIS, size: 18, incrs: [60_000], space: 20, values: (_plot, times) => times.map(clockTime) },
        {
          ...AXIS,
          size: 32,
          splits: (_plot, _axis, min, max) => [min, max],
          values: (_plot, ends) => ends.map((end) => COMPACT.format(end)),
        },
      ],
      scales: {
        x: {
          time: false,
          range: (plot) => [-CHART_SPAN_MS, 0].map((offsetMs) => (plot.data[0].at(-1) ?? Date.now()) + offsetMs),
        },
        y: { range: (_plot, _min, max) => [0, roundUp(max || 1)] },
      },
      series: [{}, { stroke: colour, fill: `${colour}22`, width: 1.5, points: { show: false } }],
      hooks: { setCursor: [() => this.#showValue()] },
    };
    this.#plot = new globalThis.uPlot(options, [[], []], box);
    new ResizeObserver(() => this.#plot.setSize({ width: box.clientWidth, height: CHART_HEIGHT })).observe(box);
  }

  /** An unknown figure leaves a gap in the chart. */
  show({ atUnixMs, traffic }) {
    const points = this.#points.filter(({ atMs }) => atMs > atUnixMs - CHART_SPAN_MS && atMs < atUnixMs);
    if (points.length > 0 && atUnixMs - points.at(-1).atMs > GAP_MS)
      points.push({ atMs: atUnixMs - 1, value: null, traffic: {} });
    const figure = traffic[this.#field];
    this.#points = [
      ...points,
      { atMs: atUnixMs, value: figure === undefined ? null : figure * this.#options.scale, traffic },
    ];
    this.#plot.setData([this.#points.map(({ atMs }) => atMs), this.#points.map(({ value }) => value)]);
    this.#showValue();
  }

  /** Replaces the last figure, which is no longer current. */
  showUnknown() {
    const latest = this.#points.at(-1);
    if (latest?.traffic.isPartial !== undefined) this.show({ atUnixMs: latest.atMs + 1, traffic: {} });
  }

  #showValue() {
    const latest = this.#points.at(-1);
    if (latest === undefined) return;
    const { unit, singular, isTrouble, isCount, isState } = this.#options;
    const { atMs, value, traffic } = this.#points[this.#plot.cursor.idx] ?? latest;
    const age = atMs < latest.atMs && ` ${Math.round((latest.atMs - atMs) / 1000)} s ago`;
    const isIdle = traffic.isPartial === false && traffic.numbersPerSecond === 0 && !isState;
    const figure =
      value === null
        ? element('i', {}, isIdle ? 'no calls' : 'unknown')
        : element(
            'b',
            { class: isTrouble && value > 0 ? 'bad' : undefined },
            isCount && traffic.isPartial && '≥ ',
            numberText(value),
          );
    render(`#${this.#field} .big`, figure, element('span', {}, value !== null && (value === 1 ? singular : unit), age));
  }
}

/** Returns the next value of the series 1, 2, 5, 10 and so on. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((factor) => factor * power >= value) ?? 10);
}

/** Draws the range of all uids in the owners' colours. Earlier states scroll down, so a takeover leaves a trace. */
export class OwnershipMap {
  #overview;
  #row;
  /** Where the pointer rests on the uids, in [0, 1]. */
  #position;
  /** The counter that the user looked up and its section, or a `message` instead. */
  #found;

  constructor() {
    const point = (position) => {
      this.#position = position;
      this.#showOwners();
    };
    find('#uids').addEventListener('pointermove', ({ offsetX, target }) => point(offsetX / target.clientWidth));
    find('#uids').addEventListener('pointerleave', () => point(undefined));
  }

  showFound(found) {
    this.#found = found;
    this.#showOwners();
  }

  show(overview) {
    this.#overview = overview;
    const { geometry, uidRanges, keyRanges } = overview;
    render('#legend', legendOf(overview));
    render(
      '#axis',
      [geometry.firstUid, geometry.lastUid].map((uid) => element('span', {}, numberText(uid))),
    );
    paintStrip(find('#uids'), uidRanges);
    paintStrip(find('#keys'), keyRanges);
    for (const part of document.querySelectorAll('.keys')) part.hidden = keyRanges.length === 0;
    this.#scroll(overview);
    this.#showOwners();
  }

  #scroll({ atUnixMs, uidRanges }) {
    const row = Math.floor(atUnixMs / ROW_MS);
    const rowCount = Math.max(0, row - (this.#row ?? row - 1));
    this.#row = row;
    const canvas = find('#past');
    const context = canvas.getContext('2d');
    context.globalAlpha = 1;
    context.globalCompositeOperation = 'copy';
    context.drawImage(canvas, 0, rowCount);
    context.globalCompositeOperation = 'source-over';
    for (const { left, width, alloc, isServed, isUnknown } of spansOf(uidRanges, canvas.width)) {
      context.globalAlpha = isServed ? 0.55 : 1;
      const trouble = isUnknown ? GREY : UNSERVED;
      context.fillStyle = isServed ? colourOf(alloc) : trouble;
      context.fillRect(left, 0, width, rowCount * ROW_MS > GAP_MS ? 1 : rowCount);
    }
  }

  #showOwners() {
    const { uidRanges, keyRanges } = this.#overview;
    const pointed = rangeAt(uidRanges, this.#position * sectionCountOf(uidRanges));
    const sectionsText = ({ first, sectionCount }) => `${numberText(first)} to ${numberText(first + sectionCount - 1)}`;
    render('#pointed', pointed && `sections ${sectionsText(pointed)}: ${ownerText(pointed)}`);
    const { counter, section, message } = this.#found ?? {};
    const found = rangeAt([...uidRanges, ...keyRanges], section);
    render(
      '#found',
      found && [`${counter} is in section ${numberText(section)}: `, element('b', {}, ownerText(found))],
      message && element('span', { class: 'bad' }, message),
    );
  }
}

/** Returns the range that holds a section, with the number of its `first` one. */
function rangeAt(ranges, section) {
  let first = 0;
  for (const range of ranges) {
    if (first + range.sectionCount > section) return { ...range, first };
    first += range.sectionCount;
  }
  return undefined;
}

function ownerText({ alloc, isServed, isUnknown }) {
  if (alloc === '') return 'no owner';
  if (isServed) return alloc;
  return `${alloc}, which does not ${isUnknown ? 'respond here' : 'serve'}`;
}

function legendOf({ allocs, unservedShare, unknownShare }) {
  const owners = allocs.filter(({ share }) => share > 0);
  const entry = ({ name, share }) =>
    element('li', {}, swatchOf(name), name, element('span', { class: 'soft' }, ` ${percentText(share)}`));
  return [
    ...owners.slice(0, LEGEND_MAX).map(entry),
    owners.length > LEGEND_MAX && element('li', { class: 'soft' }, `and ${owners.length - LEGEND_MAX} more`),
    unservedShare > 0 &&
      element(
        'li',
        { class: 'bad' },
        element('i', { class: 'swatch bad' }),
        `not served ${percentText(unservedShare)}`,
      ),
    unknownShare > 0 &&
      element('li', { class: 'soft' }, element('i', { class: 'swatch soft' }), `unknown ${percentText(unknownShare)}`),
  ];
}

function paintStrip(canvas, ranges) {
  const context = canvas.getContext('2d');
  const [unserved, unknown] = [UNSERVED, GREY].map((colour) => context.createPattern(hatchingTile(colour), 'repeat'));
  for (const { left, width, alloc, isServed, isUnknown } of spansOf(ranges, canvas.width)) {
    const hatching = isUnknown ? unknown : unserved;
    context.fillStyle = isServed ? colourOf(alloc) : hatching;
    context.fillRect(left, 0, width, canvas.height);
  }
}

/** Stripes mark unserved uids for readers who cannot tell red from the other colours. */
function hatchingTile(colour) {
  const tile = element('canvas', { width: 12, height: 12 });
  const context = tile.getContext('2d');
  context.fillStyle = colour;
  context.fillRect(0, 0, 12, 12);
  context.strokeStyle = '#0006';
  context.lineWidth = 4;
  context.stroke(new Path2D('M-6 6L6 -6M-3 15L15 -3M6 18L18 6'));
  return tile;
}

/** Converts ranges to whole pixels. Unserved ranges come last and are never too narrow to be seen. */
function spansOf(ranges, pixelCount) {
  const scale = pixelCount / sectionCountOf(ranges);
  const [served, unserved] = [[], []];
  let section = 0;
  for (const range of ranges) {
    const left = Math.round(section * scale);
    section += range.sectionCount;
    const width = Math.round(section * scale) - left;
    if (!range.isServed) unserved.push({ ...range, left: Math.min(left, pixelCount - 3), width: Math.max(3, width) });
    else if (width > 0) served.push({ ...range, left, width });
  }
  return [...served, ...unserved];
}

function sectionCountOf(ranges) {
  return ranges.reduce((sum, { sectionCount }) => sum + sectionCount, 0);
}
