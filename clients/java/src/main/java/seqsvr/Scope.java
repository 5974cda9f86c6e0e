package seqsvr;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import seqsvr.Pending.Outcome;

/** Holds the reservations of one transaction, whose start and end the application has marked. */
final class Scope {
  static final int RESERVATIONS_MAX = 10_000;

  /**
   * Other threads do not inherit it, because a pool's thread outlives the scope that started it.
   */
  static final ThreadLocal<Scope> CURRENT = new ThreadLocal<>();

  private final SeqClient client;
  private final Scope parent;

  /** All scopes under one outermost scope share this count. */
  private final AtomicInteger reservedCount;

  private final List<Pending> held = new ArrayList<>();

  /** It is null while the scope is open. */
  private volatile Outcome outcome;

  /** The attempts of transactions that this scope is part of, innermost first. */
  final List<Attempt> attempts = new ArrayList<>();

  Scope(SeqClient client) {
    this(client, client.isIndependent ? null : of(client));
  }

  private Scope(SeqClient client, Scope outer) {
    this.client = client;
    while (outer != null && outer.outcome != null) outer = outer.parent;
    parent = outer;
    reservedCount = parent == null ? new AtomicInteger() : parent.reservedCount;
    if (parent != null) attempts.addAll(parent.attempts);
  }

  Scope nest(Attempt attempt) {
    var inner = new Scope(client, this);
    inner.attempts.add(0, attempt);
    return inner;
  }

  /**
   * Returns the scope of this client's writes, or null. A client always joins one that it opened.
   */
  static Scope of(SeqClient client) {
    Scope current = CURRENT.get();
    if (current == null) return client.scope;
    if (client.isIndependent) return current.client.isIndependent ? current : null;
    return client.scope == null || client.scope == current.client.scope ? current : client.scope;
  }

  <Result, Failure extends Exception> Result run(SeqClient.Work<Result, Failure> work)
      throws Failure, InterruptedException {
    Result result;
    try {
      result = within(work);
    } catch (Throwable error) {
      finish(Outcome.of(error), null);
      throw error;
    }
    boolean isUnfinished = isUnfinished(result);
    if (isUnfinished) Pending.warnOfExpiry("a scope returned a future that has not succeeded");
    finish(isUnfinished ? Outcome.FAILED : Outcome.SUCCEEDED, result);
    return result;
  }

  <Result, Failure extends Exception> Result within(SeqClient.Work<Result, Failure> work)
      throws Failure, InterruptedException {
    Scope before = CURRENT.get();
    CURRENT.set(this);
    try {
      return work.run();
    } finally {
      CURRENT.set(before);
    }
  }

  boolean isNested() {
    return parent != null;
  }

  boolean isInOpenTransaction() {
    return outcome == null && !attempts.isEmpty();
  }

  /** Counts reservations BEFORE they are made, and throws if they would exceed the limit. */
  void admit(int count) {
    int total = reservedCount.addAndGet(count);
    if (total <= RESERVATIONS_MAX) return;
    reservedCount.addAndGet(-count);
    String rule = "a scope must not exceed %d reservations, got %d; split the transaction";
    throw Errors.invalid(rule.formatted(RESERVATIONS_MAX, total));
  }

  synchronized void hold(Pending pending) {
    for (Attempt attempt : attempts) attempt.add(pending.reservation());
    if (outcome == null) held.add(pending);
    else
      Pending.warnOfExpiry("a write to " + pending.reservation().counters + " outlived its scope");
  }

  private static boolean isUnfinished(Object result) {
    if (result instanceof CompletionStage<?> stage) {
      var future = stage.toCompletableFuture();
      return !future.isDone() || future.isCompletedExceptionally();
    }
    return result instanceof Future<?> future && (!future.isDone() || future.isCancelled());
  }

  void finish(Outcome ended, Object result) {
    List<Pending> due = end(ended);
    if (due.isEmpty()) return;
    if (client.waitsForSpring()) SpringTransaction.holdWrites(due);
    else Pending.settleAll(due, result);
  }

  /** Settles what a commit has covered, and stays open for the writes of that commit's hooks. */
  void settleHeld(Object result) {
    var committed = new Scope(client, parent);
    synchronized (this) {
      committed.held.addAll(held);
      held.clear();
    }
    Pending.settleAll(committed.end(Outcome.SUCCEEDED), result);
  }

  private synchronized List<Pending> end(Outcome ended) {
    outcome = ended;
    if (ended == Outcome.ROLLED_BACK) held.replaceAll(it -> new Pending(it.reservation(), ended));
    return passOutward(held);
  }

  /** Gives reservations to the nearest open scope, or returns them. Dropped ones expire. */
  private synchronized List<Pending> passOutward(List<Pending> inner) {
    if (outcome == null) {
      held.addAll(inner);
      return List.of();
    }
    var kept =
        inner.stream()
            .filter(it -> it.isRolledBack() || (it.isSaved() && outcome == Outcome.SUCCEEDED))
            .toList();
    return parent == null ? kept : parent.passOutward(kept);
  }
}
