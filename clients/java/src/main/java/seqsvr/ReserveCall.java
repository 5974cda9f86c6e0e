package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.function.Supplier;
import seqsvr.Connection.Command;

/** Obtains a reservation that has time left, and cancels what its failed attempts have reserved. */
final class ReserveCall {
  private static final long CANCEL_MAX_MS = 2_000;

  /**
   * Lets a node forward the reservations of one connection together. Callers use any connection.
   */
  private static final String UNORDERED_PREFIX = "unordered-";

  private static final int ID_RANDOM_BYTES = 16;
  private static final SecureRandom RANDOM = systemRandom();

  private final SeqClient client;
  private final List<Counter> counters;
  private final Deadline deadline;

  /** The command whose id may hold numbers, or null. A resend gets the same numbers. */
  private List<String> words;

  private Clock.Time askedAt;

  ReserveCall(SeqClient client, List<Counter> counters, Deadline deadline) {
    this.client = client;
    this.counters = counters;
    this.deadline = deadline;
  }

  Reservation run() {
    try {
      return Gateway.retry(deadline, this::attempt);
    } catch (RedisException error) {
      // The caller need not wait for a wrong cluster to be refused a second time.
      if (words != null) cancel(error instanceof Errors.WrongCluster ? Deadline.inMs(0) : deadline);
      throw error;
    }
  }

  private Reservation attempt() {
    if (words == null) {
      askedAt = client.clock.now();
      words = new ArrayList<>(List.of("ID", newId(), counters.getFirst().kind()));
      for (Counter counter : counters) words.add(counter.name());
    }
    List<?> reply;
    try {
      reply = client.gateway.sendOnce(Command.RESERVE, words, deadline, 0);
    } catch (Errors.Loading error) {
      // One dead owner must not hold the readers of the other counters through every resend.
      if (counters.size() > 1) cancel(deadline);
      throw error;
    }
    var reservation = new Reservation(client, counters, askedAt, reply);
    if (!reservation.isOverdue()) return reservation;
    words = null;
    reservation.cancel(deadline.atMostMs(CANCEL_MAX_MS));
    throw new Errors.Failed("TIMEOUT", "the numbers arrived too late to save a record", null);
  }

  /** An owner remembers short ids at less cost, so this is not a UUID. */
  private static String newId() {
    // nextBytes() has state, which the copies of a process that resume from one snapshot share.
    byte[] bytes = RANDOM.generateSeed(ID_RANDOM_BYTES);
    return UNORDERED_PREFIX + Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
  }

  /** On Unix the default takes its seeds from /dev/random, which blocks on older kernels. */
  private static SecureRandom systemRandom() {
    try {
      return SecureRandom.getInstance("NativePRNGNonBlocking");
    } catch (NoSuchAlgorithmException notUnix) {
      return new SecureRandom();
    }
  }

  /** Cancels by id, with resends. They continue in the background after {@code waitEnd}. */
  private void cancel(Deadline waitEnd) {
    List<String> cancelled = words;
    words = null; // An id that may be cancelled must NEVER be used again.
    Gateway gateway = client.gateway;
    Deadline end = Deadline.inMs(CANCEL_MAX_MS);
    Executor executor = waitEnd.leftNs() > end.leftNs() ? Runnable::run : gateway.cancels;
    // In the background, this could restart the health checks of a closed client.
    var chosen = gateway.chosenNode();
    Supplier<List<?>> attempt =
        () -> {
          var node = chosen.thenApply(first -> gateway.nodes.current());
          return gateway.sendOnce(node, Command.CANCEL, cancelled, end, 0);
        };
    try {
      waitEnd.await(CompletableFuture.runAsync(() -> Gateway.retry(end, attempt), executor));
    } catch (CompletionException error) {
      LOG.log(DEBUG, "the cancel of a failed reserve was not confirmed", error);
    }
  }
}
