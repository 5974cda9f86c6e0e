package seqsvr;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.getSynchronizations;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;

import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.transaction.support.ResourceHolder;
import org.springframework.transaction.support.ResourceHolderSynchronization;
import org.springframework.transaction.support.TransactionSynchronization;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.Numbered;

/**
 * Settles the reservations of one Spring transaction after its commit. This class is loaded only if
 * Spring is present.
 *
 * <p>A rollback alone NEVER cancels: a save may have committed elsewhere, and Spring also reports a
 * rollback after a commit whose outcome is unknown.
 */
final class SpringTransaction implements TransactionSynchronization {
  private static final String UNOBSERVED =
      "Spring does not report the commit of a write in an after-commit hook or listener without"
          + " REQUIRES_NEW, or inside transactions of two databases";

  private final List<Pending> writes = new ArrayList<>();

  /** The calls of settle(). Their records may be committed elsewhere, so they prevent no commit. */
  private final List<Pending> settles = new ArrayList<>();

  private final List<Runnable> commitSteps = new ArrayList<>();
  private final long firstResourceCount = resourceCount();
  private RuntimeException failure;
  private boolean isOnlyResource;
  private boolean isCompleting;
  private boolean isCommitReported;
  private boolean isSettled;

  static void holdWrites(List<Pending> writes) {
    if (isSynchronizationActive()) current().writes.addAll(writes);
    else Pending.warnOfExpiry(UNOBSERVED);
  }

  static void holdSettle(Pending settle) {
    if (isSynchronizationActive()) current().settles.add(settle);
    else Pending.warnOfExpiry(UNOBSERVED);
  }

  /**
   * Runs a step before the application's hooks, if Spring reports a commit beyond doubt, and no
   * other resource has joined the transaction.
   */
  static void atCommit(Runnable step) {
    if (isSynchronizationActive()) current().commitSteps.add(step);
  }

  /** Spring suspends synchronizations with their transaction, so REQUIRES_NEW gets its own. */
  private static SpringTransaction current() {
    for (TransactionSynchronization other : getSynchronizations())
      if (other instanceof SpringTransaction ours && !ours.hasEnded()) return ours;
    var transaction = new SpringTransaction();
    registerSynchronization(transaction);
    // With the default order, the check follows the application's ordered hooks.
    registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void beforeCommit(boolean isReadOnly) {
            List<Numbered> late = overdue(transaction.writes);
            if (!late.isEmpty()) throw LateException.beforeCommit(late);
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
            throwFailure();
          }
        });
  }

  @Override
  public void afterCommit() {
    isCommitReported = true;
    isOnlyResource = !hasJoinedResource();
    // In a listener, Spring also calls this for a method that has only joined the finished
    // transaction. Only the status in afterCompletion shows whether anything was committed.
    if (Spring.databaseCount() <= 1 && !Spring.isInListener()) settleAll();
    else if (!overdue(held()).isEmpty()) failure = new LateCommitException(overdue(held()), null);
    if (!isCompleting) throwFailure();
  }

  /** Spring only logs an exception of this hook. */
  @Override
  public void afterCompletion(int status) {
    // JDBC commits a hook's statements when Spring resets the connection, which no callback
    // reports.
    boolean isObserved = hasEnded() && status != STATUS_UNKNOWN && Spring.databaseCount() <= 1;
    if (!isObserved) {
      boolean holdsAny = !writes.isEmpty() || !settles.isEmpty();
      if (holdsAny && (isCommitReported || status == STATUS_COMMITTED))
        Pending.warnOfExpiry(UNOBSERVED);
    } else if (status == STATUS_ROLLED_BACK) {
      Pending.settleAll(writes.stream().filter(Pending::isRolledBack).toList(), null);
    } else if (!isSettled) {
      settleAll();
    }
    throwFailure();
  }

  /** Spring commits a joined resource, such as an extended EntityManager, in a later hook. */
  private boolean hasJoinedResource() {
    return resourceCount() > firstResourceCount
        || getSynchronizations().stream().anyMatch(ResourceHolderSynchronization.class::isInstance);
  }

  private static long resourceCount() {
    return getResourceMap().values().stream().filter(ResourceHolder.class::isInstance).count();
  }

  private boolean hasEnded() {
    return isCompleting || isCommitReported;
  }

  private List<Pending> held() {
    return Stream.concat(writes.stream(), settles.stream()).toList();
  }

  private static List<Numbered> overdue(List<Pending> held) {
    return held.stream()
        .filter(it -> it.outcome() == Pending.Outcome.SUCCEEDED && it.reservation().isOverdue())
        .flatMap(it -> it.reservation().numbers().stream())
        .toList();
  }

  private void settleAll() {
    isSettled = true;
    if (isOnlyResource) commitSteps.forEach(Runnable::run);
    try {
      Pending.settleAll(held(), null);
    } catch (RuntimeException error) {
      failure = error;
    }
  }

  private void throwFailure() {
    RuntimeException error = failure;
    failure = null;
    if (error != null) throw error;
  }
}
