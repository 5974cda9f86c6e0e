import { type CancelSignal, Canceller } from '../base/cancellation.ts';
import { refusalOf, SeqError } from '../base/errors.ts';
import type { Target } from '../client/routing/table.ts';
import type { Outcome } from '../model/operation.ts';
import { endsPoll, type Follow, longPoll, type Poll } from '../service/long-poll.ts';
import type { Backend, GatewayCall } from './backend.ts';

type State = Outcome<'stable'>;

export interface PollCall extends GatewayCall {
  /** It does not count towards `timeoutMs`. */
  readonly waitMs: number;
  /** Ends the wait as if its time were up, because the port is stopping. */
  readonly ending: CancelSignal;
  /** When the whole call ends, on the monotonic clock, if its protocol has such a deadline. */
  readonly deadlineMs?: number;
}

/** A long poll in any protocol. It waits on the gateway's watches, so news costs the owners no operation. */
export class GatewayPoll {
  readonly #backend: Backend;
  readonly #polls: readonly Poll<Target>[];
  readonly #call: PollCall;
  /** The newest state of each counter. */
  readonly #states = new Map<Poll<Target>, State>();
  /** The questions to the owners about cursors that are above the `latest` of their watch. */
  readonly #cursorChecks = new Map<Poll<Target>, Promise<void>>();

  constructor(backend: Backend, polls: readonly Poll<Target>[], call: PollCall) {
    this.#backend = backend;
    this.#polls = polls;
    this.#call = call;
  }

  /** Waits for news, and returns the state of every counter. Rejects with RESOURCE_EXHAUSTED if it may not watch. */
  async all(): Promise<State[]> {
    await this.#wait(this.#call.waitMs);
    // A watch's `latest` trails the counter, and it withholds the token for a while after a takeover.
    const mayUseWatches = this.#hasNews && !this.#call.strict;
    const isKnown = (state: State | undefined): boolean =>
      state instanceof SeqError || (mayUseWatches && state?.token !== undefined);
    await this.#ask(
      this.#polls.filter((poll) => !isKnown(this.#states.get(poll))),
      this.#call.signal,
    );
    return this.#polls.map((poll) => this.#states.get(poll) as State);
  }

  /** Does all(), but leaves out the counters whose owners have not answered yet, if another has news. */
  async known(): Promise<(State | undefined)[]> {
    const { waitMs, timeoutMs, ending } = this.#call;
    await this.#wait(waitMs);
    const doubtful = this.#polls.filter(({ counter }) => !this.#backend.watches.isLive(counter));
    if (!this.#hasNews && !ending.aborted && doubtful.length > 0) {
      // Silence must not hide an outage, and the question to a dead owner must not hide the news of the others.
      const asking = new Canceller();
      const asked = this.#ask(doubtful, asking).finally(() => asking.abort(undefined));
      await Promise.all([asked, this.#wait(2 * timeoutMs, asking).finally(() => asking.abort(undefined))]);
    }
    return this.#polls
      .map((poll) => this.#states.get(poll))
      .map((state) => (SeqError.is(state, 'ABORTED') ? undefined : state));
  }

  get #hasNews(): boolean {
    return [...this.#states].some(([poll, state]) => endsPoll(poll, state));
  }

  async #wait(waitMs: number, until?: CancelSignal): Promise<void> {
    const { signal, ending } = this.#call;
    const { clock } = this.#backend.core.config;
    await longPoll(this.#polls, { clock, follow: this.#follow, waitMs, signals: [signal, ending, until] });
    await Promise.all(this.#cursorChecks.values());
  }

  readonly #follow: Follow<Target> = (poll, onState) => {
    const { counter, after } = poll;
    const note = (state: State): void => {
      if (!(this.#states.get(poll) instanceof SeqError)) this.#states.set(poll, state);
      onState(state);
    };
    const noteOrCheck = (state: State): void => {
      if (state instanceof SeqError || state.latest >= after) return note(state);
      // Gateways lag by different amounts, so only the owner can tell whether the cursor is wrong.
      if (!this.#cursorChecks.has(poll))
        this.#cursorChecks.set(poll, this.#backend.forward(poll, this.#timed()).catch(refusalOf).then(note));
    };
    return this.#backend.watches.listen(counter, { holder: this.#call.holder, after, onState: noteOrCheck });
  };

  #ask(polls: readonly Poll<Target>[], signal: CancelSignal | undefined): Promise<void> {
    return this.#backend.performEach<'stable'>(polls, { ...this.#timed(), signal }, (index, state) => {
      const poll = polls[index] as Poll<Target>;
      const known = this.#states.get(poll);
      // News that has arrived meanwhile stays true, whatever became of the question.
      const hadNews = known !== undefined && endsPoll(poll, known) && !this.#call.strict;
      if (!(state instanceof SeqError && hadNews)) this.#states.set(poll, state);
    });
  }

  #timed(): GatewayCall {
    const { timeoutMs, deadlineMs = Number.POSITIVE_INFINITY } = this.#call;
    const leftMs = Math.floor(deadlineMs - this.#backend.core.config.clock.nowMs());
    return { ...this.#call, timeoutMs: Math.max(1, Math.min(timeoutMs, leftMs)) };
  }
}
