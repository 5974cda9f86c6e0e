package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import seqsvr.Connection.Command;
import seqsvr.Pending.Outcome;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.Numbered;

/**
 * Numbers that readers do not pass until they are settled or cancelled, or until they expire. If
 * you do not know whether the record was committed, call neither method and write it again.
 */
public final class Reservation {
  private static final Pattern TICKET_HEAD = Pattern.compile("[\\w-]+\\.(\\d+):");

  final List<Counter> counters;
  final long lastsMs;
  private final SeqClient client;
  private final Clock.Time askedAt;
  private final String ticket;
  private final List<Long> seqs;

  Reservation(SeqClient client, List<Counter> counters, Clock.Time askedAt, List<?> reply) {
    this.client = client;
    this.counters = counters;
    this.askedAt = askedAt;
    ticket = (String) reply.get(0);
    var numbers = new Long[reply.size() - 1];
    Arrays.setAll(numbers, at -> Long.valueOf((String) reply.get(1 + at)));
    seqs = List.of(numbers);
    Matcher head = TICKET_HEAD.matcher(ticket);
    if (!head.lookingAt())
      throw new Errors.Failed(
          "PROTOCOL", "a ticket must begin with ID.LASTSMS, got " + ticket, null);
    lastsMs = Long.parseLong(head.group(1));
  }

  /** Returns the number of the first counter. */
  public long seq() {
    return seqs.getFirst();
  }

  /** Returns a number for each counter, in the order of the request. */
  public List<Long> seqs() {
    return seqs;
  }

  /** Returns the time that remains for the commit, or zero. */
  public Duration timeLeft() {
    return Duration.ofMillis(Math.max(0, lastsMs - elapsedMs()));
  }

  /**
   * Tells readers that the record is committed. Call it only AFTER the commit, or inside a scope or
   * Spring transaction, where it takes effect after the commit. If that commit is late, it throws
   * LateCommitException. In an after-commit hook, it is immediate.
   *
   * @throws SeqClient.LateException if readers may have passed the record. Reserve again, and save
   *     it under the new numbers.
   * @throws RedisException if no node answered within the timeout. The call may be repeated.
   */
  public void settle() {
    Scope scope = Scope.of(client);
    if ((scope != null || client.waitsForSpring()) && !Spring.isDirectlyInHook()) {
      defer(scope);
      return;
    }
    List<Counter> late = settleNow();
    if (!late.isEmpty()) throw new LateCommitException(numbersOf(late), null);
  }

  /**
   * Frees the numbers. Call it only if the record certainly does not exist, and never will. A
   * failure is only logged, because the reservation then expires by itself.
   */
  public void cancel() {
    cancel(client.deadline());
  }

  void cancel(Deadline deadline) {
    try {
      client.gateway.send(Command.CANCEL, List.of(ticket), deadline);
    } catch (RedisException error) {
      LOG.log(WARNING, "a cancel failed, so readers wait for the write timeout", error);
    }
  }

  void sendCancel() {
    client.gateway.send(Command.CANCEL, List.of(ticket), client.deadline());
  }

  /** Leaves the settle to the scope, or to Spring if that is null. Throws if no time is left. */
  void defer(Scope scope) {
    var pending = new Pending(this, isOverdue() ? Outcome.FAILED : Outcome.SUCCEEDED);
    if (scope == null) SpringTransaction.holdSettle(pending);
    else scope.hold(pending);
    if (pending.isSaved()) return;
    if (scope != null && scope.isInOpenTransaction()) throw new SeqClient.ExpiredException(this);
    throw SeqClient.LateException.beforeCommit(numbers());
  }

  /** Returns the counters that were late. The visibility check does not count as elapsed time. */
  List<Counter> settleNow() {
    long elapsedMs = elapsedMs();
    requireVisible();
    return sendSettle(elapsedMs);
  }

  void requireVisible() {
    if (client.visibility != null) client.visibility.require(numbers());
  }

  /** Returns the counters that were late. {@code elapsedMs} must be measured after the commit. */
  List<Counter> sendSettle(long elapsedMs) {
    var words = List.of(ticket, Long.toString(elapsedMs));
    List<?> names = client.gateway.send(Command.SETTLE, words, client.deadline());
    if (names.isEmpty()) return List.of();
    var late =
        counters.stream().distinct().filter(it -> names.contains(it.canonicalName())).toList();
    // A name that is not recognized may stand for any of the counters.
    return late.stream().map(Counter::canonicalName).toList().containsAll(names) ? late : counters;
  }

  List<Numbered> numbers() {
    return numbersOf(counters);
  }

  List<Numbered> numbersOf(List<Counter> some) {
    return some.stream()
        .distinct()
        .map(it -> new Numbered(it, seqs.get(counters.indexOf(it))))
        .toList();
  }

  long elapsedMs() {
    return client.clock.now().msSince(askedAt);
  }

  boolean isOverdue() {
    return elapsedMs() >= lastsMs;
  }
}
