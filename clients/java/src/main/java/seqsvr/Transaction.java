package seqsvr;

import java.io.Flushable;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import seqsvr.Pending.Outcome;
import seqsvr.SeqClient.Begin;
import seqsvr.SeqClient.ExpiredException;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.RolledBack;
import seqsvr.SeqClient.TxOption;
import seqsvr.SeqClient.TxWork;

/** One call of transaction: a scope around begin, and a nested one for each run of the work. */
final class Transaction<Tx, Result, Failure extends Exception> {
  /** With a serialization failure or a deadlock, the database says that it did not commit. */
  private static final Set<String> ROLLBACK_STATES = Set.of("40001", "40P01");

  /** How many wrapped exceptions are searched for a SQLSTATE. */
  private static final int CAUSES_MAX = 8;

  private static final int RUNS_MAX = 5;
  private static final long REPEAT_BACKOFF_MS = 20;

  private static final String UNAWAITED = "begin must call run, and return only after it";

  /** Carries a checked exception through begin, because Spring would commit after one. */
  private static final class Unchecked extends RuntimeException {
    private static final long serialVersionUID = 1;

    Unchecked(Throwable cause) {
      super(cause);
    }
  }

  private final Scope outer;
  private final TxWork<Tx, Result, Failure> work;
  private final boolean waitsForSpring;
  private final boolean hasMark;
  private volatile RuntimeException settleError;
  private volatile Run last;
  private volatile boolean hasEnded;
  private boolean isRolledBack;

  private Transaction(SeqClient client, TxWork<Tx, Result, Failure> work, boolean hasMark) {
    this.hasMark = hasMark;
    this.outer = new Scope(client);
    this.work = work;
    this.waitsForSpring = client.waitsForSpring();
  }

  static <Tx, Result, Failure extends Exception> Result run(
      SeqClient client,
      Begin<Tx, Failure> begin,
      TxWork<Tx, Result, Failure> work,
      List<TxOption> options)
      throws Failure, InterruptedException {
    for (int count = 1; ; count++) {
      var transaction = new Transaction<>(client, work, options.contains(TxOption.HAS_MARK));
      boolean isOutermost = !transaction.waitsForSpring && !transaction.outer.isNested();
      try {
        return transaction.run(begin);
      } catch (Exception error) {
        boolean mayPass = error instanceof ExpiredException || isConflict(error, null);
        boolean mayRepeat =
            options.contains(TxOption.REPEATABLE) && isOutermost && count < RUNS_MAX;
        if (!mayRepeat || !mayPass || !transaction.isRolledBack) throw error;
      }
      Thread.sleep(ThreadLocalRandom.current().nextLong(REPEAT_BACKOFF_MS << (count - 1)));
    }
  }

  private Result run(Begin<Tx, Failure> begin) throws Failure, InterruptedException {
    try {
      outer.within(() -> {
        begin.around(this::runWork);
        return null;
      });
    } catch (Throwable error) {
      isRolledBack = provesRollback(error) && (last == null || !last.isSettled);
      throw fail(provesRollback(error) ? Outcome.ROLLED_BACK : Outcome.FAILED, error);
    }
    if (last != null && last.error != null) throw fail(Outcome.FAILED, last.error);
    if (last == null || !last.hasSucceeded) throw fail(Outcome.FAILED, Errors.invalid(UNAWAITED));
    try {
      end(Outcome.SUCCEEDED, last.result);
    } catch (LateCommitException late) {
      if (!hasMark) throw late;
    }
    if (settleError != null) throw settleError;
    return last.result;
  }

  private void runWork(Tx tx) {
    if (hasEnded) throw Errors.invalid(UNAWAITED);
    // If work that succeeded runs again, its COMMIT has failed, and may still take effect.
    if (last != null) last.end(last.error == null ? Outcome.FAILED : Outcome.ROLLED_BACK);
    Run run = new Run();
    last = run;
    if (!waitsForSpring && Spring.isInTransaction()) SpringTransaction.atCommit(run::settleIfLast);
    run.perform(tx);
  }

  private void end(Outcome outcome, Object result) {
    hasEnded = true;
    if (last != null) last.end(outcome);
    outer.finish(outcome, result);
  }

  /** Ends the scopes, and throws the error as the application threw it. */
  private RuntimeException fail(Outcome outcome, Throwable error) {
    if (error instanceof RolledBack rolledBack) rolledBack.isClaimed.set(true);
    end(outcome, null);
    if (settleError != null) { // A hook's error must not hide a late commit.
      settleError.addSuppressed(error);
      throw settleError;
    }
    // The error of an independent transaction would claim that this one has committed.
    if (error instanceof LateCommitException)
      throw new Errors.Failed("ABORTED", "another transaction in this one committed late", error);
    if (!(error instanceof Unchecked)) return rethrow(error);
    for (Throwable other : error.getSuppressed()) error.getCause().addSuppressed(other);
    return rethrow(error.getCause());
  }

  /** A wrapper around the work's error, or a suppressed one, may report a failed ROLLBACK. */
  private boolean provesRollback(Throwable error) {
    Throwable ofWork = last == null ? null : last.error;
    if (error == ofWork) return error.getSuppressed().length == last.suppressedCount;
    return error instanceof RolledBack || isConflict(error, ofWork);
  }

  /** Recognises a serialization failure, which the mark also reports, and a deadlock. */
  private static boolean isConflict(Throwable error, Throwable until) {
    Throwable next = error;
    for (int depth = 0; depth < CAUSES_MAX && next != null && next != until; depth++) {
      if (next instanceof SQLException sql
          && ROLLBACK_STATES.contains(String.valueOf(sql.getSQLState()))) return true;
      next = next.getCause();
    }
    return false;
  }

  /** JPA's sessions have a method flush, but are not Flushable. */
  private static void flush(Object tx) throws Throwable {
    try {
      if (tx instanceof Flushable session) session.flush();
      else if (tx != null) {
        Method method = tx.getClass().getMethod("flush");
        if (method.trySetAccessible()) method.invoke(tx);
      }
    } catch (NoSuchMethodException nothingToFlush) {
      return;
    } catch (InvocationTargetException error) {
      throw error.getCause();
    }
  }

  @SuppressWarnings("unchecked")
  private static <T extends Throwable> RuntimeException rethrow(Throwable error) throws T {
    throw (T) error;
  }

  /** One run of the work. Its scope stays open until begin shows what became of it. */
  private final class Run {
    final Attempt attempt = new Attempt();
    final Scope scope = outer.nest(attempt);
    Result result;
    int suppressedCount;
    volatile boolean hasSucceeded;
    volatile boolean isSettled;
    volatile Throwable error;

    void perform(Tx tx) {
      Scope before = Scope.CURRENT.get();
      Scope.CURRENT.set(scope);
      try {
        result = work.run(tx);
        attempt.awaitWrites();
        flush(tx);
        attempt.awaitWrites();
        if (hasEnded) throw Errors.invalid(UNAWAITED);
        hasSucceeded = true;
      } catch (Throwable thrown) {
        attempt.stop();
        boolean isChecked = !(thrown instanceof RuntimeException || thrown instanceof Error);
        suppressedCount = isChecked ? 0 : thrown.getSuppressed().length;
        error = isChecked ? new Unchecked(thrown) : thrown;
        throw rethrow(error);
      } finally {
        Scope.CURRENT.set(before);
      }
    }

    /** Settles at Spring's commit, unless begin may have another transaction open around that. */
    void settleIfLast() {
      boolean isInnermost = Scope.CURRENT.get() == outer;
      if (!hasSucceeded || !isInnermost || !Spring.isTemplateTheBegin()) return;
      end(Outcome.SUCCEEDED);
      isSettled = true;
      try {
        outer.settleHeld(result);
      } catch (RuntimeException error) {
        if (!hasMark || !(error instanceof LateCommitException)) settleError = error;
      }
    }

    void end(Outcome outcome) {
      if (isSettled) return;
      if (outcome != Outcome.SUCCEEDED) attempt.stop();
      scope.finish(outcome, null);
    }
  }
}
