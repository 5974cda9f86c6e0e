import type { SeededRandom } from '../harness/seeded-random.ts';
import type { World } from './world.ts';

/** The behaviour of the simulated network. Probabilities apply to each message. */
export interface NetRates {
  /** A message's delay is `minMs` plus an exponentially distributed extra time with the mean `meanMs`. */
  readonly minMs: number;
  readonly meanMs: number;
  /** The probability that a request, a reply or a Raft frame is lost. */
  readonly loss: number;
  /** The probability that a call is executed twice, or that a Raft frame arrives twice. */
  readonly duplicate: number;
  /** The probability that an earlier Raft frame is delivered again. */
  readonly replay: number;
}

/** A fast network that never loses, duplicates or replays a message. */
export const CALM: NetRates = { minMs: 0.1, meanMs: 0.3, loss: 0, duplicate: 0, replay: 0 };

/** The longest delay of a message, unless its link is cut or clogged. */
const DELAY_MAX_MS = 10_000;

/** The simulated network: directed links that delay and lose messages, and can be cut or clogged individually. */
export class SimNet {
  rates: NetRates = CALM;
  readonly world: World;
  /**
   * Called when a server has executed a call whose reply never reached the caller. Receives the time at which the call
   * was sent, its method path and its request.
   */
  onUnheard: (sentMs: number, path: string, request: unknown) => void = () => undefined;
  /** Only `admitted` can reach `host`. This is not a fault, so healAll() leaves it in place. */
  firewall: { readonly host: string; readonly admitted: string } | undefined;
  readonly #random: SeededRandom;
  readonly #cuts = new Map<string, number>();
  readonly #clogs = new Map<string, number>();
  readonly #slow = new Map<string, { readonly byMs: number; readonly untilMs: number }>();
  /** Maps each redirected address to the address that it now leads to. */
  readonly #led = new Map<string, string>();
  /** No link is clogged or slow after this simulated time. */
  #slowUntilMs = 0;

  constructor(world: World) {
    this.world = world;
    this.#random = world.fork();
  }

  get random(): SeededRandom {
    return this.#random;
  }

  /** Cuts a link in one direction. Cuts may overlap, so each needs its own call of heal(). */
  cut(from: string, to: string): void {
    const link = linkOf(from, to);
    this.#cuts.set(link, (this.#cuts.get(link) ?? 0) + 1);
  }

  heal(from: string, to: string): void {
    const link = linkOf(from, to);
    const left = (this.#cuts.get(link) ?? 0) - 1;
    if (left > 0) this.#cuts.set(link, left);
    else this.#cuts.delete(link);
  }

  /** Holds back all messages on this link until `forMs` from now. */
  clog(from: string, to: string, forMs: number): void {
    const untilMs = this.world.nowMs + forMs;
    this.#clogs.set(linkOf(from, to), untilMs);
    this.#slowUntilMs = Math.max(this.#slowUntilMs, untilMs);
  }

  /** Delays each message on this link by an extra `byMs`, for the next `forMs`. */
  slow(from: string, to: string, { byMs, forMs }: { readonly byMs: number; readonly forMs: number }): void {
    const untilMs = this.world.nowMs + forMs;
    this.#slow.set(linkOf(from, to), { byMs, untilMs });
    this.#slowUntilMs = Math.max(this.#slowUntilMs, untilMs);
  }

  /** Redirects connections for `address` to the server at `to`. If `to` is undefined, removes the redirection. */
  lead(address: string, to: string | undefined): void {
    if (to === undefined) this.#led.delete(address);
    else this.#led.set(address, to);
  }

  /** Returns the address that a connection to `address` actually reaches. */
  reachedAt(address: string): string {
    return this.#led.get(address) ?? address;
  }

  healAll(): void {
    this.#led.clear();
    this.#slow.clear();
    this.#cuts.clear();
    this.#clogs.clear();
    this.rates = CALM;
  }

  isOpen(from: string, to: string): boolean {
    if (to === this.firewall?.host && from !== this.firewall.admitted) return false;
    return this.#cuts.size === 0 || from === to || !this.#cuts.has(linkOf(from, to));
  }

  delayMs(from: string, to: string): number {
    const { minMs, meanMs } = this.rates;
    const drawn = minMs - Math.log(1 - this.#random.below(1_000_000) / 1_000_000) * meanMs;
    return Math.min(DELAY_MAX_MS, drawn) + (this.world.nowMs < this.#slowUntilMs ? this.#extraMs(linkOf(from, to)) : 0);
  }

  #extraMs(link: string): number {
    const clogMs = (this.#clogs.get(link) ?? 0) - this.world.nowMs;
    const slow = this.#slow.get(link);
    const slowMs = slow !== undefined && slow.untilMs > this.world.nowMs ? slow.byMs : 0;
    return slowMs + Math.max(0, clogMs);
  }

  chance(probability: number): boolean {
    return probability > 0 && this.#random.chance(probability);
  }
}

function linkOf(from: string, to: string): string {
  return `${from}>${to}`;
}
