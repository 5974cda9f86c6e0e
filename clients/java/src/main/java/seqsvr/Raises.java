package seqsvr;

import static java.util.concurrent.CompletableFuture.supplyAsync;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import seqsvr.CallbackQueue.Job;

/** Calls the mark's procedure. Counters that arrive during a call form the next batch. */
final class Raises {
  /** Each counter of a call takes an entry in PostgreSQL's lock table. */
  private static final int BATCH_MAX = 100;

  /** How many raises that do not wait run at once. */
  private static final int CONCURRENCY = 2;

  private final FeedRuntime<?> runtime;
  private final Feed.RaiseMarks raiseMarks;
  private final CallbackQueue<Long, Long> batches;
  private final CallbackQueue<String, Long> waits;

  Raises(FeedRuntime<?> runtime, Feed.RaiseMarks raiseMarks, long timeoutMs) {
    this.runtime = runtime;
    this.raiseMarks = raiseMarks;
    batches =
        new CallbackQueue<>(
            runtime.loop,
            new CallbackQueue.Limits(
                "raiseMarks", CONCURRENCY, BATCH_MAX, timeoutMs, "RESOURCE_EXHAUSTED"),
            batch -> supplyAsync(() -> serve(batch), runtime.threads));
    waits =
        new CallbackQueue<>(
            runtime.loop,
            new CallbackQueue.Limits("raiseMarks", 1, 1, timeoutMs + Marks.WAIT_MAX_MS, "TIMEOUT"),
            only -> supplyAsync(() -> call(List.of(only.getFirst().request))[0], runtime.threads));
  }

  /** Returns the counter's mark. Waiting raises of one counter become the highest of them. */
  CompletableFuture<Long> add(String key, long upTo) {
    return batches.run(new CallbackQueue.SharingKey(key, "", false), upTo, Math::max);
  }

  /** Does {@link #add} in a call of its own, which waits for the counter's open writers. */
  CompletableFuture<Long> addWaiting(String key, long upTo, long waitMs) {
    String entry = "[" + key + ",\"" + upTo + "\"," + waitMs + "]";
    return waits.run(new CallbackQueue.SharingKey(key, "", false), entry);
  }

  private long[] call(List<String> entries) {
    if (runtime.isClosed) throw FeedRuntime.closed();
    String answer;
    try {
      answer = String.valueOf(raiseMarks.raise("[" + String.join(",", entries) + "]"));
    } catch (Throwable error) {
      throw FeedRuntime.errorOf(error);
    }
    String[] marks = answer.split(",");
    if (marks.length != entries.size() || !answer.matches("\\d+(,\\d+)*"))
      throw Errors.invalid("raiseMarks must return the column marks, got %.80s".formatted(answer));
    return Arrays.stream(marks).mapToLong(Long::parseLong).toArray();
  }

  /** Answers each counter. If a batch and three samples of it all fail, it is an outage. */
  private Long serve(List<Job<Long, Long>> batch) {
    RuntimeException error = attempt(batch);
    if (error == null || batch.size() == 1) return null;
    var rest = new ArrayList<>(batch);
    for (int halves = 0; halves <= 2 && !rest.isEmpty(); halves++) {
      if (attempt(List.of(rest.remove(halves * (rest.size() - 1) / 2))) != null) continue;
      bisect(rest);
      return null;
    }
    throw error;
  }

  /** Answers a batch, or returns its error. A counter that fails alone gets that error. */
  private RuntimeException attempt(List<Job<Long, Long>> batch) {
    // A batch that has timed out is not split further.
    if (batch.stream().allMatch(job -> job.answer.isDone())) return null;
    try {
      long[] marks =
          call(
              batch.stream()
                  .map(it -> "[" + it.sharingKey.key() + ",\"" + it.request + "\"]")
                  .toList());
      runtime.loop.execute(() -> {
        for (int at = 0; at < marks.length; at++) batch.get(at).answer.complete(marks[at]);
      });
      return null;
    } catch (RuntimeException error) {
      if (batch.size() == 1)
        runtime.loop.execute(() -> batch.getFirst().answer.completeExceptionally(error));
      return error;
    }
  }

  private void bisect(List<Job<Long, Long>> batch) {
    int middle = batch.size() / 2;
    for (var half : List.of(batch.subList(0, middle), batch.subList(middle, batch.size())))
      if (attempt(half) != null && half.size() > 1) bisect(half);
  }
}
