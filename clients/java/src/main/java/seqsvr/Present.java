package seqsvr;

/** Serves one call of present. */
final class Present<Id, Row> extends DeviceReader<Id, Row> {
  private static final long ASK_EVERY_MS = 200;
  private static final long WAIT_MAX_MS = 60_000;

  Present(Feed<Id, Row> feed, Id id) {
    super(feed, id, null, new Waiter());
  }

  String run() throws InterruptedException {
    runtime.waiting.add(waiter);
    try {
      runtime.checkOpen();
      Stability first = null;
      for (Deadline end = Deadline.inMs(WAIT_MAX_MS); !end.hasPassed(); ) {
        ask();
        raise();
        if (first == null) first = heard;
        if (first == null || startAtPresent(first)) return paging.emptyPage().resume();
        waiter.sleep(Deadline.inMs(ASK_EVERY_MS));
      }
      String message = "the mark or the stable number has not moved within " + WAIT_MAX_MS + " ms";
      throw new Errors.Failed("TIMEOUT", message, null);
    } catch (RuntimeException error) {
      throw Errors.naming(key, error);
    } finally {
      leave();
    }
  }

  /**
   * Puts the cursor just below the recent numbers of the first answer. Returns false while a
   * takeover or a busy mark keeps the cursor more than a page away from there.
   */
  private boolean startAtPresent(Stability first) {
    var named = first.recentAt(nowMs());
    long goal = Math.min(upTo, named.isEmpty() ? first.latest() : named.getFirst().first() - 1);
    if ((goal == 0 ? first.latest() : goal - safe) > feed.pageSize) return false;
    requireNoMissedPurge();
    paging.cursor = Math.min(goal, safe);
    return true;
  }
}
