package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static seqsvr.FeedRuntime.exhausted;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.BinaryOperator;
import java.util.function.Function;

/**
 * Limits the calls of one callback, and batches its requests. Each running call has a slot. Keys
 * are served round-robin, and the limit for each key is half of the slots. It runs on the event
 * loop.
 */
final class CallbackQueue<Request, Answer> {
  /** How many calls may run on after their timeout, unless ABANDONED_PER_SLOT allows more. */
  private static final int ABANDONED_MAX = 100;

  private static final int ABANDONED_PER_SLOT = 10;

  private static final String OVERRUN =
      "%s did not return within %d ms: give its query a timeout, and check that waiting requests"
          + " hold no connections of its pool";

  /**
   * A request may wait for {@code timeoutMs}. Its call may then run as long before it gives up its
   * slot and fails with {@code overrunCode}. If that is null, a call has no time limit.
   */
  record Limits(String callback, int slotCount, int batchMax, long timeoutMs, String overrunCode) {}

  /**
   * Waiting requests with equal sharing keys become one. With {@code awaitsOverrun}, a request
   * still gets the result of a call that has given up its slot.
   */
  record SharingKey(String key, Object sharedBy, boolean awaitsOverrun) {}

  /** One request, and the answer for all its callers. */
  static final class Job<Request, Answer> {
    final SharingKey sharingKey;
    final CompletableFuture<Answer> answer = new CompletableFuture<>();
    private final long addedAtNs = System.nanoTime();
    Request request;
    private int callerCount;
    private Future<?> timer;

    Job(SharingKey sharingKey) {
      this.sharingKey = sharingKey;
    }

    long waitedMs() {
      return (System.nanoTime() - addedAtNs) / 1_000_000;
    }
  }

  private final EventLoop loop;
  private final Limits limits;
  private final Function<List<Job<Request, Answer>>, CompletableFuture<Answer>> call;
  private final Slots running;
  private final Slots abandoned;

  /** The next key comes first. A job leaves BEFORE its call begins, so none joins an older read. */
  private final Map<String, Map<SharingKey, Job<Request, Answer>>> waiting = new LinkedHashMap<>();

  private int waitingCount;
  private boolean isScheduled;

  /** The result of {@code call} ends it, and answers the jobs that it has not answered itself. */
  CallbackQueue(
      EventLoop loop,
      Limits limits,
      Function<List<Job<Request, Answer>>, CompletableFuture<Answer>> call) {
    this.loop = loop;
    this.limits = limits;
    this.call = call;
    running = new Slots(limits.slotCount);
    abandoned = new Slots(Math.max(ABANDONED_MAX, ABANDONED_PER_SLOT * limits.slotCount));
  }

  CompletableFuture<Answer> run(SharingKey sharingKey, Request request) {
    return run(sharingKey, request, (first, added) -> first);
  }

  /** Cancelling the result withdraws only this caller. Without a slot, it is RESOURCE_EXHAUSTED. */
  CompletableFuture<Answer> run(
      SharingKey sharingKey, Request request, BinaryOperator<Request> merge) {
    if (waitingCount >= FeedRuntime.WAITING_MAX)
      return exhausted(waitingCount + " requests already wait for " + limits.callback);
    if (!abandoned.hasRoomFor(sharingKey.key))
      return exhausted(
          "%d calls of %s have timed out and still not returned"
              .formatted(abandoned.usedCount, limits.callback));
    var jobs = waiting.computeIfAbsent(sharingKey.key, _ -> new LinkedHashMap<>());
    var job = jobs.computeIfAbsent(sharingKey, this::newJob);
    job.request = job.callerCount++ == 0 ? request : merge.apply(job.request, request);
    var answer = job.answer.copy();
    answer.whenComplete((value, error) -> {
      if (--job.callerCount == 0) remove(job);
    });
    schedule();
    return answer;
  }

  private Job<Request, Answer> newJob(SharingKey sharingKey) {
    var job = new Job<Request, Answer>(sharingKey);
    Runnable expire =
        () -> {
          remove(job);
          String text = limits.callback + " could not start within " + limits.timeoutMs + " ms";
          job.answer.completeExceptionally(new Errors.Failed("RESOURCE_EXHAUSTED", text, null));
        };
    job.timer = loop.at(Deadline.inMs(limits.timeoutMs), expire);
    waitingCount += 1;
    return job;
  }

  private void remove(Job<Request, Answer> job) {
    var jobs = waiting.get(job.sharingKey.key);
    if (jobs == null || !jobs.remove(job.sharingKey, job)) return;
    if (jobs.isEmpty()) waiting.remove(job.sharingKey.key);
    waitingCount -= 1;
    job.timer.cancel(false);
  }

  /** Calls begin in a later step, so all devices that one message wakes can share them. */
  private void schedule() {
    if (isScheduled || waiting.isEmpty()) return;
    isScheduled = true;
    loop.execute(() -> {
      isScheduled = false;
      for (var batch = take(); !batch.isEmpty(); batch = take()) start(batch);
    });
  }

  private List<Job<Request, Answer>> take() {
    var batch = new ArrayList<Job<Request, Answer>>();
    if (running.isFull()) return batch;
    for (var entry : waiting.entrySet()) {
      if (running.hasRoomFor(entry.getKey()))
        batch.add(entry.getValue().values().iterator().next());
      if (batch.size() == limits.batchMax) break;
    }
    for (var job : batch) {
      waiting.put(job.sharingKey.key, waiting.remove(job.sharingKey.key));
      remove(job);
    }
    return batch;
  }

  private void start(List<Job<Request, Answer>> batch) {
    running.add(batch, 1);
    Future<?> timer =
        limits.overrunCode == null
            ? new CompletableFuture<>()
            : loop.at(Deadline.inMs(limits.timeoutMs), () -> abandon(batch));
    var ended = completedFuture(batch).thenCompose(call);
    ended.whenCompleteAsync(
        (answer, error) -> {
          (timer.cancel(false) ? running : abandoned).add(batch, -1);
          for (var job : batch) {
            if (error == null) job.answer.complete(answer);
            else job.answer.completeExceptionally(error);
          }
          schedule();
        },
        loop);
  }

  /** A call gives up its slot and its keys, because its reply may be lost for good. */
  private void abandon(List<Job<Request, Answer>> batch) {
    running.add(batch, -1);
    abandoned.add(batch, 1);
    String text = OVERRUN.formatted(limits.callback, limits.timeoutMs);
    for (var job : batch) {
      if (job.sharingKey.awaitsOverrun) SeqClient.LOG.log(WARNING, text);
      else job.answer.completeExceptionally(new Errors.Failed(limits.overrunCode, text, null));
    }
    schedule();
  }

  /** Counts calls. A key whose calls hang must leave half of the slots to the others. */
  private static final class Slots {
    private final int slotCount;
    private final Map<String, Integer> usedByKey = new HashMap<>();
    private int usedCount;

    Slots(int slotCount) {
      this.slotCount = slotCount;
    }

    boolean isFull() {
      return usedCount >= slotCount;
    }

    boolean hasRoomFor(String key) {
      return !isFull() && 2 * usedByKey.getOrDefault(key, 0) < slotCount;
    }

    void add(List<? extends Job<?, ?>> batch, int count) {
      usedCount += count;
      for (var job : batch)
        if (usedByKey.merge(job.sharingKey.key, count, Integer::sum) == 0)
          usedByKey.remove(job.sharingKey.key);
    }
  }
}
