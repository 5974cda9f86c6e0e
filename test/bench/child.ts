import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

/** A Node process that answers each message with one message. It must exit when its channel closes. */
export class Child<Request extends object, Reply> {
  readonly #process: ChildProcess;
  readonly #exited: Promise<unknown[]>;

  constructor(script: URL) {
    this.#process = fork(fileURLToPath(script));
    this.#exited = once(this.#process, 'exit');
  }

  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /** Only one request may be in flight. Rejects if the process ends, which is how it reports a failure. */
  async ask(request: Request): Promise<Reply> {
    const reply = once(this.#process, 'message');
    this.#process.send(request);
    const failure = this.#exited.then(([code, signal]) =>
      Promise.reject(new Error(`a child process ended with ${String(code ?? signal)}`)),
    );
    return (await Promise.race([reply, failure]))[0] as Reply;
  }

  async stop(): Promise<void> {
    this.#process.kill('SIGKILL');
    await this.#exited;
  }
}

/** The child's side. A rejection ends the process and prints the error. */
export function answerParent(answer: (request: never) => Promise<unknown>): void {
  process.on('message', (request) => void answer(request as never).then((reply) => process.send?.(reply)));
  process.on('disconnect', () => process.exit(0));
}
