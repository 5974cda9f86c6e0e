import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from 'prom-client';
import { nextTurn } from '../base/clock.js';
import { eventLoopActiveMs } from '../base/event-loop.js';
import { DURATION_BUCKETS } from '../base/histogram.js';

/** Gauges of prom-client that end in `_total`, which only a counter may; the same figures come by type without it. */
const MISNAMED = ['nodejs_active_handles_total', 'nodejs_active_requests_total', 'nodejs_active_resources_total'];

/** A page has about a hundred, which take some ms together; with one in each turn a busy node would be late with it. */
const METRICS_PER_TURN = 4;

/**
 * A counter with one label. Its values are a set fixed in the code: never a uid, a section, an address or the text of an
 * error, for each new value is a series that is kept for ever.
 */
export interface Counts<Value extends string> {
  /** `by` is at least 0. */
  add(value: Value, by: number): void;
}

export interface Meter {
  add(by: number): void;
}

export interface Distribution {
  observe(value: number): void;
}

export interface CounterRow {
  readonly labels: Readonly<Record<string, string>>;
  readonly count: number;
}

/**
 * The metrics of one process, in a registry of their own. Names carry base units (seconds, never ms), and `_total` on
 * counters only. What the node counts by itself stays a plain number there and is read when someone asks.
 */
export class Metrics {
  readonly #registry = new Registry();

  /** `version` is the program's. Without `hasProcess` the page says nothing of the process and of Node (for tests). */
  constructor(options: { readonly version: string; readonly hasProcess?: boolean }) {
    const { version, hasProcess = true } = options;
    new Gauge({
      name: 'seqsvr_build_info',
      help: 'Always 1; the labels say which program this is.',
      labelNames: ['version', 'node'],
      registers: [this.#registry],
    }).set({ version, node: process.version }, 1);
    if (!hasProcess) return;
    collectDefaultMetrics({ register: this.#registry });
    this.counterOf(
      'seqsvr_eventloop_active_seconds_total',
      'Time that the event loop was busy and not waiting: its rate is the share of one core that is used up.',
      () => eventLoopActiveMs() / 1000,
    );
    for (const name of MISNAMED) this.#registry.removeSingleMetric(name);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  /** The page in Prometheus' text format, read now: a few metrics in each turn, so that whoever else is served waits for those alone. */
  async render(): Promise<string> {
    const names = this.#registry.getMetricsAsArray().map(({ name }) => name);
    const shown: string[] = [];
    for (const [index, name] of names.entries()) {
      if (index > 0 && index % METRICS_PER_TURN === 0) await new Promise<void>((resolve) => nextTurn(resolve));
      shown.push(await this.#registry.getSingleMetricAsString(name));
    }
    return `${shown.join('\n\n')}\n`;
  }

  /** A value that goes up and down; `read` is called for each page, at once. */
  gauge(name: string, help: string, read: () => number): void {
    const gauge: Gauge = new Gauge({ name, help, registers: [this.#registry], collect: () => gauge.set(read()) });
  }

  /** Gauges that are read together, and take a while: `help` by name. `read` is called once for each page, with the first of them. */
  gaugesTogether<Name extends string>(help: Readonly<Record<Name, string>>, read: () => Promise<Readonly<Record<Name, number>>>): void {
    const gauges = new Map<string, Gauge>();
    const collect = async (): Promise<void> => {
      for (const [name, value] of Object.entries<number>(await read())) gauges.get(name)?.set(value);
    };
    for (const [name, text] of Object.entries<string>(help)) {
      gauges.set(name, new Gauge({ name, help: text, registers: [this.#registry], ...(gauges.size === 0 ? { collect } : {}) }));
    }
  }

  /** As `gauge`, one for each value of one label: a set that the code bounds. What is in it no more is not shown. */
  gaugesOf(name: string, help: string, label: string, read: () => Readonly<Record<string, number>>): void {
    const gauge: Gauge = new Gauge({
      name,
      help,
      labelNames: [label],
      registers: [this.#registry],
      collect: () => {
        gauge.reset();
        for (const [value, amount] of Object.entries(read())) gauge.set({ [label]: value }, amount);
      },
    });
  }

  /** A number that the node counts itself; `read` is called for each page, at once, and never gives less than before. */
  counterOf(name: string, help: string, read: () => number): void {
    const counter: Counter = new Counter({
      name,
      help,
      registers: [this.#registry],
      collect: () => {
        counter.reset();
        counter.inc(read());
      },
    });
  }

  /** As `counterOf`, one number for each value of one label: a set that the code bounds. */
  countersOf(name: string, help: string, label: string, read: () => Readonly<Record<string, number>>): void {
    const counter: Counter = new Counter({
      name,
      help,
      labelNames: [label],
      registers: [this.#registry],
      collect: () => {
        counter.reset();
        for (const [value, count] of Object.entries(read())) counter.inc({ [label]: value }, count);
      },
    });
  }

  /** As `counterOf`, one number for each row of labels that `read` gives: a set that the code bounds. */
  countersBy(name: string, help: string, labelNames: readonly string[], read: () => readonly CounterRow[]): void {
    const counter: Counter = new Counter({
      name,
      help,
      labelNames: [...labelNames],
      registers: [this.#registry],
      collect: () => {
        counter.reset();
        for (const { labels, count } of read()) counter.inc(labels, count);
      },
    });
  }

  /** A histogram for each row of labels, whose numbers the node keeps itself; `read` is called for each page, at once. */
  histogramsOf(name: string, help: string, bounds: readonly number[], read: () => readonly HistogramRow[]): void {
    this.#registry.registerMetric(new ReadHistogram({ name, help, bounds, read }));
  }

  counter(name: string, help: string): Meter {
    const counter = new Counter({ name, help, registers: [this.#registry] });
    return { add: (by) => counter.inc(by) };
  }

  /** A counter for each of `values`, all of them on the page from the start, so that a rate is right from the first event on. */
  counterBy<Value extends string>(name: string, help: string, by: { readonly label: string; readonly values: readonly Value[] }): Counts<Value> {
    const counter = new Counter({ name, help, labelNames: [by.label], registers: [this.#registry] });
    for (const value of by.values) counter.inc({ [by.label]: value }, 0);
    return { add: (value, count) => counter.inc({ [by.label]: value }, count) };
  }

  histogram(name: string, help: string, buckets = DURATION_BUCKETS): Distribution {
    return new Histogram({ name, help, buckets: [...buckets], registers: [this.#registry] });
  }
}

/** A fact as Prometheus has it. */
export function bit(fact: boolean): number {
  return fact ? 1 : 0;
}

/** What is counted for one set of labels. */
export interface HistogramRow {
  readonly labels: Readonly<Record<string, string>>;
  /** By bucket, not added up, and one more than there are bounds: above them all. */
  readonly counts: Readonly<Float64Array>;
  readonly sum: number;
}

export interface ReadHistogramOptions {
  readonly name: string;
  readonly help: string;
  /** The upper bounds of its buckets, ascending. */
  readonly bounds: readonly number[];
  readonly read: () => readonly HistogramRow[];
}

/** A histogram whose numbers are kept elsewhere and read for each page. prom-client's own takes observations one by one, and makes objects for each. */
export class ReadHistogram extends Histogram {
  readonly #options: ReadHistogramOptions;

  constructor(options: ReadHistogramOptions) {
    super({ name: options.name, help: options.help, registers: [] });
    this.#options = options;
  }

  /** What the registry asks for a page, and what get() is made of; prom-client has it in every histogram, but not in its types. */
  getForPromString(): Promise<object> {
    const { name, help, bounds, read } = this.#options;
    const values = read().flatMap(({ labels, counts, sum }) => {
      let total = 0;
      const buckets = [...counts].map((count, at) => {
        total += count;
        return { metricName: `${name}_bucket`, labels: { ...labels, le: at < bounds.length ? String(bounds[at]) : '+Inf' }, value: total };
      });
      return [...buckets, { metricName: `${name}_sum`, labels, value: sum }, { metricName: `${name}_count`, labels, value: total }];
    });
    return Promise.resolve({ name, help, type: 'histogram', aggregator: 'sum', values });
  }
}
