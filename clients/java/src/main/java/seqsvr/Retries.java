package seqsvr;

import io.lettuce.core.RedisException;

/** Decides when one call is sent again after transient errors, and which of them it reports. */
final class Retries {
  /** The pause after a call's first connection has failed, which may only have been stale. */
  private static final Pause BEFORE_RECONNECT = new Pause(10);

  private static final Pause BEFORE_RESEND = new Pause(Gateway.RESEND_EVERY_MS);

  private final Deadline deadline;
  private Deadline end;
  RedisException reported;

  Retries(Deadline deadline) {
    this.deadline = deadline;
    end = deadline;
  }

  /** Notes a failed attempt, and waits until the next one is due. */
  void pauseAfter(RedisException error) {
    end = error instanceof Errors.WrongCluster ? end.atMostMs(Gateway.REFUSAL_MAX_MS) : deadline;
    boolean mayBeStale = reported == null && error instanceof Errors.Failed;
    // An attempt that only waited for a connection says less than the one before it.
    boolean hasOnlyWaited = error instanceof Errors.NotConnected it && it.code().equals("TIMEOUT");
    if (reported == null || !hasOnlyWaited) reported = error;
    (mayBeStale ? BEFORE_RECONNECT : BEFORE_RESEND).sleep(end);
  }

  boolean isOver() {
    return end.hasPassed();
  }
}
