import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import type { Name, Reply, Request } from './schema-process.ts';
import type * as recipes from './schema-recipes.ts';

export type SchemaRecipes = typeof recipes;

export const KILLED = 'the process was killed';

/** Runs the functions of examples/existing-schema in a process of its own, which a test can kill. */
export class RemoteRecipes {
  readonly #env: NodeJS.ProcessEnv;
  readonly #waiting = new Map<number, (reply: Reply) => void>();
  #child: ChildProcess | undefined;
  #callCount = 0;

  constructor(settings: Record<string, string>) {
    this.#env = { ...process.env, ...settings };
  }

  /** Starts the process if none runs. */
  async call<Called extends Name>(
    name: Called,
    ...args: Parameters<SchemaRecipes[Called]>
  ): Promise<Awaited<ReturnType<SchemaRecipes[Called]>>> {
    const request: Request = { id: ++this.#callCount, name, args };
    this.#child ??= fork(new URL('schema-process.ts', import.meta.url), { env: this.#env }).on(
      'message',
      (reply: Reply) => this.#waiting.get(reply.id)?.(reply),
    );
    this.#child.send(request);
    const { result, failure } = await new Promise<Reply>((resolve) => this.#waiting.set(request.id, resolve));
    this.#waiting.delete(request.id);
    if (failure !== undefined) throw Object.assign(new Error(), failure);
    return result as Awaited<ReturnType<SchemaRecipes[Called]>>;
  }

  /** Fails the running calls, and returns their count. */
  async kill(): Promise<number> {
    const [child, waiting] = [this.#child, [...this.#waiting]];
    this.#child = undefined;
    // A request that is still being sent fails with EPIPE, and is among the waiting ones.
    child?.on('error', () => undefined);
    const exit = child?.kill('SIGKILL') && once(child, 'exit');
    for (const [id, resolve] of waiting) resolve({ id, failure: { message: KILLED } });
    await exit;
    return waiting.length;
  }
}
