package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import seqsvr.SeqClient.Numbered;
import seqsvr.SeqClient.VisibilityCheck;

/** Runs the application's visibility check on its own threads, which no transaction is bound to. */
final class Visibility {
  static final int RUNNING_MAX = 8;

  /** A check beyond this many is dropped, and so times out. */
  private static final int WAITING_MAX = 10_000;

  private static final long LIMIT_MS = 2_000;
  private static final String INVISIBLE =
      "%s is not visible to another connection, so nothing was settled; the likely causes are a"
          + " transaction outside client.transaction, a task that was not awaited, or a query that"
          + " never ran";

  private final VisibilityCheck check;
  private final ThreadPoolExecutor threads =
      new ThreadPoolExecutor(
          RUNNING_MAX,
          RUNNING_MAX,
          LIMIT_MS,
          MILLISECONDS,
          new LinkedBlockingQueue<>(WAITING_MAX),
          Gateway.daemonThreads("seqsvr-visibility"),
          new ThreadPoolExecutor.DiscardPolicy());

  Visibility(VisibilityCheck check) {
    this.check = check;
    threads.allowCoreThreadTimeOut(true);
  }

  void require(List<Numbered> records) {
    boolean isInterrupted = false;
    try {
      for (int at = 0; at < records.size(); ) {
        try {
          requireBatch(records.subList(at, Math.min(records.size(), at + RUNNING_MAX)));
          at += RUNNING_MAX;
        } catch (InterruptedException error) {
          isInterrupted = true; // An interrupted writer still settles, so the batch is repeated.
        }
      }
    } finally {
      if (isInterrupted) Thread.currentThread().interrupt();
    }
  }

  private void requireBatch(List<Numbered> batch) throws InterruptedException {
    var tasks =
        batch.stream().<Callable<Boolean>>map(it -> () -> check.isVisible(it.counter(), it.seq()));
    var answers = threads.invokeAll(tasks.toList(), LIMIT_MS, MILLISECONDS).iterator();
    for (Numbered record : batch) {
      String failure = "nothing was settled, because the visibility check of " + record;
      try {
        if (!answers.next().get()) throw Errors.invalid(INVISIBLE.formatted(record));
      } catch (CancellationException error) {
        throw new Errors.FailedCheck("TIMEOUT", failure + " exceeded " + LIMIT_MS + " ms", null);
      } catch (ExecutionException error) {
        throw new Errors.FailedCheck("UNAVAILABLE", failure + " failed", error.getCause());
      }
    }
  }
}
