import { randomBytes } from 'node:crypto';

/** The source of randomness. It is injected so that a test can be replayed from a seed. */
export interface Random {
  /** A whole number in [0, below). `below` is at least 1. */
  below(below: number): number;
  /** 128 random bits as 32 hex digits, for use as a unique id. */
  id128(): string;
}

export const systemRandom: Random = {
  below: (below) => Math.floor(Math.random() * below),
  id128() {
    const bytes = randomBytes(16);
    // The generator's state is in this process, so two copies of one snapshot would draw the same bytes.
    bytes.writeBigUInt64BE(bytes.readBigUInt64BE(8) ^ process.hrtime.bigint(), 8);
    return bytes.toString('hex');
  },
};

/** A number in [0, 1). */
export function fraction(random: Random): number {
  return random.below(2 ** 30) / 2 ** 30;
}

/**
 * Exponential backoff with jitter: a wait of at most min(maxMs, baseMs x 2^attempt), attempt counted from 0, and at
 * least `shareMin` of that (default 0).
 */
export function backoffMs(
  random: Random,
  options: { attempt: number; baseMs: number; maxMs: number; shareMin?: number },
): number {
  const ceilingMs = Math.min(options.maxMs, options.baseMs * 2 ** Math.min(options.attempt, 30));
  const { shareMin = 0 } = options;
  return (shareMin + (1 - shareMin) * fraction(random)) * ceilingMs;
}
