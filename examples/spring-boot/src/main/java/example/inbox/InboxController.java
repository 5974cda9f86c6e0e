package example.inbox;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.http.HttpStatus;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PatchMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import seqsvr.Feed;

@RestController
@RequestMapping("/inboxes/{user}")
class InboxController {
  /** Tomcat ends an asynchronous request after 30 s. */
  private static final int WAIT_MAX_SECONDS = 25;

  /** A check queries the database, so it must not run on a thread of the feed. */
  private static final Executor ACCESS_CHECKS = Executors.newCachedThreadPool();

  record Draft(String id, String body) {}

  record Receipt(String seq) {
    Receipt(long seq) {
      this(Long.toString(seq));
    }
  }

  private final InboxService inboxes;
  private final Feed<String, Message> feed;

  InboxController(InboxService inboxes, Feed<String, Message> feed) {
    this.inboxes = inboxes;
    this.feed = feed;
  }

  @PostMapping("/messages")
  Receipt send(@PathVariable String user, @RequestBody Draft draft) throws InterruptedException {
    require(draft.id() != null && draft.body() != null, "a message must have an id and a body");
    return new Receipt(inboxes.send(inboxes.authorize(user), draft.id(), draft.body()));
  }

  @PatchMapping("/messages/{id}")
  Receipt edit(@PathVariable String user, @PathVariable String id, @RequestBody Draft draft)
      throws InterruptedException {
    require(draft.body() != null, "an edit must have a body");
    return new Receipt(inboxes.edit(inboxes.authorize(user), id, draft.body()));
  }

  @PatchMapping(path = "/messages/{id}", params = "after")
  CompletableFuture<Page> editAndSync(
      @PathVariable String user,
      @PathVariable String id,
      @RequestBody Draft draft,
      @RequestParam String after)
      throws InterruptedException {
    edit(user, id, draft);
    return sync(user, after, 0);
  }

  @DeleteMapping("/messages/{id}")
  Receipt delete(@PathVariable String user, @PathVariable String id) throws InterruptedException {
    return new Receipt(inboxes.delete(inboxes.authorize(user), id));
  }

  @GetMapping("/messages")
  CompletableFuture<Page> sync(
      @PathVariable String user,
      @RequestParam(defaultValue = "0") String after,
      @RequestParam(defaultValue = "0") int wait) {
    require(wait >= 0, "wait must not be negative");
    Duration limit = Duration.ofSeconds(Math.min(wait, WAIT_MAX_SECONDS));
    return feed.syncAsync(inboxes.authorize(user), after, limit)
        .thenApplyAsync(page -> checked(user, page), ACCESS_CHECKS);
  }

  @GetMapping("/stream")
  SseEmitter stream(
      @PathVariable String user,
      @RequestParam(defaultValue = "0") String after,
      @RequestHeader(name = "Last-Event-ID", defaultValue = "") String lastEventId) {
    // EventSource reconnects to its first URL, so the header is newer.
    String cursor = lastEventId.isEmpty() ? after : lastEventId;
    return new EventStream(page -> checked(user, page))
        .follow(feed, inboxes.authorize(user), cursor);
  }

  /** Spring sends this event BEFORE it waits for running requests, and closes the beans after. */
  @EventListener(ContextClosedEvent.class)
  void endWaitingRequests() {
    feed.close();
  }

  /** The access may have ended while the device waited. */
  private Page checked(String user, Feed.Page<Message> page) {
    if (!page.rows().isEmpty()) inboxes.authorize(user);
    return new Page(page);
  }

  private static void require(boolean isValid, String rule) {
    if (!isValid) throw new ResponseStatusException(HttpStatus.BAD_REQUEST, rule);
  }
}
