import { PACKAGED_PROGRAM } from '../harness/built-package.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { showRounded } from '../harness/markdown.ts';
import { projectRoot } from '../harness/project-root.ts';
import { type Released, releasedProgram, RELEASES, sourceOf } from '../harness/releases/released.ts';
import type { BenchOptions } from './options.ts';
import { type Cell, type Figures, Results } from './results.ts';

const DEBIAN_PACKAGES = {
  'redis-server': 'redis-server',
  'redis-benchmark': 'redis-tools',
  'redis-cli': 'redis-tools',
  etcd: 'etcd-server',
  wrk: 'wrk',
  gcc: 'gcc',
  tcpdump: 'tcpdump',
} as const;

/** What the parts of one run share: its options, folder and results, and the processes that must be stopped. */
export class Stage {
  readonly options: BenchOptions;
  readonly folder: string;
  readonly results = new Results();
  readonly #stops: (() => Promise<unknown>)[] = [];

  constructor(options: BenchOptions, folder: string) {
    this.options = options;
    this.folder = folder;
  }

  /** Adds a round to the results, and prints it. */
  record(cell: Cell, figures: Figures): void {
    const { round } = this.results.add(cell, figures);
    const shown = Object.entries(figures).flatMap(([name, value]) =>
      value > 0 ? [`${name} ${showRounded(value)}`] : [],
    );
    console.log(`round ${round + 1}  ${cell[0].padEnd(20)}  ${cell[1].padEnd(22)}  ${shown.join('  ')}`);
  }

  /** Returns the path of a program. Throws if it is not installed. */
  program(name: keyof typeof DEBIAN_PACKAGES): string {
    const path = findProgram(name);
    if (path === undefined)
      throw new Error(`${name} is not installed (Debian: apt-get install ${DEBIAN_PACKAGES[name]})`);
    return path;
  }

  /** Returns the main.js of a release. The default is that of --release, or else this build's. */
  async mainOf(version?: string): Promise<string> {
    return (await this.buildOf(version)).main;
  }

  async buildOf(version = this.options.release): Promise<Released> {
    if (version === undefined) return { root: projectRoot, main: PACKAGED_PROGRAM };
    const release = RELEASES.find((each) => each.version === version);
    const released = release && (await releasedProgram(sourceOf(release)));
    if (released === undefined) throw new Error(`the history of this clone has no release ${version}`);
    return released;
  }

  /** Has `clear` stop something, even if it is still starting then. A start that fails cleans up after itself. */
  keep<Running extends { stop(): Promise<unknown> }>(starting: Running | Promise<Running>): Promise<Running> {
    const started = Promise.resolve(starting);
    this.#stops.push(() =>
      started.then(
        (running) => running.stop(),
        () => undefined,
      ),
    );
    return started;
  }

  /** Stops everything that was kept, the latest first, so that it does not burden the next part. */
  async clear(): Promise<void> {
    for (let stop = this.#stops.pop(); stop !== undefined; stop = this.#stops.pop()) await stop().catch(console.error);
  }
}
