package seqsvr;

/**
 * An exception that has an error code. It is an interface because each exception extends the class
 * that Lettuce or the JDK has for its situation.
 */
public interface SeqError {
  /** Returns a code of seqsvr, such as INVALID_ARGUMENT, RESOURCE_EXHAUSTED or TIMEOUT. */
  String code();

  /** Returns the code of an exception from this library, and null for any other exception. */
  static String codeOf(Throwable error) {
    return error instanceof SeqError coded ? coded.code() : null;
  }

  /**
   * Returns whether an exception is from this library, and its call may be repeated. It is false
   * after a transaction has committed.
   */
  static boolean isRetryable(Throwable error) {
    if (error instanceof SeqClient.LateCommitException || error instanceof Errors.FailedCheck)
      return false;
    return error instanceof SeqError coded && Errors.TRANSIENT_CODES.contains(coded.code());
  }
}
