package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/**
 * Lends connections to one node, in order of arrival. Each batch or long poll has one to itself,
 * because a slow reply would delay those behind it. It takes whichever is free first, so it does
 * not depend on a TLS handshake, which costs as much as thousands of calls.
 *
 * <p>Readers and writers wait in separate lanes, which take turns.
 */
final class Pool {
  /** With the health check and a few followers, a client stays within 64 connections to a node. */
  static final int REUSED_MAX = 60;

  /** Readers leave the other connections to writers. */
  static final int READERS_MAX = REUSED_MAX * 3 / 4;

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
  record Limits(int connectionsMax, int handshakesMax, int pauseFactor) {
    static final Limits COMMANDS = new Limits(REUSED_MAX, 1, 9);
    static final Limits LONG_POLLS = new Limits(10_000, 8, 0);
  }

  private final Limits limits;
  private final Supplier<CompletableFuture<? extends Connection<?>>> connect;
  private final Deque<Connection<?>> idle = new ArrayDeque<>();

  private final Lane readers = new Lane(READERS_MAX);

  /** It also has the long polls, in their own pool. */
  private final Lane writers;

  private Lane lastLane;

  /** The connections that are idle, lent or still connecting. */
  private int size;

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
    writers = new Lane(limits.connectionsMax);
  }

  /** The caller must {@link #giveBack} the connection, also a closed one, or {@link #withdraw}. */
  synchronized CompletableFuture<Connection<?>> take(boolean isReader) {
    Lane lane = isReader ? readers : writers;
    for (Connection<?> connection; lane.hasRoom() && (connection = idle.pollLast()) != null; size--)
      if (!connection.isClosed()) return CompletableFuture.completedFuture(lane.lend(connection));
    var turn = new CompletableFuture<Connection<?>>();
    lane.waiting.add(turn);
    grow();
    return turn;
  }

  synchronized void withdraw(CompletableFuture<Connection<?>> turn) {
    if (!writers.waiting.remove(turn) && !readers.waiting.remove(turn))
      turn.thenAccept(this::giveBack);
  }

  synchronized void giveBack(Connection<?> connection) {
    quietChecks = 0;
    connection.lane.lentCount--;
    offer(connection);
    // Readers may have waited beside idle connections, for their own ones that have now failed.
    while (wantedCount() > 0 && !idle.isEmpty()) offer(idle.pollLast());
    grow();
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
    boolean isWanted = wantedCount() > 0;
    if (!connection.isReusable() || (!isWanted && idle.size() == idleMax)) {
      connection.close();
      size--;
    } else if (!isWanted) {
      idle.add(connection);
    } else {
      Lane lane = nextLane();
      lane.waiting.poll().complete(lane.lend(connection));
    }
  }

  private Lane nextLane() {
    boolean isReadersTurn = lastLane == writers || writers.wantedCount() == 0;
    lastLane = isReadersTurn && readers.wantedCount() > 0 ? readers : writers;
    return lastLane;
  }

  private int wantedCount() {
    return readers.wantedCount() + writers.wantedCount();
  }

  private void grow() {
    while (size < limits.connectionsMax
        && handshakeCount < Math.min(wantedCount(), isFailing ? 1 : limits.handshakesMax)) {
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
    if (error != null) {
      size--;
      return;
    }
    offer(connection);
    // A late handshake has ended before this, so nothing else would replace a closed connection.
    if (!connection.isReusable()) grow();
  }

  private synchronized void endHandshake(long tookNs, Throwable error) {
    handshakeCount--;
    isFailing = error != null;
    if (error == null) {
      pauseEnd =
          new Deadline(System.nanoTime() + limits.pauseFactor * tookNs).atMostMs(PAUSE_MAX_MS);
    } else {
      pauseEnd = Deadline.inMs(PAUSE_AFTER_FAILURE_MS);
      for (int count = 0; count < REUSED_MAX && wantedCount() > 0; count++)
        nextLane().waiting.poll().completeExceptionally(error);
    }
    grow();
  }

  /** The callers of one kind, and the connections that they hold. */
  static final class Lane {
    /** It has at most one entry for each batch and each long poll. */
    private final Deque<CompletableFuture<Connection<?>>> waiting = new ArrayDeque<>();

    private final int lentMax;
    private int lentCount;

    private Lane(int lentMax) {
      this.lentMax = lentMax;
    }

    private boolean hasRoom() {
      return lentCount < lentMax;
    }

    /** Returns how many further connections its waiting callers may use. */
    private int wantedCount() {
      return Math.min(waiting.size(), lentMax - lentCount);
    }

    private Connection<?> lend(Connection<?> connection) {
      lentCount++;
      connection.lane = this;
      return connection;
    }
  }
}
