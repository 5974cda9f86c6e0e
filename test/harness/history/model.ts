/**
 * A state is one primitive value, so that `===` compares states. A model must encode a structured state as a string.
 */
export type State = string | number | bigint;

/** The sequential specification of an object, which defines its answers to one call at a time. */
export interface Model<S extends State, Input, Output> {
  readonly initial: S;
  /**
   * Returns the state after the call, or undefined if the call cannot return `output` in this state. If `output` is
   * undefined, the answer is unknown, and the result is the state that follows if the call takes effect. The function
   * must be deterministic.
   */
  step(state: S, input: Input, output: Output | undefined): S | undefined;
  /**
   * An optional optimization. Returns true if the call, with this answer, never changes any state. It is not enough
   * that the call leaves one particular state unchanged.
   */
  isReadOnly?(input: Input, output: Output): boolean;
  /**
   * An optional optimization. Returns true if the unplaced call `due` can never become legal, whichever calls of
   * `before` are placed first, each at most once. `before` includes `due` itself. When in doubt, return false.
   */
  isDeadEnd?(state: S, due: { readonly input: Input; readonly output: Output }, before: readonly Input[]): boolean;
}

/** One call as its caller saw it. */
export interface Call<Input, Output> {
  readonly input: Input;
  /**
   * Undefined means that the outcome is unknown: the call may have taken effect at any time after its invocation, or
   * never. `returnedAt` is then ignored.
   */
  readonly output: Output | undefined;
  /**
   * All times must come from one clock, in any unit, even line numbers. Calls that share an instant count as
   * overlapping.
   */
  readonly invokedAt: number;
  readonly returnedAt: number;
}
