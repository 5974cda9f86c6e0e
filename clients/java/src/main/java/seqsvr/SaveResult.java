package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import org.reactivestreams.FlowAdapters;
import org.reactivestreams.Publisher;
import reactor.core.publisher.Flux;
import seqsvr.SeqClient.RolledBack;

/** Waits for the work that a save has returned. A timeout or an interrupt leaves it running. */
final class SaveResult {
  private static final int NESTING_MAX = 3;

  /** A future may yield a whole table, so the search ends after this many other items in a row. */
  private static final int PLAIN_ITEMS_MAX = 2_000;

  private record Running(Future<?> future, int depth) {}

  private final List<Running> running = new ArrayList<>();
  private final List<Exception> failures = new ArrayList<>();

  /** How many items of a future's value have been searched since the last future. */
  private int plainCount;

  static void await(Object result, long limitMs) throws ExecutionException, InterruptedException {
    var work = new SaveResult();
    work.collect(result, 0, false);
    try {
      work.awaitAll(Deadline.inMs(limitMs));
    } catch (TimeoutException error) {
      throw new Errors.Failed("TIMEOUT", "the save's future exceeded " + limitMs + " ms", error);
    }
  }

  /** A future's value may be anything, so only the futures in it count. */
  private void collect(Object part, int depth, boolean isValue) {
    Future<?> future = depth > NESTING_MAX ? null : futureOf(part, isValue);
    Collection<?> items = depth >= NESTING_MAX ? null : itemsOf(part, isValue);
    plainCount = future == null ? plainCount + 1 : 0;
    if (future != null) running.add(new Running(future, depth));
    else if (items != null && isValue) search(items, depth + 1);
    else if (items != null) for (Object item : items.toArray()) collect(item, depth + 1, false);
    else if (!isValue) {
      String got = part == null ? null : part.getClass().getName();
      failures.add(Errors.invalid("the save must return futures or publishers, got " + got));
    }
  }

  private void search(Collection<?> items, int depth) {
    try {
      for (Object item : items) {
        if (plainCount > PLAIN_ITEMS_MAX) return;
        collect(item, depth, true);
      }
    } catch (ConcurrentModificationException error) {
      SeqClient.LOG.log(DEBUG, "a save's future yielded a table that other writers change", error);
    }
  }

  private static Future<?> futureOf(Object part, boolean isValue) {
    // A minimal stage is a CompletableFuture whose get() throws.
    if (part instanceof Future<?> it && !(it instanceof CompletableFuture)) return it;
    if (part instanceof CompletionStage<?> it) return it.toCompletableFuture();
    if (isValue) return null; // A publisher there may have run, and would write again.
    if (part instanceof Flow.Publisher<?> it) part = FlowAdapters.toPublisher(it);
    return part instanceof Publisher<?> it ? Flux.from(it).then().toFuture() : null;
  }

  private static Collection<?> itemsOf(Object part, boolean isValue) {
    if (part instanceof Object[] items) return Arrays.asList(items);
    // Reading a lazy collection of an ORM would run a query, or throw.
    if (part == null || (isValue && !part.getClass().getName().startsWith("java."))) return null;
    if (part instanceof Map<?, ?> it) return it.values();
    return part instanceof Collection<?> it ? it : null;
  }

  private void awaitAll(Deadline deadline)
      throws ExecutionException, InterruptedException, TimeoutException {
    // The list grows if a future yields further futures.
    for (int at = 0; at < running.size(); at++) {
      Running next = running.get(at);
      try {
        plainCount = 0;
        collect(next.future.get(deadline.leftNs(), NANOSECONDS), next.depth + 1, true);
      } catch (ExecutionException | CancellationException error) {
        failures.add(error);
      }
    }
    if (failures.isEmpty()) return;
    // The rollback of one future says nothing about the others, so it must not cancel the numbers.
    if (failures.size() == running.size()
        && failures.stream().allMatch(it -> it.getCause() instanceof RolledBack))
      throw (RolledBack) failures.getFirst().getCause();
    if (failures.getFirst() instanceof ExecutionException error) throw error;
    throw (RuntimeException) failures.getFirst();
  }
}
