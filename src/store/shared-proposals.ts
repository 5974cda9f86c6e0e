import { encodeCommand } from './state/command-codec.ts';
import type { Command } from './state/command.ts';

/** The commands that StoreClient sends again when a reply is late. Applying one twice achieves no more than once. */
const RETRIED: ReadonlySet<Command['type']> = new Set(['register', 'raise', 'release', 'drain', 'reportDeath']);

/**
 * Lets a retried command wait for the entry of its earlier attempt. With an entry of its own, each retry would start
 * from nothing and delay the next, so a commit that is slower than the caller's timeout would never be reported.
 */
export class SharedProposals<Outcome> {
  readonly #propose: (data: Uint8Array) => Promise<Outcome>;
  /** Keyed by the encoded command. Raft's limits on pending proposals bound it. */
  readonly #pending = new Map<string, Promise<Outcome>>();

  constructor(propose: (data: Uint8Array) => Promise<Outcome>) {
    this.#propose = propose;
  }

  /** Proposes the command, or settles like an equal one that is still pending. */
  propose(command: Command): Promise<Outcome> {
    const data = encodeCommand(command);
    if (!RETRIED.has(command.type)) return this.#propose(data);
    // The leader stamps each attempt with the time of its arrival.
    const unstamped = 'atMs' in command ? encodeCommand({ ...command, atMs: 0 }) : data;
    const key = Buffer.from(unstamped).toString('latin1');
    return this.#pending.getOrInsertComputed(key, () => this.#propose(data).finally(() => this.#pending.delete(key)));
  }
}
