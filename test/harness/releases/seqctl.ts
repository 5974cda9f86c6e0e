import type { Shape } from '../interfaces/json-shapes.js';
import type { Release } from './released.js';
import { loadVersion, type Version } from './version.js';

/** What a command line ended with. */
export type Told = Awaited<ReturnType<Version['run']>>;

/** The seqctl of one version, run within this process: its own code, without a start of Node for each command. */
export class Seqctl {
  readonly #version: Version;

  private constructor(version: Version) {
    this.#version = version;
  }

  /** `root`: the folder of a checkout that is built: this project, or else `release`. */
  static async of(root: string, release?: Release): Promise<Seqctl> {
    return new Seqctl(await loadVersion(root, release));
  }

  /** Of its JSON, by kind. */
  get shapes(): Readonly<Record<string, Shape>> {
    return this.#version.shapes;
  }

  run(args: readonly string[], endpoints?: string): Promise<Told> {
    return this.#version.run(...args, ...(endpoints === undefined ? [] : ['--endpoints', endpoints]), '-o', 'json');
  }

  /** What a command that must succeed printed. */
  async ok(line: string, endpoints?: string): Promise<Record<string, unknown>> {
    const { code, out, talk } = await this.run(line.split(' '), endpoints);
    if (code !== 0) throw new Error(`seqctl ${line} ended with ${code}:\n${talk}${out}`);
    return JSON.parse(out) as Record<string, unknown>;
  }
}
