package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/**
 * Lends connections to one node, in order of arrival. Each call has one to itself, because a slow
 * reply would delay those behind it. A caller takes whichever is free first, so it does not depend
 * on a TLS handshake, which costs as much as thousands of calls.
 *
 * <p>A crowd that exceeds the pool would have to wait behind slow replies anyway. It shares one
 * connection instead, which is much cheaper, until that is unused or has failed.
 */
final class Pool {
  /** With the health check and a few followers, a client stays within 64 connections to a node. */
  static final int REUSED_MAX = 60;

  /** A slower handshake fails the waiting attempts. If it still succeeds, it serves later ones. */
  private static final long CONNECT_MAX_MS = 5_000;

  /** A failed handshake fails up to REUSED_MAX attempts, so this also paces a crowd's retries. */
  private static final long PAUSE_AFTER_FAILURE_MS = 100;

  private static final long PAUSE_MAX_MS = 3_000;

  /** The pool is stalled if callers wait, and no connection comes back for this many checks. */
  private static final int STALL_CHECKS = 4;

  private static final Executor STALL_TIMER =
      CompletableFuture.delayedExecutor(10, MILLISECONDS, Runnable::run);

  /**
   * After a handshake, the pool does not grow for {@code pauseFactor} times as long as that took,
   * unless it is stalled. A burst would otherwise spend its CPU time on handshakes.
   */
  record Limits(int connectionsMax, int handshakesMax, int pauseFactor, boolean mayShare) {
    static final Limits COMMANDS = new Limits(REUSED_MAX, 1, 9, true);
    static final Limits LONG_POLLS = new Limits(10_000, 8, 0, false);
  }

  private final Limits limits;
  private final Supplier<CompletableFuture<? extends Connection<?>>> connect;
  private final Deque<Connection<?>> idle = new ArrayDeque<>();

  /** It has at most one entry for each blocked thread and each device of a feed. */
  private final Deque<CompletableFuture<Connection<?>>> waiting = new ArrayDeque<>();

  /** The connections that are idle, lent or still connecting. */
  private int size;

  private Connection<?> shared;
  private int handshakeCount;
  private Deadline pauseEnd = Deadline.inMs(0);
  private boolean isCheckScheduled;
  private int quietChecks;
  private int idleMax = REUSED_MAX;

  /** After a failed handshake, one runs at a time, and even a stalled pool keeps to its pause. */
  private boolean isFailing;

  Pool(Limits limits, Supplier<CompletableFuture<? extends Connection<?>>> connect) {
    this.limits = limits;
    this.connect = connect;
  }

  /** The caller must {@link #giveBack} the connection, also a closed one, or {@link #withdraw}. */
  synchronized CompletableFuture<Connection<?>> take() {
    if (shared != null && shared.isReusable())
      return CompletableFuture.completedFuture(lend(shared));
    for (Connection<?> connection; (connection = idle.pollLast()) != null; size--)
      if (!connection.isClosed()) return CompletableFuture.completedFuture(lend(connection));
    var turn = new CompletableFuture<Connection<?>>();
    waiting.add(turn);
    grow();
    return turn;
  }

  synchronized void withdraw(CompletableFuture<Connection<?>> turn) {
    if (!waiting.remove(turn)) turn.thenAccept(this::giveBack);
  }

  synchronized void giveBack(Connection<?> connection) {
    quietChecks = 0;
    if (--connection.borrowerCount > 0) return;
    if (connection == shared) shared = null;
    offer(connection);
  }

  synchronized void closeIdle() {
    size -= idle.size();
    idle.forEach(Connection::close);
    idle.clear();
  }

  /** Also closes the connections that are still lent or connecting, once they are free. */
  synchronized void discard() {
    idleMax = 0;
    closeIdle();
  }

  private void offer(Connection<?> connection) {
    if (!connection.isReusable() || (waiting.isEmpty() && idle.size() == idleMax)) {
      connection.close();
      size--;
      grow();
    } else if (waiting.isEmpty()) {
      idle.add(connection);
    } else if (limits.mayShare && waiting.size() > limits.connectionsMax) {
      shared = connection;
      while (!waiting.isEmpty()) waiting.poll().complete(lend(connection));
    } else {
      waiting.poll().complete(lend(connection));
    }
  }

  private static Connection<?> lend(Connection<?> connection) {
    connection.borrowerCount++;
    return connection;
  }

  private void grow() {
    while (size < limits.connectionsMax
        && handshakeCount < Math.min(waiting.size(), isFailing ? 1 : limits.handshakesMax)) {
      boolean isUrgent = !isFailing && (size == 0 || quietChecks >= STALL_CHECKS);
      if (!isUrgent && !pauseEnd.hasPassed()) {
        if (!isCheckScheduled) STALL_TIMER.execute(this::checkForStall);
        isCheckScheduled = true;
        return;
      }
      startHandshake();
    }
  }

  private synchronized void checkForStall() {
    isCheckScheduled = false;
    quietChecks++;
    grow();
  }

  private void startHandshake() {
    long startNs = System.nanoTime();
    size++;
    handshakeCount++;
    connect
        .get()
        .whenComplete(this::adopt)
        .copy()
        .orTimeout(CONNECT_MAX_MS, MILLISECONDS)
        .whenComplete((connection, error) -> endHandshake(System.nanoTime() - startNs, error));
  }

  private synchronized void adopt(Connection<?> connection, Throwable error) {
    if (error == null) offer(connection);
    else size--;
  }

  private synchronized void endHandshake(long tookNs, Throwable error) {
    handshakeCount--;
    isFailing = error != null;
    if (error == null) {
      pauseEnd =
          new Deadline(System.nanoTime() + limits.pauseFactor * tookNs).atMostMs(PAUSE_MAX_MS);
    } else {
      pauseEnd = Deadline.inMs(PAUSE_AFTER_FAILURE_MS);
      for (int count = Math.min(waiting.size(), REUSED_MAX); count > 0; count--)
        waiting.poll().completeExceptionally(error);
    }
    grow();
  }
}
