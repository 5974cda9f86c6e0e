/** Where a figure belongs: a load, such as `50 × 8`, and the system that served it. */
export type Cell = readonly [load: string, system: string];

export type Figure =
  | 'callsPerSecond'
  /** CPU time for one call, in µs: of all server processes, of the gateway among them, of the clients, and of all. */
  | 'serverUs'
  | 'gatewayUs'
  | 'clientUs'
  | 'totalUs'
  | 'callsPerFrame'
  | 'p50Ms'
  | 'p99Ms'
  | 'p999Ms'
  | 'longestMs'
  /** The time until all calls that began together have ended. */
  | 'burstMs'
  | 'longestWithoutGcMs'
  | 'longestLessGcMs'
  /** The longest write, and the longest time from its end to a device. */
  | 'writeMs'
  | 'deliveryMs'
  /** The CPU time of the application. */
  | 'clientMs'
  /** Lost leases and unnecessary elections. */
  | 'lapseCount'
  | 'failedPercent'
  /** From a server's command to its first number. */
  | 'startMs'
  /** From the signal to the end of the process. */
  | 'stopMs'
  | 'cpuMs'
  /** CPU time as a share of one core. */
  | 'corePercent'
  | 'wakeupsPerSecond'
  | 'bytes';

export type Figures = Partial<Readonly<Record<Figure, number>>>;

/** What one round measured in one cell. */
export interface Sample extends Figures {
  readonly load: string;
  readonly system: string;
  readonly round: number;
}

/** All samples of a run. A figure that was not measured is NaN. */
export class Results {
  readonly samples: Sample[] = [];

  /** Adds the cell's next round. */
  add(cell: Cell, figures: Figures): Sample {
    const sample = { load: cell[0], system: cell[1], round: this.#roundsOf(cell).length, ...figures };
    this.samples.push(sample);
    return sample;
  }

  median(figure: Figure, cell: Cell): number {
    return medianOf(this.#roundsOf(cell).map((sample) => sample[figure] ?? Number.NaN));
  }

  /** Divides round by round, because the machine's speed drifts, and returns the median. */
  ratio(figure: Figure, cell: Cell, baseline: Cell): number {
    return medianOf(this.ratios(figure, cell, baseline));
  }

  /** Divides the highest value of any round by that of the baseline. */
  peakRatio(figure: Figure, cell: Cell, baseline: Cell): number {
    const peakOf = (one: Cell): number =>
      Math.max(...this.#roundsOf(one).map((sample) => sample[figure] ?? Number.NaN));
    return this.ratios(figure, cell, baseline).length === 0 ? Number.NaN : peakOf(cell) / peakOf(baseline);
  }

  /** Returns the ratio of each round that measured both cells. */
  ratios(figure: Figure, cell: Cell, baseline: Cell): number[] {
    const others = this.#roundsOf(baseline);
    return this.#roundsOf(cell)
      .map((sample) => (sample[figure] ?? Number.NaN) / (others[sample.round]?.[figure] ?? Number.NaN))
      .filter(Number.isFinite);
  }

  #roundsOf([load, system]: Cell): Sample[] {
    return this.samples.filter((sample) => sample.load === load && sample.system === system);
  }
}

function medianOf(values: readonly number[]): number {
  const sorted = values.filter(Number.isFinite).sort((one, other) => one - other);
  const middle = (sorted.length - 1) / 2;
  return ((sorted[Math.floor(middle)] ?? Number.NaN) + (sorted[Math.ceil(middle)] ?? Number.NaN)) / 2;
}

/** Returns nearest-rank percentiles. */
export function percentilesOf(samplesMs: ArrayLike<number>): Figures {
  const sorted = new Float64Array(samplesMs).sort();
  const at = (share: number): number => sorted[Math.ceil(sorted.length * share) - 1] ?? Number.NaN;
  return { p50Ms: at(0.5), p99Ms: at(0.99), p999Ms: at(0.999), longestMs: at(1) };
}
