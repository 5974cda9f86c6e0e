package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static seqsvr.FeedRuntime.NEW_THREAD;
import static seqsvr.FeedRuntime.exhausted;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BinaryOperator;
import java.util.function.Function;

/**
 * Limits the calls of one callback, and batches its requests. Each running call has a slot. Keys
 * are served round-robin, and the limit for each key is half of the slots. Each call gets a new
 * thread.
 */
final class CallbackQueue<Request, Answer> {
  /** How many calls may run on after their timeout, unless ABANDONED_PER_SLOT allows more. */
  private static final int ABANDONED_MAX = 100;

  private static final int ABANDONED_PER_SLOT = 10;

  /** Stops a timer without the cost of a stack trace. */
  private static final Throwable LEFT_QUEUE = new CompletionException("the job has left", null);

  private static final String OVERRUN =
      "%s did not return within %d ms: give its query a timeout, and check that waiting requests"
          + " hold no connections of its pool";

  /**
   * A request may wait for {@code timeoutMs}. Its call may then run as long before it gives up its
   * slot and fails with {@code overrunCode}. If that is null, a call has no time limit. With {@code
   * isShared}, requests can share a call.
   */
  record Limits(
      String callback,
      int slotCount,
      int batchMax,
      long timeoutMs,
      String overrunCode,
      boolean isShared) {}

  /**
   * Waiting requests with equal sharing keys become one. With {@code awaitsOverrun}, a request
   * still gets the result of a call that has given up its slot.
   */
  record SharingKey(String key, Object sharedBy, boolean awaitsOverrun) {}

  /** The right to run a callback outside the queue. */
  interface Slot extends AutoCloseable {
    @Override
    void close();
  }

  /** One request, and the answer for all its callers. */
  static final class Job<Request, Answer> {
    final SharingKey sharingKey;
    final CompletableFuture<Answer> answer = new CompletableFuture<>();
    Request request;

    /** Ends the wait for a slot. It is null if the job got one at once. */
    private CompletableFuture<Void> timer;

    /** It changes only while the job waits. */
    private final Set<CallbackQueue<Request, Answer>.Claim> claims = new HashSet<>();

    /** Closing the job's slot completes it. It is null if the queue makes the call. */
    private CompletableFuture<Answer> release;

    Job(SharingKey sharingKey) {
      this.sharingKey = sharingKey;
      answer.whenComplete((_, _) -> Waiter.wakeAll(claims.stream().map(it -> it.waiter).toList()));
    }
  }

  /** One caller's share in a job. No call starts for it before {@link #await}. */
  final class Claim {
    private final Job<Request, Answer> job;
    private final Waiter waiter;

    private Claim(Job<Request, Answer> job, Waiter waiter) {
      this.job = job;
      this.waiter = waiter;
    }

    /** Throws the call's error, or RESOURCE_EXHAUSTED if it got no slot in time. */
    Answer await() throws InterruptedException {
      if (limits.isShared) waiter.afterCrowd(CallbackQueue.this::scheduleCalls);
      else startCalls();
      limitWait(job);
      try {
        waiter.await(job.answer::isDone, null);
        return Waiter.resultOf(job.answer);
      } finally {
        if (!job.answer.isDone()) withdraw(this);
      }
    }
  }

  private final Limits limits;
  private final Function<List<Job<Request, Answer>>, Answer> call;
  private final Slots running;
  private final Slots abandoned;

  /** The next key comes first. A job leaves BEFORE its call begins, so none joins an older read. */
  private final Map<String, Map<SharingKey, Job<Request, Answer>>> waiting = new LinkedHashMap<>();

  private int waitingCount;
  private final AtomicBoolean isScheduled = new AtomicBoolean();

  /** The result of {@code call} answers the jobs that it has not answered itself. */
  CallbackQueue(Limits limits, Function<List<Job<Request, Answer>>, Answer> call) {
    this.limits = limits;
    this.call = call;
    running = new Slots(limits.slotCount);
    abandoned = new Slots(Math.max(ABANDONED_MAX, ABANDONED_PER_SLOT * limits.slotCount));
  }

  Answer run(SharingKey sharingKey, Request request, Waiter waiter) throws InterruptedException {
    return add(sharingKey, request, (first, _) -> first, waiter).await();
  }

  /** Waits for a slot. The caller loses it at the timeout, if calls have one. */
  Slot takeSlot(String key, Waiter waiter) throws InterruptedException {
    if (limits.overrunCode == null && takeFreeSlot(key)) return () -> freeSlot(key);
    var release = new CompletableFuture<Answer>();
    Claim claim;
    synchronized (this) {
      claim = add(new SharingKey(key, release, true), null, null, waiter);
      claim.job.release = release;
    }
    try {
      claim.await();
    } catch (InterruptedException | RuntimeException error) {
      release.complete(null); // The slot may have been granted meanwhile.
      throw error;
    }
    return () -> release.complete(null);
  }

  /** Spares each of the thousands of deliveries of a message a job of its own. */
  private synchronized boolean takeFreeSlot(String key) {
    if (waitingCount > 0 || !running.hasRoomFor(key)) return false;
    running.add(key, 1);
    return true;
  }

  private void freeSlot(String key) {
    synchronized (this) {
      running.add(key, -1);
      if (waitingCount == 0) return;
    }
    startCalls();
  }

  /** Throws RESOURCE_EXHAUSTED if the queue is full. */
  synchronized Claim add(
      SharingKey sharingKey, Request request, BinaryOperator<Request> merge, Waiter waiter) {
    if (waitingCount >= FeedRuntime.WAITING_MAX)
      throw exhausted(waitingCount + " requests already wait for " + limits.callback);
    if (!abandoned.hasRoomFor(sharingKey.key))
      throw exhausted(
          "%d calls of %s have timed out and still not returned"
              .formatted(abandoned.usedCount, limits.callback));
    var jobs = waiting.computeIfAbsent(sharingKey.key, _ -> new LinkedHashMap<>());
    var job = jobs.computeIfAbsent(sharingKey, Job::new);
    var claim = new Claim(job, waiter);
    if (job.claims.isEmpty()) waitingCount += 1;
    job.request = job.claims.isEmpty() ? request : merge.apply(job.request, request);
    job.claims.add(claim);
    return claim;
  }

  private synchronized void limitWait(Job<Request, Answer> job) {
    if (job.timer != null || !isWaiting(job)) return;
    job.timer =
        new CompletableFuture<Void>().completeOnTimeout(null, limits.timeoutMs, MILLISECONDS);
    job.timer.thenRunAsync(() -> expire(job), NEW_THREAD);
  }

  private void expire(Job<Request, Answer> job) {
    synchronized (this) {
      if (!isWaiting(job)) return;
      remove(job);
    }
    String text = limits.callback + " could not start within " + limits.timeoutMs + " ms";
    job.answer.completeExceptionally(exhausted(text));
  }

  private synchronized void withdraw(Claim claim) {
    if (!isWaiting(claim.job)) return;
    claim.job.claims.remove(claim);
    if (claim.job.claims.isEmpty()) remove(claim.job);
  }

  private boolean isWaiting(Job<Request, Answer> job) {
    return waiting.getOrDefault(job.sharingKey.key, Map.of()).get(job.sharingKey) == job;
  }

  private void remove(Job<Request, Answer> job) {
    var jobs = waiting.get(job.sharingKey.key);
    jobs.remove(job.sharingKey);
    if (jobs.isEmpty()) waiting.remove(job.sharingKey.key);
    waitingCount -= 1;
    if (job.timer != null) job.timer.completeExceptionally(LEFT_QUEUE);
  }

  /** A new thread runs after those that are ready, so their devices can still join the calls. */
  private void scheduleCalls() {
    if (isScheduled.getAndSet(true)) return;
    NEW_THREAD.execute(() -> {
      isScheduled.set(false);
      startCalls();
    });
  }

  private void startCalls() {
    for (var batch = take(); !batch.isEmpty(); batch = take()) start(batch);
  }

  /** Gives a slot to the next batch. The result is empty if none can start. */
  private synchronized List<Job<Request, Answer>> take() {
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
    if (!batch.isEmpty()) running.add(batch, 1);
    return batch;
  }

  private void start(List<Job<Request, Answer>> batch) {
    var release = batch.getFirst().release;
    var ended =
        release != null
            ? release
            : CompletableFuture.supplyAsync(() -> call.apply(batch), NEW_THREAD);
    if (limits.overrunCode == null) finishAfter(ended, batch, running);
    else NEW_THREAD.execute(() -> supervise(ended, batch));
    if (release != null) batch.getFirst().answer.complete(null);
  }

  private void supervise(CompletableFuture<Answer> ended, List<Job<Request, Answer>> batch) {
    Deadline.inMs(limits.timeoutMs).sleepUnlessDone(ended);
    boolean isOverrun = !ended.isDone();
    if (isOverrun) abandon(batch);
    finishAfter(ended, batch, isOverrun ? abandoned : running);
  }

  private void finishAfter(
      CompletableFuture<Answer> ended, List<Job<Request, Answer>> batch, Slots slots) {
    ended.whenComplete((answer, error) -> {
      synchronized (this) {
        slots.add(batch, -1);
      }
      for (var job : batch) {
        if (error == null) job.answer.complete(answer);
        else job.answer.completeExceptionally(error);
      }
      if (limits.isShared) scheduleCalls();
      else startCalls();
    });
  }

  /** A call gives up its slot and its keys, because its reply may be lost for good. */
  private void abandon(List<Job<Request, Answer>> batch) {
    synchronized (this) {
      running.add(batch, -1);
      abandoned.add(batch, 1);
    }
    String text = OVERRUN.formatted(limits.callback, limits.timeoutMs);
    for (var job : batch) {
      if (job.sharingKey.awaitsOverrun) SeqClient.LOG.log(WARNING, text);
      else job.answer.completeExceptionally(new Errors.Failed(limits.overrunCode, text, null));
    }
    startCalls();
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
      for (var job : batch) addToKey(job.sharingKey.key, count);
    }

    void add(String key, int count) {
      usedCount += count;
      addToKey(key, count);
    }

    private void addToKey(String key, int count) {
      if (usedByKey.merge(key, count, Integer::sum) == 0) usedByKey.remove(key);
    }
  }
}
