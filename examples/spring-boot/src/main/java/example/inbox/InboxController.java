package example.inbox;

import example.inbox.InboxService.Message;
import io.lettuce.core.RedisException;
import java.io.IOException;
import java.util.List;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import seqsvr.Feed;
import seqsvr.Follower;
import seqsvr.SeqClient;
import seqsvr.SeqError;

@RestController
@RequestMapping("/inboxes/{user}")
class InboxController {
  private static final long NO_TIMEOUT = 0;

  record Draft(String id, String body) {}

  record Receipt(String seq) {}

  record Page(String upTo, boolean more, List<Message> messages) {
    Page(Feed.Page<Message> page) {
      this(page.cursor(), page.more(), page.rows());
    }
  }

  private final InboxService inboxes;
  private final Feed<String, Message> feed;

  InboxController(InboxService inboxes, Feed<String, Message> feed) {
    this.inboxes = inboxes;
    this.feed = feed;
  }

  @PostMapping("/messages")
  Receipt send(@PathVariable String user, @RequestBody Draft draft) throws Exception {
    if (draft.id() == null || draft.body() == null)
      throw new ResponseStatusException(
          HttpStatus.BAD_REQUEST, "a message must have an id and a body");
    return new Receipt(Long.toString(inboxes.send(user, draft.id(), draft.body())));
  }

  @GetMapping("/messages")
  Page sync(@PathVariable String user, @RequestParam(defaultValue = "0") long after)
      throws InterruptedException {
    return new Page(feed.sync(user, after));
  }

  @GetMapping("/stream")
  SseEmitter stream(@PathVariable String user, @RequestParam(defaultValue = "0") long after)
      throws IOException {
    var emitter = new SseEmitter(NO_TIMEOUT);
    emitter.send(SseEmitter.event().comment("connected"));
    var subscription =
        feed.follow(user, after, page -> emitter.send(new Page(page)), emitter::completeWithError);
    emitter.onCompletion(subscription::close);
    return emitter;
  }

  @ExceptionHandler({
    RedisException.class,
    SeqClient.LateException.class,
    Follower.CursorAheadException.class,
    IllegalArgumentException.class
  })
  ProblemDetail explain(RuntimeException error) {
    HttpStatus status = HttpStatus.SERVICE_UNAVAILABLE; // The sender retries with the same id.
    if (error instanceof Follower.CursorAheadException) status = HttpStatus.CONFLICT;
    if (error instanceof IllegalArgumentException
        || "INVALID_ARGUMENT".equals(SeqError.codeOf(error))) status = HttpStatus.BAD_REQUEST;
    return ProblemDetail.forStatusAndDetail(status, error.getMessage());
  }
}
