package seqsvr;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.RolledBack;
import seqsvr.SeqClient.Store;

/** One call of write. It reserves, stores and settles in rounds, until no counter is late. */
final class Write<Failure extends Exception> {
  private static final int ROUNDS_MAX = 5;
  private static final long NEW_WAIT_MAX_MS = 5_000;
  private static final long REPEAT_WAIT_MAX_MS = 600_000;
  private static final boolean HAS_SPRING = hasSpring();
  private static final ThreadLocal<Boolean> IS_IN_STORE = ThreadLocal.withInitial(() -> false);

  private final SeqClient client;
  private final List<Counter> counters;
  private final Store<List<Long>, Failure> store;
  private final Map<Counter, Long> seqs = new HashMap<>();

  Write(SeqClient client, List<Counter> counters, Store<List<Long>, Failure> store) {
    this.client = client;
    this.counters = counters;
    this.store = store;
  }

  List<Long> run() throws Failure, InterruptedException {
    List<Counter> late = settle(reserveAndStore(counters, false));
    for (int round = 1; !late.isEmpty(); round++) {
      if (round == ROUNDS_MAX) throw new LateException(late + " was late five times", null);
      try {
        late = settle(reserveAndStore(late, true));
      } catch (Exception error) {
        if (error instanceof InterruptedException) Thread.currentThread().interrupt();
        // RolledBack would deny the commit of the first round.
        throw new LateException(late + " was late, and storing it again failed", error);
      }
    }
    return seqsInOrder();
  }

  private Reservation reserveAndStore(List<Counter> due, boolean isRepeat)
      throws Failure, InterruptedException {
    Deadline deadline = client.deadline();
    Reservation reservation = null;
    try (var permit = client.limiter.request(isRepeat, IS_IN_STORE.get() || isInTransaction())) {
      permit.await(
          isRepeat ? Deadline.inMs(REPEAT_WAIT_MAX_MS) : deadline.atMostMs(NEW_WAIT_MAX_MS));
      reservation = new ReserveCall(client, due, isRepeat ? client.deadline() : deadline).run();
      if (Thread.interrupted()) {
        reservation.cancel();
        throw new InterruptedException();
      }
      for (int at = 0; at < due.size(); at++) seqs.put(due.get(at), reservation.seqs().get(at));
      runStore(permit, reservation.lastsMs);
      return reservation;
    } catch (RolledBack error) {
      // After any other error the record may still be committed, so the reservation must expire.
      reservation.cancel();
      throw error;
    }
  }

  private void runStore(WriteLimiter.Permit permit, long lastsMs) throws Failure {
    boolean wasInStore = IS_IN_STORE.get();
    boolean hasThrown = true;
    long startMs = client.clock.now().monotonicMs();
    IS_IN_STORE.set(true);
    try {
      store.store(seqsInOrder());
      hasThrown = false;
    } finally {
      IS_IN_STORE.set(wasInStore);
      permit.report(client.clock.now().monotonicMs() - startMs, lastsMs, hasThrown);
    }
  }

  /** Settles now or with the open transaction, and returns the counters that are already late. */
  private List<Counter> settle(Reservation reservation) {
    if (client.isIndependent || !isInTransaction())
      return reservation.settle(reservation.elapsedMs());
    boolean isReplaced = reservation.isOverdue();
    SpringTransaction.settleAfterCommit(reservation, isReplaced);
    return isReplaced ? reservation.counters : List.of();
  }

  private List<Long> seqsInOrder() {
    return counters.stream().map(seqs::get).toList();
  }

  private static boolean isInTransaction() {
    return HAS_SPRING && SpringTransaction.isOpen();
  }

  private static boolean hasSpring() {
    try {
      Class.forName("org.springframework.transaction.support.TransactionSynchronization");
      return true;
    } catch (ClassNotFoundException absent) {
      return false;
    }
  }
}
