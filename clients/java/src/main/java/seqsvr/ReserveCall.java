package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import seqsvr.Connection.Command;

/** Obtains a reservation that has time left, and cancels what its failed attempts have reserved. */
final class ReserveCall {
  private static final long CANCEL_MAX_MS = 2_000;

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
      if (words != null) cancel();
      throw error;
    }
  }

  private Reservation attempt() {
    if (words == null) {
      askedAt = client.clock.now();
      words = new ArrayList<>(List.of("ID", UUID.randomUUID().toString(), counters.get(0).kind()));
      for (Counter counter : counters) words.add(counter.name());
    }
    List<?> reply;
    try {
      reply = client.gateway.sendOnce(Command.RESERVE, words, deadline, 0);
    } catch (Errors.Loading error) {
      // One dead owner must not hold the readers of the other counters through every resend.
      if (counters.size() > 1) cancel();
      throw error;
    }
    var reservation = new Reservation(client, counters, askedAt, reply);
    if (!reservation.isOverdue()) return reservation;
    words = null;
    reservation.cancel(deadline.atMostMs(CANCEL_MAX_MS));
    throw new Errors.Failed("TIMEOUT", "the numbers arrived too late to store a record", null);
  }

  /** Cancels by id. The command continues in the background if the caller has no time left. */
  private void cancel() {
    List<String> cancelled = words;
    words = null; // An id that may be cancelled must NEVER be used again.
    Gateway gateway = client.gateway;
    Deadline end = Deadline.inMs(CANCEL_MAX_MS);
    Executor executor = deadline.leftNs() > end.leftNs() ? Runnable::run : gateway.cancels;
    // In the background, this could restart the health checks of a closed client.
    var chosen = gateway.chosenNode();
    Runnable send = () -> gateway.sendOnce(chosen, Command.CANCEL, cancelled, end, 0);
    try {
      deadline.await(CompletableFuture.runAsync(send, executor));
    } catch (CompletionException error) {
      // A node of 0.4.0 refuses this form, so the id still holds its numbers.
      if (error.getCause() instanceof Errors.Refused refusal
          && refusal.code().equals("INVALID_ARGUMENT")) words = cancelled;
      LOG.log(DEBUG, "the cancel of a failed reserve was not confirmed", error);
    }
  }
}
