package seqsvr;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.HashSet;
import java.util.Set;

/**
 * Keeps the process alive while a feed has listening devices, unless only daemon threads have begun
 * them. All other threads of a feed are daemons. Any thread may call it.
 */
final class KeepAlive {
  private final Set<DeviceReader<?, ?>> devices = new HashSet<>();

  /** The pause after the last device lets its callback finish, or begin another. */
  private Deadline idleEnd = Deadline.inMs(0);

  private boolean isRunning;
  private boolean isClosed;

  synchronized void add(DeviceReader<?, ?> device) {
    if (!isRunning && !device.isCallerDaemon) {
      FeedRuntime.platformThreads().daemon(false).name("seqsvr-feed").start(this::awaitIdle);
      isRunning = true;
    }
    devices.add(device);
  }

  synchronized void remove(DeviceReader<?, ?> device) {
    if (!devices.remove(device) || !devices.isEmpty()) return;
    idleEnd = Deadline.inMs(FeedRuntime.IDLE_MAX_MS);
    notifyAll();
  }

  synchronized void close() {
    isClosed = true;
    notifyAll();
  }

  private synchronized void awaitIdle() {
    try {
      while (!isClosed && !(devices.isEmpty() && idleEnd.hasPassed())) {
        if (devices.isEmpty()) NANOSECONDS.timedWait(this, idleEnd.leftNs());
        else wait();
      }
    } catch (InterruptedException error) {
      Thread.currentThread().interrupt(); // A container stops its application's threads this way.
    }
    isRunning = false;
  }
}
