package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.util.ArrayList;
import java.util.List;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.Numbered;
import seqsvr.SeqClient.RolledBack;

/** A reservation that waits for the end of a scope or of a Spring transaction. */
record Pending(Reservation reservation, Outcome outcome) {
  /** How a save or a scope has ended. */
  enum Outcome {
    SUCCEEDED,
    /** It may be late, because the record was saved again under a newer number. */
    REPLACED,
    /** The record may still be committed, so its reservation must expire. */
    FAILED,
    ROLLED_BACK;

    /** RolledBack proves a rollback only to the first save or scope that asks. */
    static Outcome of(Throwable error) {
      return error instanceof RolledBack it && !it.isClaimed.getAndSet(true) ? ROLLED_BACK : FAILED;
    }
  }

  boolean isSaved() {
    return outcome == Outcome.SUCCEEDED || outcome == Outcome.REPLACED;
  }

  boolean isRolledBack() {
    return outcome == Outcome.ROLLED_BACK;
  }

  /** Settles or cancels each reservation after the transaction, and only then reports late ones. */
  static void settleAll(List<Pending> all, Object result) {
    long[] elapsedMs = all.stream().mapToLong(it -> it.reservation.elapsedMs()).toArray();
    for (Pending pending : all) if (pending.isSaved()) pending.reservation.requireVisible();
    List<Numbered> late = new ArrayList<>();
    boolean isReachable = true;
    for (int at = 0; at < all.size(); at++) {
      Pending pending = all.get(at);
      Reservation reservation = pending.reservation;
      // Without an answer from the owner, the writer's own clocks decide.
      List<Counter> verdict =
          elapsedMs[at] < reservation.lastsMs ? List.of() : reservation.counters;
      try {
        if (isReachable && pending.isRolledBack()) reservation.sendCancel();
        if (isReachable && pending.isSaved()) verdict = reservation.sendSettle(elapsedMs[at]);
      } catch (RedisException error) {
        LOG.log(WARNING, "a settle or cancel failed, so readers wait for the write timeout", error);
        // An outage must not cost the caller one timeout for each record.
        isReachable = !Errors.isTransient(error);
      }
      if (pending.outcome == Outcome.SUCCEEDED) late.addAll(reservation.numbersOf(verdict));
    }
    if (!late.isEmpty()) throw new LateCommitException(late, result);
  }

  static void warnOfExpiry(String reason) {
    String advice = "use SeqClient.independent() for work that commits by itself";
    LOG.log(WARNING, reason + ", so readers wait for the write timeout; " + advice);
  }
}
