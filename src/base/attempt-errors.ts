import type { SeqError } from './errors.ts';

/**
 * Describes why the attempts of a call failed. The last error often says only that the call's own time ran out, so the
 * latest refusal comes first. Of the timeouts after it, only the first is named, because it had its full time.
 */
export class AttemptErrors {
  #refusal: SeqError | undefined;
  #timeout: SeqError | undefined;

  record(error: SeqError): void {
    if (error.code === 'TIMEOUT') this.#timeout ??= error;
    else [this.#refusal, this.#timeout] = [error, undefined];
  }

  /** The latest error other than a timeout, or else the first timeout. */
  get mostTelling(): SeqError | undefined {
    return this.#refusal ?? this.#timeout;
  }

  /** Empty if nothing was recorded. */
  get message(): string {
    return [this.#refusal, this.#timeout].flatMap((error) => error?.message ?? []).join('; then ');
  }
}
