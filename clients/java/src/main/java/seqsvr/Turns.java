package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Limits the callbacks of a feed. Keys take turns, and one key gets at most half of the places. */
final class Turns {
  private final int placeCount;
  private final long timeoutMs;

  /** The key whose turn is next comes first. */
  private final Map<String, Set<CompletableFuture<Void>>> waiting = new LinkedHashMap<>();

  private final Map<String, Integer> running = new HashMap<>();
  private int waitingCount;
  private int runningCount;

  Turns(int placeCount, long timeoutMs) {
    this.placeCount = placeCount;
    this.timeoutMs = timeoutMs;
  }

  /** The caller must release the place if the result succeeds, and continue on another thread. */
  synchronized CompletableFuture<Void> acquire(String key) {
    if (waitingCount >= FeedRuntime.WAITING_MAX)
      throw FeedRuntime.exhausted("has " + waitingCount + " waiting requests");
    var turn = new CompletableFuture<Void>();
    waiting.computeIfAbsent(key, unused -> new LinkedHashSet<>()).add(turn);
    waitingCount += 1;
    grant();
    turn.orTimeout(timeoutMs, MILLISECONDS).whenComplete((none, error) -> remove(key, turn));
    return turn;
  }

  synchronized void release(String key) {
    running.compute(key, (unused, count) -> count == 1 ? null : count - 1);
    runningCount -= 1;
    grant();
  }

  private void grant() {
    for (String key; runningCount < placeCount && (key = nextKey()) != null; ) {
      var turns = waiting.remove(key);
      waiting.put(key, turns);
      var turn = turns.iterator().next();
      remove(key, turn);
      if (!turn.complete(null)) continue;
      running.merge(key, 1, Integer::sum);
      runningCount += 1;
    }
  }

  private String nextKey() {
    for (String key : waiting.keySet())
      if (2 * running.getOrDefault(key, 0) < placeCount) return key;
    return null;
  }

  private synchronized void remove(String key, CompletableFuture<Void> turn) {
    var turns = waiting.get(key);
    if (turns == null || !turns.remove(turn)) return;
    waitingCount -= 1;
    if (turns.isEmpty()) waiting.remove(key);
  }
}
