package seqsvr;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Follows each counter once, and wakes all its devices together. */
final class Watches {
  private static final class Watch {
    final Set<DeviceReader<?, ?>> devices = new HashSet<>();
    Follower.Reader reader;
    Stability last;
  }

  private final SeqClient client;
  private final FeedRuntime<?> runtime;
  private final Map<Counter, Watch> watches = new HashMap<>();
  private Follower follower;

  /** It completes when a device needs the idle connection again. */
  private CompletableFuture<Void> reuse = new CompletableFuture<>();

  Watches(SeqClient client, FeedRuntime<?> runtime) {
    this.client = client;
    this.runtime = runtime;
  }

  synchronized void join(DeviceReader<?, ?> device) {
    runtime.checkOpen();
    reuse.complete(null);
    if (follower == null)
      follower =
          new Follower(client, FeedRuntime.NEW_THREAD, FeedRuntime.platformThreads().daemon());
    Counter counter = device.counter;
    Watch watch = watches.computeIfAbsent(counter, _ -> new Watch());
    watch.devices.add(device);
    if (watch.last != null) device.news.set(watch.last);
    if (watch.reader == null)
      watch.reader =
          follower.listen(counter, it -> tell(watch, it), error -> fail(counter, watch, error));
  }

  synchronized void leave(DeviceReader<?, ?> device) {
    Watch watch = watches.get(device.counter);
    if (watch == null || !watch.devices.remove(device) || !watch.devices.isEmpty()) return;
    watch.reader.close();
    remove(device.counter, watch);
  }

  synchronized void disconnect() {
    if (follower != null) follower.close();
    follower = null;
  }

  /** Closes the connection unless a device needs it. The next device opens another. */
  synchronized void dropIfIdle() {
    if (watches.isEmpty()) disconnect();
  }

  private void tell(Watch watch, Stability heard) {
    List<DeviceReader<?, ?>> devices;
    synchronized (this) {
      watch.last = heard;
      devices = List.copyOf(watch.devices);
    }
    for (var device : devices) device.news.set(heard);
    Waiter.wakeAll(devices.stream().map(it -> it.waiter).toList());
  }

  private synchronized void fail(Counter counter, Watch watch, RuntimeException error) {
    remove(counter, watch);
    var failure = Errors.withArgument("id", error);
    for (var device : watch.devices) device.waiter.end(failure);
  }

  /** The connection outlasts the gap between two long polls. */
  private void remove(Counter counter, Watch watch) {
    if (!watches.remove(counter, watch) || !watches.isEmpty()) return;
    var reused = new CompletableFuture<Void>();
    reuse = reused;
    FeedRuntime.NEW_THREAD.execute(() -> {
      Deadline.inMs(FeedRuntime.IDLE_MAX_MS).sleepUnlessDone(reused);
      if (!reused.isDone()) dropIfIdle();
    });
  }
}
