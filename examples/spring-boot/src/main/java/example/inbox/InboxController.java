package example.inbox;

import io.lettuce.core.RedisException;
import java.io.IOException;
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
import seqsvr.Follower;
import seqsvr.SeqClient;
import seqsvr.SeqError;

@RestController
@RequestMapping("/inboxes/{user}")
class InboxController {
  private static final long NO_TIMEOUT = 0;

  record Draft(String id, String body) {}

  record Receipt(String seq) {}

  private final InboxService inboxes;
  private final Follower follower;

  InboxController(InboxService inboxes, Follower follower) {
    this.inboxes = inboxes;
    this.follower = follower;
  }

  @PostMapping("/messages")
  Receipt send(@PathVariable String user, @RequestBody Draft draft) throws Exception {
    if (draft.id() == null || draft.body() == null)
      throw new ResponseStatusException(
          HttpStatus.BAD_REQUEST, "a message must have an id and a body");
    return new Receipt(Long.toString(inboxes.send(user, draft.id(), draft.body())));
  }

  @GetMapping("/messages")
  InboxService.Page sync(@PathVariable String user, @RequestParam(defaultValue = "0") long after) {
    return inboxes.sync(user, after);
  }

  @GetMapping("/stream")
  SseEmitter stream(@PathVariable String user, @RequestParam(defaultValue = "0") long after)
      throws IOException {
    var emitter = new SseEmitter(NO_TIMEOUT);
    emitter.send(SseEmitter.event().comment("connected"));
    Follower.Reader reader =
        follower.add(
            InboxService.inboxOf(user),
            after,
            range -> emitter.send(inboxes.read(user, range.after(), range.upTo())),
            emitter::completeWithError);
    emitter.onCompletion(reader::close);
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
