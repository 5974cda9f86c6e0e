package seqsvr;

import static java.util.concurrent.CompletableFuture.failedFuture;
import static seqsvr.FeedRuntime.errorOf;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import seqsvr.Connection.Command;

/** Asks the owners of a feed's counters for their numbers. It runs on the event loop. */
final class Owners {
  /** The value of {@code latest} if the server does not tell it. */
  static final long UNKNOWN = -1;

  /** After a server has shown that it lacks EARLY, the feed leaves that out for this long. */
  private static final long WITHOUT_EARLY_MS = 60_000;

  private static final Set<String> REFUSALS = Set.of("INVALID_ARGUMENT", "UNSUPPORTED", "PROTOCOL");

  /** The stable number or the cursor, whichever is higher, and the counter's highest number. */
  record Answer(long upTo, long latest) {}

  /** The resends end at the deadline, or once {@code caller} is done. */
  record Question(Counter counter, long cursor, Deadline deadline, Future<?> caller) {}

  private final Gateway gateway;
  private final EventLoop loop;
  private Deadline nextEarly = Deadline.inMs(0);
  private int questionCount;

  Owners(Gateway gateway, EventLoop loop) {
    this.gateway = gateway;
    this.loop = loop;
  }

  /** Fails like {@link SeqClient#stable(Counter, long)}. */
  CompletableFuture<Answer> ask(Question question) {
    if (questionCount >= FeedRuntime.WAITING_MAX)
      return FeedRuntime.exhausted(questionCount + " requests already wait for seqsvr");
    if (!nextEarly.hasPassed()) return send(question, false);
    return send(question, true).exceptionallyCompose(error -> askWithoutEarly(question, error));
  }

  /** Only an answer proves that the server refused EARLY, and not the counter. */
  private CompletableFuture<Answer> askWithoutEarly(Question question, Throwable error) {
    if (!(errorOf(error) instanceof Errors.Refused refusal && REFUSALS.contains(refusal.code())))
      return failedFuture(error);
    var answer = send(question, false);
    answer.thenRun(() -> nextEarly = Deadline.inMs(WITHOUT_EARLY_MS));
    return answer;
  }

  private CompletableFuture<Answer> send(Question question, boolean isEarly) {
    String kind = question.counter.kind();
    String name = question.counter.name();
    String cursor = Long.toString(question.cursor);
    var words =
        isEarly
            ? List.of("EARLY", kind, name, cursor, "0")
            : List.of("BLOCK", "0", kind, name, cursor);
    var call = new AsyncCall(gateway, loop, Command.STABLE, words, question.deadline);
    questionCount += 1;
    return call.start(question.caller)
        .handle(
            (rows, error) -> {
              questionCount -= 1;
              if (error == null) return answerOf(rows, question.cursor, isEarly);
              var failure = Follower.CursorAheadException.ifOutOfRange(errorOf(error));
              throw Errors.withArgument("id", failure);
            });
  }

  /** No owner holds the token 0, so an empty reply to EARLY means that latest is the cursor. */
  private Answer answerOf(List<?> rows, long cursor, boolean isEarly) {
    if (rows.isEmpty()) return new Answer(cursor, isEarly ? cursor : UNKNOWN);
    List<?> row = (List<?>) rows.get(0);
    long upTo = Math.max(cursor, Long.parseLong((String) row.get(1)));
    if (row.size() > 2) return new Answer(upTo, Long.parseLong((String) row.get(2)));
    if (isEarly) nextEarly = Deadline.inMs(WITHOUT_EARLY_MS);
    return new Answer(upTo, UNKNOWN);
  }
}
