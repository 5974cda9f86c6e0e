package example.inbox;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.function.Function;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import seqsvr.Feed;
import seqsvr.SeqError;

/** Pushes one device's pages as server-sent events. It holds a thread only while it sends. */
class EventStream {
  private static final Logger LOG = LoggerFactory.getLogger(EventStream.class);
  private static final long NO_TIMEOUT = 0;
  private static final long HEARTBEAT_EVERY_SECONDS = 10;

  /** The headers leave with the first event. Until then, a wrong cursor still gets its status. */
  private static final long FIRST_HEARTBEAT_SECONDS = 1;

  /** Each stream takes at most one thread, so a device that does not read delays no other. */
  private static final Executor HEARTBEATS = Executors.newCachedThreadPool();

  private final SseEmitter emitter = new SseEmitter(NO_TIMEOUT);
  private final Function<Feed.Page<Message>, Page> checked;
  private volatile boolean hasSent;

  /** The stream ends if `checked` throws. */
  EventStream(Function<Feed.Page<Message>, Page> checked) {
    this.checked = checked;
  }

  SseEmitter follow(Feed<String, Message> feed, String inbox, String cursor) {
    Feed.Subscription subscription = feed.follow(inbox, cursor, this::deliver, this::end);
    emitter.onCompletion(subscription::close);
    scheduleHeartbeat(FIRST_HEARTBEAT_SECONDS);
    return emitter;
  }

  private void deliver(Feed.Page<Message> page) throws IOException {
    send(SseEmitter.event().id(page.resume()).data(checked.apply(page)));
  }

  private void end(RuntimeException error) {
    if (!hasSent) {
      emitter.completeWithError(error);
      return;
    }
    if ("INVALID_ARGUMENT".equals(SeqError.codeOf(error))) LOG.warn("a stream failed", error);
    try {
      // It is too late for a status, and after a silent end the device would try its cursor again.
      if ("cursor".equals(SeqError.argumentOf(error)))
        send(SseEmitter.event().name("error").data(error.getMessage()));
    } catch (IOException | IllegalStateException gone) {
      LOG.debug("a device has left before its error", gone);
    }
    emitter.complete();
  }

  private void scheduleHeartbeat(long delaySeconds) {
    CompletableFuture.delayedExecutor(delaySeconds, SECONDS, HEARTBEATS).execute(this::heartbeat);
  }

  /** Only a failed send shows that a device has gone. Tomcat then completes the emitter. */
  private void heartbeat() {
    try {
      send(SseEmitter.event().comment("connected"));
      scheduleHeartbeat(HEARTBEAT_EVERY_SECONDS);
    } catch (IOException | IllegalStateException ended) {
      LOG.debug("the heartbeats of a stream have ended", ended);
    }
  }

  private void send(SseEmitter.SseEventBuilder event) throws IOException {
    hasSent = true;
    emitter.send(event);
  }
}
