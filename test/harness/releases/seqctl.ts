import type { Shape } from '../interfaces/json-shapes.js';
import type { Release } from './released.js';
import { loadVersion, type Version } from './version.js';

/** The exit code and output of a command. */
export type Told = Awaited<ReturnType<Version['run']>>;

/** Runs the seqctl code of one version inside this process, to avoid starting Node for each command. */
export class Seqctl {
  readonly #version: Version;

  private constructor(version: Version) {
    this.#version = version;
  }

  /** `root` is a built checkout of `release`, or of this project if `release` is absent. */
  static async of(root: string, release?: Release): Promise<Seqctl> {
    return new Seqctl(await loadVersion(root, release));
  }

  /** The shapes of this version's JSON output, by kind. */
  get shapes(): Readonly<Record<string, Shape>> {
    return this.#version.shapes;
  }

  run(args: readonly string[], endpoints?: string): Promise<Told> {
    return this.#version.run(...args, ...(endpoints === undefined ? [] : ['--endpoints', endpoints]), '-o', 'json');
  }

  /** Runs a command and returns its parsed JSON output. Throws if the command fails. */
  async ok(line: string, endpoints?: string): Promise<Record<string, unknown>> {
    const { code, out, talk } = await this.run(line.split(' '), endpoints);
    if (code !== 0) throw new Error(`seqctl ${line} ended with ${code}:\n${talk}${out}`);
    return JSON.parse(out) as Record<string, unknown>;
  }
}
