import type { Clock } from '../base/clock.js';

/**
 * Limits the total size of the bodies that are being processed, which bounds the work that they represent. A request
 * that does not fit waits, and smaller ones may overtake it. The limit on requests in flight bounds how many wait.
 */
export class BodyBudget<Request> {
  readonly #bytesMax: number;
  readonly #clock: Clock;
  readonly #held = new Map<Request, number>();
  /** Oldest first. */
  readonly #waiting = new Map<Request, { readonly sizeBytes: number; readonly finish: (isGranted: boolean) => void }>();
  #heldBytes = 0;

  constructor(bytesMax: number, clock: Clock) {
    this.#bytesMax = bytesMax;
    this.#clock = clock;
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  /** Holds room until release(). Resolves to false if there is none within `timeoutMs`, or release() comes first. */
  acquire(
    request: Request,
    { sizeBytes, timeoutMs }: { readonly sizeBytes: number; readonly timeoutMs: number },
  ): Promise<boolean> {
    if (this.#tryHold(request, sizeBytes)) return Promise.resolve(true);
    return new Promise((resolve) => {
      const finish = (isGranted: boolean): void => {
        cancel();
        this.#waiting.delete(request);
        resolve(isGranted);
      };
      const cancel = this.#clock.after(timeoutMs, () => finish(false));
      this.#waiting.set(request, { sizeBytes, finish });
    });
  }

  release(request: Request): void {
    this.#waiting.get(request)?.finish(false);
    const heldBytes = this.#held.get(request);
    if (heldBytes === undefined) return;
    this.#held.delete(request);
    this.#heldBytes -= heldBytes;
    for (const [waiter, { sizeBytes, finish }] of this.#waiting) if (this.#tryHold(waiter, sizeBytes)) finish(true);
  }

  #tryHold(request: Request, sizeBytes: number): boolean {
    if (this.#heldBytes + sizeBytes > this.#bytesMax) return false;
    this.#held.set(request, sizeBytes);
    this.#heldBytes += sizeBytes;
    return true;
  }
}
