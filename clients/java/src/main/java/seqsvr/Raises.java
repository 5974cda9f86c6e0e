package seqsvr;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import seqsvr.CallbackQueue.Job;

/** Calls the mark's procedure. Counters that arrive during a call form the next batch. */
final class Raises {
  /** Each counter of a call takes an entry in PostgreSQL's lock table. */
  private static final int BATCH_MAX = 100;

  /** How many raises that do not wait run at once. */
  private static final int CONCURRENCY = 2;

  /** What the database says: how far a cursor may go, and the highest number that was purged. */
  record Marked(long mark, long purged) {}

  /**
   * A queued raise to a stable number. Those that are queued before one is awaited share a call.
   */
  record Raise(long upTo, CallbackQueue<Long, Marked>.Claim claim) {
    Marked await() throws InterruptedException {
      return claim.await();
    }
  }

  private final FeedRuntime<?> runtime;
  private final Feed.RaiseMarks raiseMarks;
  private final CallbackQueue<Long, Marked> batches;
  private final CallbackQueue<String, Long> waits;

  Raises(FeedRuntime<?> runtime, Feed.RaiseMarks raiseMarks, long timeoutMs) {
    this.runtime = runtime;
    this.raiseMarks = raiseMarks;
    batches =
        new CallbackQueue<>(
            new CallbackQueue.Limits(
                "raiseMarks", CONCURRENCY, BATCH_MAX, timeoutMs, "RESOURCE_EXHAUSTED", true),
            this::serve);
    waits =
        new CallbackQueue<>(
            new CallbackQueue.Limits(
                "raiseMarks", 1, 1, timeoutMs + Marks.WAIT_MAX_MS, "TIMEOUT", false),
            only -> call(List.of(only.getFirst().request))[0]);
  }

  /** Waiting raises of one counter become the highest of them. */
  Raise add(String key, long upTo, Waiter waiter) {
    var sharingKey = new CallbackQueue.SharingKey(key, "", false);
    return new Raise(upTo, batches.add(sharingKey, upTo, Math::max, waiter));
  }

  /** Raises a mark in a call of its own, which waits for the counter's open writers. */
  long raiseWaiting(String key, long upTo, long waitMs) throws InterruptedException {
    String entry = "[" + key + ",\"" + upTo + "\"," + waitMs + "]";
    return waits.run(new CallbackQueue.SharingKey(key, "", false), entry, new Waiter());
  }

  private long[] call(List<String> entries) {
    runtime.checkOpen();
    String answer;
    try {
      answer = String.valueOf(raiseMarks.raise("[" + String.join(",", entries) + "]"));
    } catch (Throwable error) {
      throw FeedRuntime.errorOf(error);
    }
    String[] marks = answer.split(",");
    if (marks.length != entries.size() || !answer.matches("-?\\d++(?:,-?\\d++)*+"))
      throw Errors.invalid("raiseMarks must return the column marks, got %.80s".formatted(answer));
    return Arrays.stream(marks).mapToLong(Long::parseLong).toArray();
  }

  /** Answers each counter. If a batch and three samples of it all fail, it is an outage. */
  private Marked serve(List<Job<Long, Marked>> batch) {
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
  private RuntimeException attempt(List<Job<Long, Marked>> batch) {
    // A batch that has timed out is not split further.
    if (batch.stream().allMatch(job -> job.answer.isDone())) return null;
    try {
      var entries = new ArrayList<String>();
      for (var job : batch) {
        entries.add("[" + job.sharingKey.key() + ",\"" + job.request + "\"]");
        // This asks for the purged number. It is negated, so the lower of two answers is safe.
        entries.add("[" + job.sharingKey.key() + ",\"0\"]");
      }
      long[] answers = call(entries);
      for (int at = 0; at < batch.size(); at++)
        batch.get(at).answer.complete(new Marked(answers[2 * at], -answers[2 * at + 1]));
      return null;
    } catch (RuntimeException error) {
      if (batch.size() == 1) batch.getFirst().answer.completeExceptionally(error);
      return error;
    }
  }

  private void bisect(List<Job<Long, Marked>> batch) {
    int middle = batch.size() / 2;
    for (var half : List.of(batch.subList(0, middle), batch.subList(middle, batch.size())))
      if (attempt(half) != null && half.size() > 1) bisect(half);
  }
}
