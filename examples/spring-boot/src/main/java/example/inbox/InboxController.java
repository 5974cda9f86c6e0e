package example.inbox;

import org.springframework.http.HttpStatus;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.PatchMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

@RestController
@RequestMapping("/inboxes/{user}")
class InboxController {
  record Draft(String id, String body) {}

  record Receipt(String seq) {
    Receipt(long seq) {
      this(Long.toString(seq));
    }
  }

  private final InboxService inboxes;

  InboxController(InboxService inboxes) {
    this.inboxes = inboxes;
  }

  @PostMapping("/messages")
  Receipt send(@PathVariable String user, @RequestBody Draft draft) throws InterruptedException {
    require(draft.id() != null && draft.body() != null, "a message must have an id and a body");
    return new Receipt(inboxes.send(ownInbox(user), draft.id(), draft.body()));
  }

  @PatchMapping("/messages/{id}")
  Receipt edit(@PathVariable String user, @PathVariable String id, @RequestBody Draft draft)
      throws InterruptedException {
    require(draft.body() != null, "an edit must have a body");
    return new Receipt(inboxes.edit(ownInbox(user), id, draft.body()));
  }

  @DeleteMapping("/messages/{id}")
  Receipt delete(@PathVariable String user, @PathVariable String id) throws InterruptedException {
    return new Receipt(inboxes.delete(ownInbox(user), id));
  }

  private String ownInbox(String user) {
    return inboxes
        .inboxOf(user)
        .orElseThrow(() -> new ResponseStatusException(HttpStatus.FORBIDDEN));
  }

  private static void require(boolean isValid, String rule) {
    if (!isValid) throw new ResponseStatusException(HttpStatus.BAD_REQUEST, rule);
  }
}
