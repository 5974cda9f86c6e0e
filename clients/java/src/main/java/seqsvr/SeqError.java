package seqsvr;

/**
 * An exception that has an error code. It is an interface because each exception extends the class
 * that Lettuce or the JDK has for its situation. The static methods look through the
 * CompletionException or ExecutionException in which a future wraps it.
 */
public interface SeqError {
  /** Returns a code of seqsvr, such as INVALID_ARGUMENT, RESOURCE_EXHAUSTED or TIMEOUT. */
  String code();

  /** Returns the code of an exception from this library, and null for any other exception. */
  static String codeOf(Throwable error) {
    return FeedRuntime.causeOf(error) instanceof SeqError coded ? coded.code() : null;
  }

  /**
   * Returns "id" or "cursor" if a feed has rejected that argument, which deserves a 4xx, and
   * otherwise null. An INVALID_ARGUMENT without one is the application's own mistake.
   */
  static String argumentOf(Throwable error) {
    return switch (FeedRuntime.causeOf(error)) {
      case Follower.CursorAheadException ahead -> ahead.argument;
      case Errors.Refused refused -> refused.argument;
      case Errors.Invalid invalid -> invalid.argument;
      case null, default -> null;
    };
  }

  /**
   * Returns whether an exception is from this library, and its call may be repeated. It is false
   * after a transaction has committed.
   */
  static boolean isRetryable(Throwable error) {
    Throwable cause = FeedRuntime.causeOf(error);
    if (cause instanceof SeqClient.LateCommitException || cause instanceof Errors.FailedCheck)
      return false;
    return cause instanceof SeqError coded && Errors.TRANSIENT_CODES.contains(coded.code());
  }
}
