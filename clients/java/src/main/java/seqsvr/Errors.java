package seqsvr;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisCommandTimeoutException;
import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisLoadingException;
import java.util.Set;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeoutException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Adds a code to each of Lettuce's exceptions, and keeps the class by which callers catch it. */
final class Errors {
  private static final Pattern CODE = Pattern.compile("[A-Z]+ ([A-Z_]+):");
  private static final Pattern REDIS_REFUSAL =
      Pattern.compile(
          "(NOAUTH|WRONGPASS|NOPERM|DENIED) (?![A-Z_]+:)|ERR unknown command .INFO., with args");
  private static final Pattern UNSUPPORTED =
      Pattern.compile("(?i)not supported|unsupported|not implemented|unknown command");
  private static final Set<String> NAMED_CODES =
      Set.of("INVALID_ARGUMENT", "RESOURCE_EXHAUSTED", "TIMEOUT");
  static final Set<String> TRANSIENT_CODES = Set.of("UNAVAILABLE", "TIMEOUT", "RESOURCE_EXHAUSTED");

  private Errors() {}

  static RedisException of(Throwable error) {
    if (error instanceof CompletionException) return of(error.getCause());
    if (error instanceof Error fatal) throw fatal;
    if (error instanceof SeqError && error instanceof RedisException coded) return coded;
    if (error instanceof TimeoutException || error instanceof RedisCommandTimeoutException)
      return new Failed("TIMEOUT", "the node did not reply in time", error);
    String code = codeOfReplyIn(error);
    if (error instanceof RedisLoadingException) return new Loading(code, error.getMessage(), error);
    if (error instanceof RedisCommandExecutionException)
      return new Refused(code, error.getMessage(), error);
    if (error instanceof RedisConnectionException)
      return new NotConnected(code, error.getMessage(), error.getCause());
    return new Failed(code, "the connection failed: " + error, error);
  }

  /** Returns the error of a batch for one of its callers, with that caller's stack. */
  static RuntimeException copyOf(Throwable error) {
    String message = error.getMessage();
    return switch (error) {
      case WrongCluster _ -> new WrongCluster(message);
      case NotConnected it -> new NotConnected(it.code(), message, it.getCause());
      case Loading it -> new Loading(it.code(), message, it.getCause());
      case Refused it -> new Refused(it.code(), message, it.getCause());
      case Failed it -> new Failed(it.code(), message, it.getCause());
      case RuntimeException it -> it;
      default -> of(error);
    };
  }

  /** Returns whether the same command may succeed later. */
  static boolean isTransient(RedisException error) {
    return error instanceof SeqError coded && TRANSIENT_CODES.contains(coded.code());
  }

  /** Returns whether the handshake or INFO was rejected in words that seqsvr never uses. */
  static boolean isFromRedis(Throwable error) {
    if (error instanceof RedisCommandExecutionException)
      return REDIS_REFUSAL.matcher(String.valueOf(error.getMessage())).lookingAt();
    return error != null && isFromRedis(error.getCause());
  }

  /** Returns whether INFO was rejected in the words of a test double that does not have it. */
  static boolean isUnsupported(Throwable error) {
    return codeOfReplyIn(error).equals("PROTOCOL")
        && !isFromRedis(error)
        && UNSUPPORTED.matcher(error.getMessage()).find();
  }

  static IllegalArgumentException invalid(String message) {
    return new Invalid("INVALID_ARGUMENT", message, null);
  }

  /** Names the device's argument in an error from checking it, or from asking about its counter. */
  static RuntimeException withArgument(String argument, RuntimeException error) {
    if (error instanceof Follower.CursorAheadException ahead) ahead.argument = "cursor";
    if (!"INVALID_ARGUMENT".equals(SeqError.codeOf(error))) return error;
    if (error instanceof Refused refused) refused.argument = argument;
    if (error instanceof Invalid invalid) invalid.argument = argument;
    return error;
  }

  /**
   * Adds the id to the errors of a feed's own rules and limits. It makes a copy, because devices
   * share the error of a shared read or a raise.
   */
  static RuntimeException naming(String idJson, RuntimeException error) {
    if (!(error instanceof SeqError coded) || !NAMED_CODES.contains(coded.code())) return error;
    String message = error.getMessage() + " (in the feed of " + Texts.printable(idJson) + ")";
    if (error instanceof Invalid invalid && invalid.argument == null)
      return new Invalid(coded.code(), message, error);
    return error.getClass() == Failed.class ? new Failed(coded.code(), message, error) : error;
  }

  /** Looks through the causes, because Lettuce wraps an error reply to its handshake. */
  private static String codeOfReplyIn(Throwable error) {
    if (error == null) return "UNAVAILABLE";
    if (!(error instanceof RedisCommandExecutionException)) return codeOfReplyIn(error.getCause());
    String reply = String.valueOf(error.getMessage());
    Matcher code = CODE.matcher(reply);
    if (reply.startsWith("LOADING"))
      return reply.startsWith("LOADING TIMEOUT:") ? "TIMEOUT" : "UNAVAILABLE";
    if (reply.startsWith("TRYAGAIN")) return "RESOURCE_EXHAUSTED";
    return code.lookingAt() ? code.group(1) : "PROTOCOL";
  }

  static class Failed extends RedisException implements SeqError {
    private static final long serialVersionUID = 1;
    private final String code;

    Failed(String code, String message, Throwable cause) {
      super(message, cause);
      this.code = code;
    }

    @Override
    public String code() {
      return code;
    }
  }

  /** The visibility check gave no answer, and the records may be committed. */
  static final class FailedCheck extends Failed {
    private static final long serialVersionUID = 1;

    FailedCheck(String code, String message, Throwable cause) {
      super(code, message, cause);
    }
  }

  static final class Refused extends RedisCommandExecutionException implements SeqError {
    private static final long serialVersionUID = 1;
    private final String code;
    String argument;

    Refused(String code, String message, Throwable cause) {
      super(message, cause);
      this.code = code;
    }

    @Override
    public String code() {
      return code;
    }
  }

  static final class Loading extends RedisLoadingException implements SeqError {
    private static final long serialVersionUID = 1;
    private final String code;

    Loading(String code, String message, Throwable cause) {
      super(message, cause);
      this.code = code;
    }

    @Override
    public String code() {
      return code;
    }
  }

  static class NotConnected extends RedisConnectionException implements SeqError {
    private static final long serialVersionUID = 1;
    private final String code;

    NotConnected(String code, String message, Throwable cause) {
      super(message, cause);
      this.code = code;
    }

    @Override
    public String code() {
      return code;
    }
  }

  static final class WrongCluster extends NotConnected {
    private static final long serialVersionUID = 1;

    WrongCluster(String message) {
      super("UNAVAILABLE", message, null);
    }
  }

  static final class Invalid extends IllegalArgumentException implements SeqError {
    private static final long serialVersionUID = 1;
    private final String code;
    String argument;

    Invalid(String code, String message, Throwable cause) {
      super(message, cause);
      this.code = code;
    }

    @Override
    public String code() {
      return code;
    }
  }
}
