package seqsvr;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

class PauseTest {
  @Test
  void callsThatFailWithinATenthOfThePauseShareItsTimer() {
    var pause = new Pause(200);
    long startNs = System.nanoTime();
    var timer = pause.timerAt(new Deadline(startNs));
    assertSame(timer, pause.timerAt(new Deadline(startNs + MILLISECONDS.toNanos(19))));
    assertNotSame(timer, pause.timerAt(new Deadline(startNs + MILLISECONDS.toNanos(20))));
  }

  @Test
  void deadlineEndsALongerPause() {
    var deadline = Deadline.inMs(1);
    new Pause(3_600_000).sleep(deadline);
    assertTrue(deadline.hasPassed());
  }

  @Test
  void interruptIsKeptForTheCaller() {
    Thread.currentThread().interrupt();
    new Pause(1).sleep(Deadline.inMs(3_600_000));
    assertTrue(Thread.interrupted());
  }
}
