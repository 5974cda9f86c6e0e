import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from 'prom-client';
import { nextTurn, TIMER_MAX_MS } from '../base/clock.ts';
import { eventLoopActiveMs } from '../base/event-loop.ts';
import { DURATION_BUCKETS } from '../base/histogram.ts';
import { EventLoopLag, LAG_HELP } from './event-loop-lag.ts';

/**
 * prom-client's gauges that end in `_total`, a suffix reserved for counters. Its per-type gauges have the same data.
 */
const MISNAMED = ['nodejs_active_handles_total', 'nodejs_active_requests_total', 'nodejs_active_resources_total'];

/** A scrape renders about a hundred metrics in a few ms. At one metric per turn, a busy node would respond too late. */
const METRICS_PER_TURN = 4;

/**
 * A counter with one label whose values are fixed in the code. Never use a uid, section, address or error text as a
 * value, because each new value creates a permanent series.
 */
export interface Counts<Value extends string> {
  /** `by` must not be negative. */
  add(value: Value, by: number): void;
}

export interface Meter {
  add(by: number): void;
}

export interface Distribution {
  observe(value: number): void;
}

interface CounterRow {
  readonly labels: Readonly<Record<string, string>>;
  readonly count: number;
}

/** The histogram of one set of labels. */
export interface HistogramRow {
  readonly labels: Readonly<Record<string, string>>;
  /** The non-cumulative count of each bucket, plus a last count for values above all bounds. */
  readonly counts: Readonly<Float64Array>;
  readonly sum: number;
}

/**
 * The metrics registry of one process. Names use base units (seconds, never ms), and only counters end in `_total`.
 * Stats that a node keeps itself stay plain numbers and are read at scrape time.
 */
export class Metrics {
  readonly #registry = new Registry();

  /** `version` is the program version. Tests set `hasProcess` to false to omit the process and Node metrics. */
  constructor(options: { readonly version: string; readonly hasProcess?: boolean }) {
    const { version, hasProcess = true } = options;
    new Gauge({
      name: 'seqsvr_build_info',
      help: 'Always 1. The labels give the seqsvr and Node versions.',
      labelNames: ['version', 'node'],
      registers: [this.#registry],
    }).set({ version, node: process.version }, 1);
    if (!hasProcess) return;
    // prom-client's monitor of the event loop cannot be turned off, only slowed down.
    collectDefaultMetrics({ register: this.#registry, eventLoopMonitoringPrecision: TIMER_MAX_MS });
    for (const name of [...MISNAMED, ...Object.keys(LAG_HELP)]) this.#registry.removeSingleMetric(name);
    const lag = new EventLoopLag();
    this.gaugesTogether(LAG_HELP, () => Promise.resolve(lag.take()));
    this.counterOf(
      'seqsvr_eventloop_active_seconds_total',
      'Time that the event loop was busy. Its rate is the utilization of one core.',
      () => eventLoopActiveMs() / 1000,
    );
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  /** Renders the Prometheus text format, a few metrics per turn so that a scrape delays other requests only briefly. */
  async render(): Promise<string> {
    const names = this.#registry.getMetricsAsArray().map(({ name }) => name);
    const rendered: string[] = [];
    for (const [index, name] of names.entries()) {
      if (index > 0 && index % METRICS_PER_TURN === 0) await new Promise<void>((resolve) => nextTurn(resolve));
      rendered.push(await this.#registry.getSingleMetricAsString(name));
    }
    return `${rendered.join('\n\n')}\n`;
  }

  /** Adds the metrics of another role in the same process, except those whose names are taken. */
  include(other: Metrics): void {
    for (const { name } of other.#registry.getMetricsAsArray()) {
      const metric = this.#registry.getSingleMetric(name) ?? other.#registry.getSingleMetric(name);
      if (metric !== undefined) this.#registry.registerMetric(metric);
    }
  }

  /** Adds a gauge. `read` is called synchronously on each scrape. */
  gauge(name: string, help: string, read: () => number): void {
    const gauge: Gauge = new Gauge({ name, help, registers: [this.#registry], collect: () => gauge.set(read()) });
  }

  /** Adds gauges that share one slow `read`, called once per scrape. `help` maps each name to its help text. */
  gaugesTogether<Name extends string>(
    help: Readonly<Record<Name, string>>,
    read: () => Promise<Readonly<Record<Name, number>>>,
  ): void {
    const gauges = new Map<string, Gauge>();
    const collect = async (): Promise<void> => {
      for (const [name, value] of Object.entries<number>(await read())) gauges.get(name)?.set(value);
    };
    for (const [name, text] of Object.entries<string>(help)) {
      gauges.set(
        name,
        new Gauge({ name, help: text, registers: [this.#registry], ...(gauges.size === 0 ? { collect } : {}) }),
      );
    }
  }

  /**
   * Adds a gauge with one label, whose values must be a bounded set. Values that `read` no longer returns disappear.
   */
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

  /**
   * Adds a counter that the node keeps itself. `read` is called synchronously on each scrape and must never decrease.
   */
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

  /** Adds a counter that is read on each scrape and has one label, whose values must be a bounded set. */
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

  /** Adds a counter that is read on each scrape and has several labels, whose values must be a bounded set. */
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

  /** Adds labelled histograms whose counts the node keeps itself. `read` is called synchronously on each scrape. */
  histogramsOf(name: string, help: string, bounds: readonly number[], read: () => readonly HistogramRow[]): void {
    this.#registry.registerMetric(new ScrapedHistogram({ name, help, bounds, read }));
  }

  counter(name: string, help: string): Meter {
    const counter = new Counter({ name, help, registers: [this.#registry] });
    return { add: (by) => counter.inc(by) };
  }

  /** Adds a counter with one label. Every value starts at 0, so that rates include the first event. */
  counterBy<Value extends string>(
    name: string,
    help: string,
    by: { readonly label: string; readonly values: readonly Value[] },
  ): Counts<Value> {
    const counter = new Counter({ name, help, labelNames: [by.label], registers: [this.#registry] });
    for (const value of by.values) counter.inc({ [by.label]: value }, 0);
    return { add: (value, count) => counter.inc({ [by.label]: value }, count) };
  }

  histogram(name: string, help: string, buckets = DURATION_BUCKETS): Distribution {
    return new Histogram({ name, help, buckets: [...buckets], registers: [this.#registry] });
  }
}

/** Converts a boolean to a metric value. */
export function bit(value: boolean): number {
  return value ? 1 : 0;
}

interface ScrapedHistogramOptions {
  readonly name: string;
  readonly help: string;
  /** The upper bounds of the buckets, ascending. */
  readonly bounds: readonly number[];
  readonly read: () => readonly HistogramRow[];
}

/**
 * A histogram whose counts are kept elsewhere and read on each scrape. prom-client's own histogram allocates objects
 * for every observation.
 */
class ScrapedHistogram extends Histogram {
  readonly #options: ScrapedHistogramOptions;

  constructor(options: ScrapedHistogramOptions) {
    super({ name: options.name, help: options.help, registers: [] });
    this.#options = options;
  }

  /** Overrides the method that the registry and get() call. prom-client omits it from its type declarations. */
  getForPromString(): Promise<object> {
    const { name, help, bounds, read } = this.#options;
    const values = read().flatMap(({ labels, counts, sum }) => {
      let total = 0;
      const buckets = [...counts].map((count, index) => {
        total += count;
        return {
          metricName: `${name}_bucket`,
          labels: { ...labels, le: index < bounds.length ? String(bounds[index]) : '+Inf' },
          value: total,
        };
      });
      return [
        ...buckets,
        { metricName: `${name}_sum`, labels, value: sum },
        { metricName: `${name}_count`, labels, value: total },
      ];
    });
    return Promise.resolve({ name, help, type: 'histogram', aggregator: 'sum', values });
  }
}
