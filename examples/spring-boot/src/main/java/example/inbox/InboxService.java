package example.inbox;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Optional;
import java.util.function.LongConsumer;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.http.HttpStatus;
import org.springframework.stereotype.Service;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.server.ResponseStatusException;
import seqsvr.Counter;
import seqsvr.SeqClient;
import seqsvr.SeqClient.TxOption;

@Service
class InboxService {
  static final String KEY_PREFIX = "inbox/";

  /** A key has at most 512 bytes. */
  private static final int NAME_MAX_BYTES = 512 - KEY_PREFIX.length();

  /** PostgreSQL's index has room for 2,700 bytes of a name and an id. */
  private static final int ID_MAX_BYTES = 2_000;

  private final SeqClient client;
  private final UserRepository users;
  private final MessageRepository messages;
  private final TransactionTemplate template;
  private final TxOption[] options;

  InboxService(
      SeqClient client,
      UserRepository users,
      MessageRepository messages,
      TransactionTemplate template,
      @Value("${seqsvr.mark}") String mark) {
    this.client = client;
    this.users = users;
    this.messages = messages;
    this.template = template;
    options =
        mark.isEmpty()
            ? new TxOption[] {TxOption.REPEATABLE}
            : new TxOption[] {TxOption.REPEATABLE, TxOption.HAS_MARK};
  }

  static Counter counterOf(String inbox) {
    return Counter.key(KEY_PREFIX + inbox);
  }

  /** The access check. It returns the user's inbox as the database spells it. */
  Optional<String> inboxOf(String name) {
    // Real authentication goes here: check that the caller may use this inbox, and register nobody.
    if (name.isEmpty() || name.getBytes(UTF_8).length > NAME_MAX_BYTES) return Optional.empty();
    User user = users.find(name).orElseGet(() -> register(name));
    return user.isActive ? Optional.of(user.name) : Optional.empty();
  }

  long send(String inbox, String id, String body) throws InterruptedException {
    if (id.getBytes(UTF_8).length > ID_MAX_BYTES)
      throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "the id is too long");
    return write(
        inbox,
        seq -> {
          messages.upsert(inbox, id, seq, body);
          // This stands for any later step that rolls the transaction back.
          if (body.contains("spam"))
            throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "a message must not be spam");
        });
  }

  long edit(String inbox, String id, String body) throws InterruptedException {
    return write(inbox, seq -> requireFound(messages.edit(inbox, id, seq, body)));
  }

  long delete(String inbox, String id) throws InterruptedException {
    return write(inbox, seq -> requireFound(messages.markDeleted(inbox, id, seq)));
  }

  private User register(String name) {
    users.register(name);
    return users.find(name).orElseThrow();
  }

  /** Readers get the change after this transaction has committed. */
  private long write(String inbox, LongConsumer store) throws InterruptedException {
    return client.transaction(
        template::executeWithoutResult,
        status -> client.write(counterOf(inbox), store::accept),
        options);
  }

  private static void requireFound(int rowCount) {
    if (rowCount == 0) throw new ResponseStatusException(HttpStatus.NOT_FOUND);
  }
}
