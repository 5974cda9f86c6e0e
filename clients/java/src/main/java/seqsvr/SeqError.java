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
}
