package seqsvr;

import static seqsvr.FeedRuntime.errorOf;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import seqsvr.Connection.Command;

/** Asks the owners of a feed's counters for their numbers. */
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

  private final SeqClient client;
  private final AtomicInteger requestCount = new AtomicInteger();

  Owners(SeqClient client) {
    this.client = client;
  }

  /** Fails like {@link SeqClient#stable(Counter, long)}. */
  Answer ask(Question question, Waiter waiter) throws InterruptedException {
    var answers = askTogether(Map.of(question.counter, question.cursor), waiter);
    Answer answer = answers.get(question.counter);
    if (answer.error != null) throw answer.error;
    return answer;
  }

  /**
   * Answers up to QUESTIONS_MAX questions about valid counters with canonical names, usually with
   * one command for each kind.
   *
   * <p>A reply names only counters, so a command has each counter once, with its lowest cursor. The
   * answer also holds for the higher cursors that the counter has reached. The others are asked
   * again, because only the owner can reject them.
   */
  Map<Question, Answer> askAll(List<Question> questions, Waiter waiter)
      throws InterruptedException {
    var answers = new HashMap<Question, Answer>();
    for (var rest = new ArrayList<>(questions);
        !rest.isEmpty();
        rest.removeIf(answers::containsKey)) {
      boolean isUid = rest.getFirst().counter.isUid();
      var asked = rest.stream().filter(it -> it.counter.isUid() == isUid).toList();
      var lowest = new HashMap<Counter, Long>();
      for (var question : asked) lowest.merge(question.counter, question.cursor, Math::min);
      Map<Counter, Answer> replies = askTogether(lowest, waiter);
      for (var question : asked) {
        Answer reply = replies.get(question.counter);
        if (reply.error == null && question.cursor > Math.max(reply.upTo, reply.latest)) continue;
        long upTo = Math.max(question.cursor, reply.upTo);
        answers.put(question, new Answer(upTo, reply.latest, reply.heard, reply.error));
      }
    }
    return answers;
  }

  /**
   * Asks about counters of one kind in one command, whose failure is the answer to each. The
   * command has a thread of its own, because nothing can interrupt its wait for a reply.
   */
  private Map<Counter, Answer> askTogether(Map<Counter, Long> cursors, Waiter waiter)
      throws InterruptedException {
    Deadline deadline = client.deadline();
    return waiter.call(() -> {
      try {
        return answersOf(send(cursors, deadline, waiter), cursors);
      } catch (RuntimeException error) {
        Answer failure = Answer.failed(error);
        return cursors.keySet().stream().collect(Collectors.toMap(it -> it, _ -> failure));
      }
    });
  }

  /** The resends end at the deadline, or with the call. */
  private List<?> send(Map<Counter, Long> cursors, Deadline deadline, Waiter waiter) {
    String kind = cursors.keySet().iterator().next().kind();
    var words = new ArrayList<>(List.of("EARLY", "WITHRECENT", kind));
    cursors.forEach(
        (counter, cursor) -> words.addAll(List.of(counter.name(), Long.toString(cursor), "0")));
    try {
      if (requestCount.getAndIncrement() >= FeedRuntime.WAITING_MAX)
        throw FeedRuntime.exhausted(FeedRuntime.WAITING_MAX + " requests already wait for seqsvr");
      return Gateway.retry(
          deadline,
          () -> {
            if (waiter.reason() != null) throw new CancellationException();
            return client.gateway.sendOnce(Command.STABLE, words, deadline, 0);
          });
    } finally {
      requestCount.decrementAndGet();
    }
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
