package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import seqsvr.SeqClient.LateException;

/**
 * Settles the reservations of one Spring transaction after its commit. No other class refers to
 * Spring, and this one is loaded only if Spring is present.
 *
 * <p>A rollback NEVER cancels: a store may have committed elsewhere, and Spring also reports a
 * rollback after a commit whose outcome is unknown.
 */
final class SpringTransaction implements TransactionSynchronization {
  /** A replaced round may be late, because its record was stored again under a newer number. */
  private record Round(Reservation reservation, boolean isReplaced) {}

  private final List<Round> rounds = new ArrayList<>();
  private final List<Counter> late = new ArrayList<>();
  private boolean isCompleting;
  private boolean isSettled;

  static boolean isOpen() {
    return isActualTransactionActive();
  }

  static void settleAfterCommit(Reservation reservation, boolean isReplaced) {
    if (isSynchronizationActive()) current().rounds.add(new Round(reservation, isReplaced));
    else warnOfExpiry("after the end of its transaction");
  }

  /** Spring suspends synchronizations with their transaction, so REQUIRES_NEW gets its own. */
  private static SpringTransaction current() {
    for (TransactionSynchronization other : getSynchronizations())
      if (other instanceof SpringTransaction ours && !ours.isSettled) return ours;
    var transaction = new SpringTransaction();
    registerSynchronization(transaction);
    // With the default order, the check follows the application's ordered hooks.
    registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean isReadOnly) {
            transaction.requireTimeLeft();
          }
        });
    return transaction;
  }

  /** Settles first, so that a slow hook of the application cannot make a record late. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void beforeCompletion() {
    isCompleting = true;
    // The error is thrown last, because Spring skips the afterCommit hooks behind one that throws.
    registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            throwIfLate();
          }
        });
  }

  @Override
  public void afterCommit() {
    settleAll();
    if (!isCompleting) throwIfLate();
  }

  @Override
  public void afterCompletion(int status) {
    if (status != STATUS_COMMITTED || isSettled) return;
    // Either an earlier afterCommit hook has thrown, or such a hook made these writes. JDBC commits
    // a hook's statements only when Spring resets the connection, which no callback reports.
    if (isCompleting) {
      settleAll();
      throwIfLate();
    } else {
      warnOfExpiry("after the end of its transaction");
    }
  }

  private void requireTimeLeft() {
    for (Round round : rounds) {
      if (round.isReplaced || !round.reservation.isOverdue()) continue;
      String rule = "a transaction must commit within " + round.reservation.lastsMs + " ms";
      throw new LateException(rule + " of its write to " + round.reservation.counters, null);
    }
  }

  private void settleAll() {
    isSettled = true;
    long[] elapsedMs = rounds.stream().mapToLong(it -> it.reservation.elapsedMs()).toArray();
    boolean maySettle = !isAnotherDatabaseOpen();
    if (!maySettle) warnOfExpiry("inside the transactions of two databases");
    for (int at = 0; at < rounds.size(); at++) {
      Reservation reservation = rounds.get(at).reservation;
      // Without an answer from the owner, the writer's own clocks decide.
      List<Counter> verdict =
          elapsedMs[at] < reservation.lastsMs ? List.of() : reservation.counters;
      try {
        if (maySettle) verdict = reservation.settle(elapsedMs[at]);
      } catch (RedisException error) {
        LOG.log(WARNING, "a settle failed, so readers wait for the write timeout", error);
        // An outage must not cost the caller one timeout for each record.
        maySettle = !Errors.isTransient(error);
      }
      if (!rounds.get(at).isReplaced) late.addAll(verdict);
    }
  }

  /**
   * An outer transaction of another manager keeps its connection bound, and may hold the record.
   */
  private static boolean isAnotherDatabaseOpen() {
    return getResourceMap().keySet().stream().filter(DataSource.class::isInstance).count() > 1;
  }

  private void throwIfLate() {
    if (!late.isEmpty())
      throw new LateException(late + " was committed late, so write it again", null);
  }

  private static void warnOfExpiry(String where) {
    LOG.log(
        WARNING,
        "a write ran "
            + where
            + ", so its commit cannot be observed and readers wait for the write timeout; if the"
            + " store commits by itself, use SeqClient.independent()");
  }
}
