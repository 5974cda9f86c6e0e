package seqsvr;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import seqsvr.Pending.Outcome;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.RolledBack;

/**
 * One call of write. It reserves, saves and settles, and if repeatable does so until no counter is
 * late.
 */
final class Write<Failure extends Exception> {
  private static final int ROUNDS_MAX = 5;
  private static final long NEW_WAIT_MAX_MS = 5_000;
  private static final long REPEAT_WAIT_MAX_MS = 600_000;
  private static final ThreadLocal<Boolean> IS_IN_SAVE = ThreadLocal.withInitial(() -> false);

  /** A save that may be interrupted while it waits for a future. */
  interface Save<Failure extends Exception> {
    void save(List<Long> seqs) throws Failure, InterruptedException;
  }

  private final SeqClient client;
  private final Scope scope;
  private final Attempt.WatchedWrite watched;
  private final List<Counter> counters;
  private final Save<Failure> save;
  private final Map<Counter, Long> seqs = new HashMap<>();

  /** Whether the last save has certainly used up its time, even if the wall clock has jumped. */
  private boolean isTimeOver;

  Write(SeqClient client, List<Counter> counters, Save<Failure> save) {
    this.client = client;
    this.scope = Scope.of(client);
    this.watched = new Attempt.WatchedWrite(scope == null ? List.of() : scope.attempts);
    this.counters = counters;
    this.save = save;
  }

  /** {@code resultOf} turns the numbers into what the caller gets, also with a late commit. */
  <Result> Result run(Function<List<Long>, Result> resultOf) throws Failure, InterruptedException {
    watched.begin();
    try {
      runRounds(resultOf);
      watched.end(null);
      return resultOf.apply(seqsInOrder());
    } catch (Throwable error) {
      watched.end(error);
      throw error;
    }
  }

  private void runRounds(Function<List<Long>, ?> resultOf) throws Failure, InterruptedException {
    if (client.waitsForSpring() && Spring.isInFinishedSession())
      throw Errors.invalid(
          "a write in an after-commit hook or listener needs REQUIRES_NEW around it, because JPA"
              + " would save nothing: if its callback commits by itself, use independent()");
    if (scope != null) scope.admit(counters.size());
    Reservation first = reserveAndSave(counters, false);
    List<Counter> late = settle(first);
    if (!late.isEmpty() && !client.isRepeatable)
      throw new LateCommitException(first.numbersOf(late), resultOf.apply(seqsInOrder()));
    for (int round = 1; !late.isEmpty(); round++) {
      if (round == ROUNDS_MAX) throw new LateException(late + " was late five times", null);
      client.delays.noteLateRecord(late.getFirst());
      try {
        late = settle(reserveAndSave(late, true));
      } catch (Exception error) {
        if (error instanceof InterruptedException) Thread.currentThread().interrupt();
        // RolledBack would deny the commit of the first round.
        throw new LateException(late + " was late, and storing it again failed", error);
      }
    }
  }

  private Reservation reserveAndSave(List<Counter> due, boolean isRepeat)
      throws Failure, InterruptedException {
    Deadline deadline = client.deadline();
    Reservation reservation = null;
    isTimeOver = false;
    boolean isInScope = scope != null || Scope.CURRENT.get() != null;
    boolean isNested = isInScope || IS_IN_SAVE.get() || Spring.isInTransaction();
    try (var permit = client.limiter.request(isRepeat, isNested)) {
      permit.await(
          isRepeat ? Deadline.inMs(REPEAT_WAIT_MAX_MS) : deadline.atMostMs(NEW_WAIT_MAX_MS));
      var call = new ReserveCall(client, due, isRepeat ? client.deadline() : deadline);
      reservation = watched.admit(call.run());
      if (Thread.interrupted()) {
        reservation.cancel();
        throw new InterruptedException();
      }
      for (int at = 0; at < due.size(); at++) seqs.put(due.get(at), reservation.seqs().get(at));
      runSave(permit, reservation.lastsMs);
      return reservation;
    } catch (Throwable error) {
      if (reservation == null) throw error;
      var pending = new Pending(reservation, Outcome.of(error));
      if (scope != null) scope.hold(pending);
      // After any other error the record may still be committed, so the reservation must expire.
      // Once it has, a cancel only shows the owner that this writer was slow, and not dead.
      else if (error instanceof RolledBack || isTimeOver) reservation.cancel();
      throw error;
    }
  }

  private void runSave(WriteLimiter.Permit permit, long lastsMs)
      throws Failure, InterruptedException {
    boolean wasInSave = IS_IN_SAVE.get();
    boolean hasThrown = true;
    long startMs = client.clock.now().monotonicMs();
    IS_IN_SAVE.set(true);
    try {
      save.save(seqsInOrder());
      hasThrown = false;
    } finally {
      IS_IN_SAVE.set(wasInSave);
      long tookMs = client.clock.now().monotonicMs() - startMs;
      isTimeOver = tookMs >= lastsMs;
      permit.report(tookMs, lastsMs, hasThrown);
    }
  }

  /** Settles now or with the open transaction, and returns the counters that are already late. */
  private List<Counter> settle(Reservation reservation) {
    if (scope != null) {
      reservation.defer(scope);
      return List.of();
    }
    if (!client.waitsForSpring()) return reservation.settleNow();
    boolean isOverdue = reservation.isOverdue();
    boolean isReplaced = isOverdue && client.isRepeatable;
    var pending = new Pending(reservation, isReplaced ? Outcome.REPLACED : Outcome.SUCCEEDED);
    SpringTransaction.holdWrites(List.of(pending));
    // Spring refuses the commit too, in case the caller ignores this error.
    if (isOverdue && !isReplaced) throw LateException.beforeCommit(reservation.numbers());
    return isReplaced ? reservation.counters : List.of();
  }

  private List<Long> seqsInOrder() {
    if (counters.size() == 1) return List.of(seqs.get(counters.getFirst()));
    return counters.stream().map(seqs::get).toList();
  }
}
