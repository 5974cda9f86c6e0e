/** A connection whose calls have waited for so long, in ms, without a word for any of them is given up: less than one attempt of a call may take. */
export const SILENT_MS = 900;
/**
 * The second connection in a row that says nothing is given up only after this, in ms, and each further one after twice as long: a server may be the silent
 * one, or this process too busy to hear it, and new connections would make that worse.
 */
const PATIENCE_MS = 2_000;
const PATIENCE_MAX_MS = 16_000;

/** A timer that is later than this, in ms, says that this process itself stood still: what it has not heard may be there, unread. */
const BUSY_MS = 50;
/** Then a connection has so many times as long. Giving it up costs more than it took, and a thousand clients that do so at once never get anywhere. */
const BUSY_PATIENCE = 5;

/** How many times its usual patience a process has with its connections, that comes to what was due at `dueMs` only now. */
export function patienceAt(nowMs: number, dueMs: number): number {
  return nowMs - dueMs > BUSY_MS ? BUSY_PATIENCE : 1;
}

/**
 * Finds a connection that a firewall, a NAT or a balancer has forgotten: what is sent on it goes nowhere, and nobody says so. TCP needs minutes to notice, a
 * new connection works at once. Times are of one monotonic clock, in ms.
 */
export class Silence {
  #heardAtMs = Number.NEGATIVE_INFINITY;
  /** When the first call began that nobody answered since something was heard. */
  #sinceMs: number | undefined;
  /** Connections in a row that were given up for it. */
  #givenUpCount = 0;

  /** Something came from the other side. */
  heard(nowMs: number): void {
    this.#heardAtMs = nowMs;
    this.#sinceMs = undefined;
    this.#givenUpCount = 0;
  }

  /** A call that began at `beganMs` waited in vain until `dueMs`. Returns whether the connection is to be given up. */
  missed(beganMs: number, dueMs: number, nowMs: number): boolean {
    if (beganMs <= this.#heardAtMs) return false;
    this.#sinceMs ??= beganMs;
    return nowMs - this.#sinceMs >= this.patienceMs(SILENT_MS) * patienceAt(nowMs, dueMs);
  }

  /** How long the connection of now may take for a sign of life, in ms: `firstMs` unless those before it gave none. */
  patienceMs(firstMs: number): number {
    return this.#givenUpCount === 0 ? firstMs : Math.min(PATIENCE_MAX_MS, PATIENCE_MS * 2 ** (this.#givenUpCount - 1));
  }

  /** A new connection took the place of the one that was silent. What was sent before says nothing of it. */
  renewed(nowMs: number): void {
    this.#heardAtMs = nowMs;
    this.#sinceMs = undefined;
    this.#givenUpCount += 1;
  }
}
