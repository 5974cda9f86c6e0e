package seqsvr;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;

/** Follows each counter once, and tells all its devices in one step of the event loop. */
final class Watches {
  private static final class Watch {
    final Set<DeviceReader<?, ?>> devices = new HashSet<>();
    Follower.Reader reader;
    Stability last;

    void tell(Stability heard) {
      last = heard;
      for (var device : devices) device.onNews(heard);
    }
  }

  private final SeqClient client;
  private final EventLoop loop;
  private final Map<Counter, Watch> watches = new HashMap<>();
  private Future<?> idleTimer = completedFuture(null);
  private volatile Follower follower;

  Watches(SeqClient client, EventLoop loop) {
    this.client = client;
    this.loop = loop;
  }

  void join(DeviceReader<?, ?> device) {
    idleTimer.cancel(false);
    if (follower == null) follower = new Follower(client, loop);
    Counter counter = device.counter;
    Watch watch = watches.computeIfAbsent(counter, _ -> new Watch());
    watch.devices.add(device);
    if (watch.last != null) device.onNews(watch.last);
    if (watch.reader == null)
      watch.reader = follower.listen(counter, watch::tell, error -> fail(counter, watch, error));
  }

  void leave(DeviceReader<?, ?> device) {
    Watch watch = watches.get(device.counter);
    if (watch == null || !watch.devices.remove(device) || !watch.devices.isEmpty()) return;
    watch.reader.close();
    remove(device.counter, watch);
  }

  /** Closes the connection. Any thread may call it. */
  void disconnect() {
    Follower open = follower;
    if (open != null) open.close();
  }

  /** Closes the connection unless a device needs it. The next device opens another. */
  void dropIfIdle() {
    if (!watches.isEmpty()) return;
    disconnect();
    follower = null;
  }

  private void fail(Counter counter, Watch watch, RuntimeException error) {
    remove(counter, watch);
    var failure = Errors.withArgument("id", error);
    for (var device : watch.devices) device.ended.completeExceptionally(failure);
  }

  /** The connection outlasts the gap between two long polls. */
  private void remove(Counter counter, Watch watch) {
    if (!watches.remove(counter, watch) || !watches.isEmpty()) return;
    idleTimer = loop.at(Deadline.inMs(FeedRuntime.IDLE_MAX_MS), this::dropIfIdle);
  }
}
