// The four charts, and the map of who serves which uids.
import { element, find, numberText, percentText, render } from './dom.mjs';

const CHART_SPAN_MS = 120_000;
const CHART_HEIGHT = 52;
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
  if (!colours.has(name)) colours.set(name, PALETTE[colours.size] ?? `hsl(${40 + ((colours.size * 97) % 251)} 55% 60%)`);
  return colours.get(name);
}

export const swatchOf = (name) => element('i', { class: 'swatch', style: `background: ${colourOf(name)}` });

/** A figure with its recent history. Pointing at the chart shows the value of that moment. */
export class Tile {
  #field;
  #unit;
  #plot;
  #points = [];

  /** `field` names both the tile's element and its figure in the overview. */
  constructor(field, unit) {
    this.#field = field;
    this.#unit = unit;
    const box = find(`#${field} .chart`);
    const options = {
      width: 0,
      height: CHART_HEIGHT,
      padding: [4, 0, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      axes: [{ show: false }, { show: false }],
      scales: { x: { time: false }, y: { range: (_plot, _min, max) => [-0.2 * (max || 1), max || 1] } },
      series: [{}, { stroke: PALETTE[0], fill: `${PALETTE[0]}22`, fillTo: (plot) => plot.scales.y.min, width: 1.5, points: { show: false } }],
      hooks: { setCursor: [() => this.#showValue()] },
    };
    this.#plot = new globalThis.uPlot(options, [[], []], box);
    new ResizeObserver(() => this.#plot.setSize({ width: box.clientWidth, height: CHART_HEIGHT })).observe(box);
  }

  show({ atUnixMs, traffic }) {
    const points = this.#points.filter(([atMs]) => atMs > atUnixMs - CHART_SPAN_MS && atMs < atUnixMs);
    if (points.length > 0 && atUnixMs - points.at(-1)[0] > GAP_MS) points.push([atUnixMs - 1, null]);
    this.#points = [...points, [atUnixMs, traffic[this.#field] ?? null]];
    this.#plot.setData([this.#points.map(([atMs]) => atMs), this.#points.map(([, value]) => value)]);
    this.#showValue();
  }

  #showValue() {
    const latest = this.#points.at(-1);
    if (latest === undefined) return;
    const [atMs, value] = this.#points[this.#plot.cursor.idx] ?? latest;
    const age = atMs < latest[0] && ` ${Math.round((latest[0] - atMs) / 1000)} s ago`;
    render(`#${this.#field} .big`, numberText(value), element('span', {}, value !== null && this.#unit, age));
  }
}

/** Draws the range of all uids in the owners' colours. Earlier states scroll down, so a takeover leaves a trace. */
export class OwnershipMap {
  #overview;
  #row;

  constructor() {
    find('#uids').addEventListener('pointermove', ({ offsetX, target }) => render('#pointed', this.#describe(offsetX / target.clientWidth)));
    find('#uids').addEventListener('pointerleave', () => render('#pointed'));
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
    for (const { left, width, alloc, isServed } of spansOf(uidRanges, canvas.width)) {
      context.globalAlpha = isServed ? 0.55 : 1;
      context.fillStyle = isServed ? colourOf(alloc) : UNSERVED;
      context.fillRect(left, 0, width, rowCount * ROW_MS > GAP_MS ? 1 : rowCount);
    }
  }

  #describe(position) {
    const { uidRanges } = this.#overview;
    const section = position * sectionCountOf(uidRanges);
    let first = 0;
    for (const { sectionCount, alloc } of uidRanges) {
      if (first + sectionCount > section) return `sections ${numberText(first)} to ${numberText(first + sectionCount - 1)}: ${alloc || 'no owner'}`;
      first += sectionCount;
    }
    return '';
  }
}

function legendOf({ allocs, unservedShare }) {
  const owners = allocs.filter(({ share }) => share > 0);
  const entry = ({ name, share }) => element('li', {}, swatchOf(name), name, element('span', { class: 'soft' }, ` ${percentText(share)}`));
  return [
    ...owners.slice(0, LEGEND_MAX).map(entry),
    owners.length > LEGEND_MAX && element('li', { class: 'soft' }, `and ${owners.length - LEGEND_MAX} more`),
    unservedShare > 0 && element('li', { class: 'bad' }, element('i', { class: 'swatch bad' }), `not served ${percentText(unservedShare)}`),
  ];
}

function paintStrip(canvas, ranges) {
  const context = canvas.getContext('2d');
  const hatching = context.createPattern(hatchingTile(), 'repeat');
  for (const { left, width, alloc, isServed } of spansOf(ranges, canvas.width)) {
    context.fillStyle = isServed ? colourOf(alloc) : hatching;
    context.fillRect(left, 0, width, canvas.height);
  }
}

/** Stripes mark unserved uids for readers who cannot tell red from the other colours. */
function hatchingTile() {
  const tile = element('canvas', { width: 12, height: 12 });
  const context = tile.getContext('2d');
  context.fillStyle = UNSERVED;
  context.fillRect(0, 0, 12, 12);
  context.strokeStyle = '#8c1d22';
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
