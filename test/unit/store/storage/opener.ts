import { type ChildProcess, fork } from 'node:child_process';
import type { Answer } from './open-worker.ts';

/** Opens directories in another process, and starts that again when a damaged one ended it. */
export class Opener {
  #child: ChildProcess | undefined;

  /** Undefined: the process ended, which acknowledges nothing. */
  open(directory: string): Promise<Answer | undefined> {
    const child = (this.#child ??= start());
    return new Promise((resolve) => {
      const ended = (): void => finish(undefined);
      const finish = (answer: Answer | undefined): void => {
        child.off('message', finish).off('exit', ended);
        if (answer === undefined) this.#child = undefined;
        resolve(answer);
      };
      child.on('message', finish).on('exit', ended);
      child.send(directory);
    });
  }

  close(): void {
    this.#child?.kill();
  }
}

function start(): ChildProcess {
  return fork(new URL('open-worker.ts', import.meta.url), { stdio: ['ignore', 'ignore', 'ignore', 'ipc'] });
}
