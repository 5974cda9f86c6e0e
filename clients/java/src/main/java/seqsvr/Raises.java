package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Calls the mark's procedure. Counters that arrive during a call form the next batch. */
final class Raises {
  /** Each counter of a call takes an entry in PostgreSQL's lock table. */
  private static final int BATCH_MAX = 100;

  private static final int WORKERS_MAX = 2;

  /** Serves all callers of a counter that arrive before it starts. */
  private record Raise(String key, long upTo, CompletableFuture<Long> mark) {}

  private final Feed.RaiseMarks raiseMarks;
  private final long timeoutMs;
  private final Map<String, Raise> queue = new LinkedHashMap<>();
  private final Set<String> running = new HashSet<>();
  private int workerCount;

  Raises(Feed.RaiseMarks raiseMarks, long timeoutMs) {
    this.raiseMarks = raiseMarks;
    this.timeoutMs = timeoutMs;
  }

  /** Returns the counter's mark. Counters that are added under this object's lock share a batch. */
  synchronized CompletableFuture<Long> add(String key, long upTo) {
    if (queue.size() >= FeedRuntime.WAITING_MAX)
      return CompletableFuture.failedFuture(FeedRuntime.exhausted("has too many waiting raises"));
    Raise old = queue.getOrDefault(key, new Raise(key, upTo, new CompletableFuture<>()));
    var mark = old.mark.isDone() ? new CompletableFuture<Long>() : old.mark;
    queue.put(key, new Raise(key, Math.max(upTo, old.upTo), mark));
    if (workerCount < WORKERS_MAX) {
      workerCount += 1;
      FeedRuntime.CALLBACKS.execute(this::work);
    }
    return mark.orTimeout(timeoutMs, MILLISECONDS);
  }

  long[] call(List<String> entries) throws Exception {
    String answer = String.valueOf(raiseMarks.raise("[" + String.join(",", entries) + "]"));
    String[] marks = answer.split(",");
    if (marks.length != entries.size() || !answer.matches("\\d+(,\\d+)*"))
      throw Errors.invalid("raiseMarks must return the column marks, got %.80s".formatted(answer));
    return Arrays.stream(marks).mapToLong(Long::parseLong).toArray();
  }

  private void work() {
    for (var batch = exchange(List.of()); !batch.isEmpty(); batch = exchange(batch)) {
      Throwable error = attempt(batch);
      if (error != null && batch.size() > 1) isolate(new ArrayList<>(batch), error);
    }
  }

  /** Ends a batch, and returns the next. A counter whose call hangs occupies only one worker. */
  private synchronized List<Raise> exchange(List<Raise> ended) {
    ended.forEach(it -> running.remove(it.key));
    var batch =
        queue.values().stream().filter(it -> !running.contains(it.key)).limit(BATCH_MAX).toList();
    batch.forEach(it -> running.add(queue.remove(it.key).key));
    if (batch.isEmpty()) workerCount -= 1;
    return batch;
  }

  /** Answers a batch, or returns its error. A counter that fails alone gets that error. */
  private Throwable attempt(List<Raise> batch) {
    try {
      long[] marks =
          call(batch.stream().map(it -> "[" + it.key + ",\"" + it.upTo + "\"]").toList());
      for (int at = 0; at < marks.length; at++) batch.get(at).mark.complete(marks[at]);
      return null;
    } catch (Throwable error) {
      if (batch.size() == 1) batch.get(0).mark.completeExceptionally(error);
      return error;
    }
  }

  /** Finds the counters that failed a batch. If three samples all fail alone, it is an outage. */
  private void isolate(List<Raise> rest, Throwable error) {
    for (int halves = 0; halves <= 2 && !rest.isEmpty(); halves++) {
      if (attempt(List.of(rest.remove(halves * (rest.size() - 1) / 2))) != null) continue;
      bisect(rest);
      return;
    }
    rest.forEach(it -> it.mark.completeExceptionally(error));
  }

  private void bisect(List<Raise> batch) {
    int middle = batch.size() / 2;
    for (var half : List.of(batch.subList(0, middle), batch.subList(middle, batch.size())))
      if (!half.isEmpty() && attempt(half) != null && half.size() > 1) bisect(half);
  }
}
