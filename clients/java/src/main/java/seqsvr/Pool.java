package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;
import seqsvr.Connection.Command;

/**
 * Lends connections to one node, in order of arrival. Each call has one to itself, because a slow
 * reply would delay those behind it. A caller takes whichever is free first, so it does not depend
 * on a TLS handshake, which costs as much as thousands of calls.
 *
 * <p>A crowd that exceeds the pool would have to wait behind slow replies anyway. It shares one
 * connection instead, which is much cheaper, until that is unused or has failed.
 *
 * <p>Readers and writers wait in separate lanes, which take turns and never share a connection.
 */
final class Pool {
  /** With the health check and a few followers, a client stays within 64 connections to a node. */
  static final int REUSED_MAX = 60;

  /** Readers leave the other connections to writers. */
  static final int READERS_MAX = REUSED_MAX * 3 / 4;

  /**
   * Further readers of a crowd wait for a place on its connection. Their commands would otherwise
   * fill the queue of a thread of Lettuce, which also serves the writers' connections.
   */
  static final int SHARING_READERS_MAX = 1_000;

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

  private final Lane readers = new Lane(READERS_MAX, SHARING_READERS_MAX);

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
    writers = new Lane(limits.connectionsMax, Integer.MAX_VALUE);
  }

  /** The caller must {@link #giveBack} the connection, also a closed one, or {@link #withdraw}. */
  synchronized CompletableFuture<Connection<?>> take(Command command) {
    Lane lane = command == Command.STABLE && limits.mayShare ? readers : writers;
    lane.isOrdered = command == Command.NEXT;
    if (lane.isSharing() && lane.shared.borrowerCount < lane.sharingMax)
      return CompletableFuture.completedFuture(lane.lend(lane.shared));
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
    Lane lane = connection.lane;
    if (connection == lane.shared && lane.isSharing()) lane.lendToNext(connection);
    if (--connection.borrowerCount == 0) {
      lane.lentCount--;
      if (connection == lane.shared) lane.shared = null;
      offer(connection);
    }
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
      boolean isCrowd = limits.mayShare && lane.isCrowdFor(connection);
      if (isCrowd) lane.shared = connection;
      int count = isCrowd ? Math.min(lane.waiting.size(), lane.sharingMax) : 1;
      for (; count > 0; count--) lane.lendToNext(connection);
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
      boolean isShutOut = writers.isShutOutBy(readers) || readers.isShutOutBy(writers);
      boolean isUrgent = !isFailing && (size == 0 || isShutOut || quietChecks >= STALL_CHECKS);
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
    /** It has at most one entry for each blocked thread and each device of a feed. */
    private final Deque<CompletableFuture<Connection<?>>> waiting = new ArrayDeque<>();

    private final int lentMax;
    private final int sharingMax;
    private int lentCount;
    private Connection<?> shared;

    /** Whether the newest caller's command must follow earlier ones for its counter. */
    private boolean isOrdered;

    private Lane(int lentMax, int sharingMax) {
      this.lentMax = lentMax;
      this.sharingMax = sharingMax;
    }

    /**
     * Ordered commands that are forwarded can take two round trips on a shared connection. Sharing
     * is then faster only if more callers wait than one round trip of the whole pool serves.
     */
    private boolean isCrowdFor(Connection<?> connection) {
      boolean isSlower = isOrdered && connection.report.rank() == Health.Rank.READY;
      return waiting.size() + (isSlower ? 0 : lentCount) > lentMax;
    }

    private boolean isSharing() {
      return shared != null && shared.isReusable();
    }

    private boolean hasRoom() {
      return lentCount < lentMax && !isSharing();
    }

    /** Returns how many further connections its waiting callers may use. */
    private int wantedCount() {
      return hasRoom() ? Math.min(waiting.size(), lentMax - lentCount) : 0;
    }

    /** A crowd's connection may stay in use for long, so waiting for it is no alternative. */
    private boolean isShutOutBy(Lane other) {
      return lentCount == 0 && !waiting.isEmpty() && other.isSharing();
    }

    private void lendToNext(Connection<?> connection) {
      if (!waiting.isEmpty()) waiting.poll().complete(lend(connection));
    }

    private Connection<?> lend(Connection<?> connection) {
      if (connection.borrowerCount++ == 0) lentCount++;
      connection.lane = this;
      return connection;
    }
  }
}
