package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static seqsvr.FeedRuntime.errorOf;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import seqsvr.Connection.Command;

/** Asks the owners of a feed's counters for their numbers. It runs on the event loop. */
final class Owners {
  /** How many counters one SEQ.STABLE may name. */
  static final int QUESTIONS_MAX = 1_000;

  record Question(Counter counter, long cursor) {}

  /**
   * The stable number or the cursor, whichever is higher, and the counter's highest number. They
   * are valid only if the error is null. {@code heard} is null if the node has sent no row.
   */
  record Answer(long upTo, long latest, Stability heard, RuntimeException error) {
    static Answer failed(Throwable error) {
      var failure = Follower.CursorAheadException.ifOutOfRange(errorOf(error));
      return new Answer(0, 0, null, Errors.withArgument("id", failure));
    }
  }

  /**
   * One command, with a cursor for each of its counters, which are of one kind. The resends end at
   * the deadline, or once {@code caller} is done.
   */
  private record Request(Map<Counter, Long> cursors, Deadline deadline, Future<?> caller) {}

  private final SeqClient client;
  private final EventLoop loop;
  private int requestCount;

  Owners(SeqClient client, EventLoop loop) {
    this.client = client;
    this.loop = loop;
  }

  /** Fails like {@link SeqClient#stable(Counter, long)}. */
  CompletableFuture<Answer> ask(Question question, Deadline deadline, Future<?> caller) {
    return askTogether(new Request(Map.of(question.counter, question.cursor), deadline, caller))
        .thenApply(answers -> answers.get(question.counter))
        .exceptionally(Answer::failed)
        .thenCompose(it -> it.error == null ? completedFuture(it) : failedFuture(it.error));
  }

  /**
   * Answers up to QUESTIONS_MAX questions about valid counters with canonical names, usually with
   * one command for each kind.
   *
   * <p>A reply names only counters, so a command has each counter once, with its lowest cursor. The
   * answer also holds for the higher cursors that the counter has reached. The others are asked
   * again, because only the owner can reject them.
   */
  CompletableFuture<Map<Question, Answer>> askAll(List<Question> questions, Future<?> caller) {
    return askRest(questions, new HashMap<>(), caller);
  }

  private CompletableFuture<Map<Question, Answer>> askRest(
      List<Question> questions, Map<Question, Answer> answers, Future<?> caller) {
    var rest = questions.stream().filter(it -> !answers.containsKey(it)).toList();
    if (rest.isEmpty() || caller.isDone()) return completedFuture(answers);
    boolean isUid = rest.getFirst().counter.isUid();
    var asked = rest.stream().filter(it -> it.counter.isUid() == isUid).toList();
    var lowest = new HashMap<Counter, Long>();
    for (var question : asked) lowest.merge(question.counter, question.cursor, Math::min);
    return askTogether(new Request(lowest, client.deadline(), caller))
        .handle((replies, error) -> {
          Answer failure = error == null ? null : Answer.failed(error);
          for (var question : asked) {
            Answer reply = error == null ? replies.get(question.counter) : failure;
            if (reply.error == null && question.cursor > Math.max(reply.upTo, reply.latest))
              continue;
            long upTo = Math.max(question.cursor, reply.upTo);
            answers.put(question, new Answer(upTo, reply.latest, reply.heard, reply.error));
          }
          return rest;
        })
        .thenCompose(left -> askRest(left, answers, caller));
  }

  private CompletableFuture<Map<Counter, Answer>> askTogether(Request request) {
    if (requestCount >= FeedRuntime.WAITING_MAX)
      return FeedRuntime.exhausted(requestCount + " requests already wait for seqsvr");
    String kind = request.cursors.keySet().iterator().next().kind();
    var words = new ArrayList<>(List.of("EARLY", "WITHRECENT", kind));
    request.cursors.forEach(
        (counter, cursor) -> words.addAll(List.of(counter.name(), Long.toString(cursor), "0")));
    var call = new AsyncCall(client.gateway, loop, Command.STABLE, words, request.deadline);
    requestCount += 1;
    return call.start(request.caller)
        .whenComplete((rows, error) -> requestCount -= 1)
        .thenApply(rows -> answersOf(rows, request.cursors));
  }

  /**
   * No owner holds the token 0, so with EARLY, a counter without a row stands at its cursor. The
   * exception is a counter whose owner is down, which it is safe to treat in the same way.
   */
  private Map<Counter, Answer> answersOf(List<?> rows, Map<Counter, Long> cursors) {
    var answers = new HashMap<Counter, Answer>();
    cursors.forEach(
        (counter, cursor) -> answers.put(counter, new Answer(cursor, cursor, null, null)));
    Counter first = cursors.keySet().iterator().next();
    for (Object item : rows) {
      List<?> row = (List<?>) item;
      var counter = cursors.size() == 1 ? first : new Counter(first.isUid(), (String) row.get(0));
      if (!cursors.containsKey(counter))
        throw new Errors.Failed("PROTOCOL", "unexpected row for SEQ.STABLE: " + row, null);
      answers.put(counter, answerOf(row, cursors.get(counter)));
    }
    return answers;
  }

  private Answer answerOf(List<?> row, long cursor) {
    try {
      long upTo = Math.max(cursor, StableRows.upToOf(row));
      if (!(row.getLast() instanceof List<?> ranges))
        return Answer.failed(
            new Errors.Failed("PROTOCOL", "no ranges in the reply to SEQ.STABLE: " + row, null));
      var words = new ArrayList<Object>(row.subList(1, 3));
      for (Object range : ranges) words.addAll((List<?>) range);
      var heard = Stability.parse(words, client.clock.now().monotonicMs());
      return new Answer(upTo, heard.latest(), heard, null);
    } catch (Errors.Refused error) {
      return Answer.failed(error);
    }
  }
}
