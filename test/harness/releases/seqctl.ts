import { loadSeqctl, type Version } from './version.ts';

/** The exit code and output of a command. */
export type Told = Awaited<ReturnType<Version['run']>>;

/** Runs the seqctl code of one version inside this process, to avoid starting Node for each command. */
export class Seqctl {
  readonly #run: Version['run'];

  private constructor(run: Version['run']) {
    this.#run = run;
  }

  /** `root` is a built checkout of a release or of this project. */
  static async of(root: string): Promise<Seqctl> {
    return new Seqctl(await loadSeqctl(root));
  }

  run(args: readonly string[], endpoints?: string): Promise<Told> {
    return this.#run(...args, ...(endpoints === undefined ? [] : ['--endpoints', endpoints]), '-o', 'json');
  }

  /** Runs a command and returns its parsed JSON output. Throws if the command fails. */
  async ok(line: string, endpoints?: string): Promise<Record<string, unknown>> {
    const { code, out, talk } = await this.run(line.split(' '), endpoints);
    if (code !== 0) throw new Error(`seqctl ${line} ended with ${code}:\n${talk}${out}`);
    return JSON.parse(out) as Record<string, unknown>;
  }
}
