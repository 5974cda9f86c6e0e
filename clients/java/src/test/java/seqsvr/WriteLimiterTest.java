package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.LASTS_MS;

import io.lettuce.core.RedisException;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class WriteLimiterTest {
  private long nowMs;
  private final WriteLimiter limiter = new WriteLimiter(() -> new Clock.Time(nowMs, 0));

  @Test
  void limiterStaysOffAfterOccasionalLateSaves() {
    for (int at = 0; at < 500; at++)
      finish(limiter.request(false, false), at % 10 == 0 ? LASTS_MS : 1);
    assertEquals(100, admitted(request(100)));
  }

  @Test
  void limiterAdmitsLateRecordsBeforeNewWrites() {
    stall();
    var fresh = request(10);
    var repeat = limiter.request(true, false);
    assertFalse(repeat.isAdmitted());
    fresh.get(0).close();
    assertTrue(repeat.isAdmitted());
    assertEquals(4, admitted(fresh));
  }

  @Test
  void limiterRaisesAndThenRemovesItsLimitAfterFastSaves() {
    stall();
    var permits = request(20);
    finish(permits.get(0), 1);
    assertEquals(6, admitted(permits));
    finish(permits.get(1), LASTS_MS / 3);
    assertEquals(7, admitted(permits));
    for (var permit : permits.subList(2, 20)) finish(permit, 1);
    assertEquals(100, admitted(request(100)));
  }

  @Test
  void limiterReclaimsThePermitsOfHungSaves() {
    stall();
    request(4);
    nowMs += LASTS_MS;
    assertEquals(4, admitted(request(10)));
  }

  @Test
  void writeThatGivesUpLeavesTheQueue() {
    stall();
    var permits = request(6);
    permits.get(4).close();
    permits.get(0).close();
    assertTrue(permits.get(5).isAdmitted());
  }

  @Test
  void fullQueueRefusesOnlyNewWrites() {
    stall();
    request(WriteLimiter.FIRST_LIMIT + WriteLimiter.WAITING_MAX);
    assertThrows(RedisException.class, () -> request(1));
    assertFalse(limiter.request(true, false).isAdmitted());
  }

  private void stall() {
    for (var permit : request(WriteLimiter.LATE_SCORE_MAX)) finish(permit, LASTS_MS);
  }

  private List<WriteLimiter.Permit> request(int count) {
    return Stream.generate(() -> limiter.request(false, false)).limit(count).toList();
  }

  private static long admitted(List<WriteLimiter.Permit> permits) {
    return permits.stream().filter(WriteLimiter.Permit::isAdmitted).count();
  }

  private static void finish(WriteLimiter.Permit permit, long saveMs) {
    permit.report(saveMs, LASTS_MS, false);
    permit.close();
  }
}
