package seqsvr;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import seqsvr.SeqClient.ExpiredException;

/**
 * Watches the writes in one run of a transaction's work, including those of nested scopes. It needs
 * no lock, because a write announces its save BEFORE it checks whether the attempt has stopped.
 */
final class Attempt {
  /** The part of a number's time that must be left for the COMMIT. */
  private static final double COMMIT_SHARE = 0.1;

  /** How soon a wait notices that a write has got its number, and with it a time limit. */
  private static final long RECHECK_MS = 20;

  private final Set<WatchedWrite> running = ConcurrentHashMap.newKeySet();

  /** The numbers whose time for the commit ends first. */
  private final AtomicReference<Reservation> mostUrgent = new AtomicReference<>();

  private final AtomicReference<Throwable> writeError = new AtomicReference<>();
  private volatile boolean isStopped;

  /** Throws the error of a write that was still running, or ExpiredException. */
  void awaitWrites() throws Throwable {
    writeError.set(null);
    while (true) {
      // A nested transaction awaits its own writes, which may be waiting for the locks of this one.
      var awaited = running.stream().filter(it -> it.attempts.getFirst() == this).findAny();
      if (writeError.get() != null) throw writeError.get();
      Reservation urgent = mostUrgent.get();
      if (spareMsOf(urgent) <= 0) throw new ExpiredException(urgent);
      if (awaited.isEmpty()) return;
      Deadline.inMs(RECHECK_MS).sleepUnlessDone(awaited.get().ended);
    }
  }

  /** Refuses every further save, and waits for running ones until their numbers expire. */
  void stop() {
    isStopped = true;
    for (WatchedWrite write : running) {
      Reservation reservation = write.reservation;
      if (reservation != null)
        Deadline.inMs(reservation.timeLeft().toMillis()).sleepUnlessDone(write.ended);
    }
  }

  void add(Reservation reservation) {
    mostUrgent.updateAndGet(it -> spareMsOf(reservation) < spareMsOf(it) ? reservation : it);
  }

  private static double spareMsOf(Reservation reservation) {
    if (reservation == null) return Double.POSITIVE_INFINITY;
    return (1 - COMMIT_SHARE) * reservation.lastsMs - reservation.elapsedMs();
  }

  /** Reports the steps of one write to the attempts around it, innermost first. */
  static final class WatchedWrite {
    private final List<Attempt> attempts;
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private volatile Reservation reservation;

    WatchedWrite(List<Attempt> attempts) {
      this.attempts = attempts;
    }

    void begin() {
      if (isRefused()) throw refusal();
      for (Attempt attempt : attempts) attempt.running.add(this);
    }

    /** Returns the reservation if its save may begin. Otherwise it cancels it and throws. */
    Reservation admit(Reservation reserved) {
      reservation = reserved;
      if (isRefused()) {
        reserved.cancel();
        throw refusal();
      }
      for (Attempt attempt : attempts) attempt.add(reserved);
      return reserved;
    }

    /** The error is null after a success. */
    void end(Throwable error) {
      if (!attempts.isEmpty()) attempts.getFirst().writeError.compareAndSet(null, error);
      for (Attempt attempt : attempts) attempt.running.remove(this);
      ended.complete(null);
    }

    private boolean isRefused() {
      return attempts.stream().anyMatch(it -> it.isStopped);
    }

    private static RuntimeException refusal() {
      String message =
          "nothing was stored, because the transaction of this write has failed; use"
              + " SeqClient.independent() for work that commits by itself";
      return new Errors.Failed("ABORTED", message, null);
    }
  }
}
