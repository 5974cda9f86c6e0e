package example.inbox;

import java.util.List;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.server.ResponseStatusException;
import seqsvr.Counter;
import seqsvr.SeqClient;

@Service
public class InboxService {
  /** Numbers are strings in JSON, because JavaScript rounds integers above 2^53. */
  public record Message(String id, String seq, String body) {}

  private static final String KEY_PREFIX = "inbox/";

  // Keep the higher number, or a delayed attempt would move the message behind a cursor.
  private static final String UPSERT =
      """
      INSERT INTO messages (inbox, id, seq, body) VALUES (?, ?, ?, ?)
      ON CONFLICT (inbox, id) DO UPDATE SET seq = GREATEST(messages.seq, EXCLUDED.seq)
      """;
  private static final String SELECT =
      "SELECT id, seq, body FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?";

  private final SeqClient client;
  private final JdbcClient jdbc;
  private final TransactionTemplate template;

  InboxService(SeqClient client, JdbcClient jdbc, TransactionTemplate template) {
    this.client = client;
    this.jdbc = jdbc;
    this.template = template;
  }

  static Counter inboxOf(String user) {
    return Counter.key(KEY_PREFIX + user);
  }

  static boolean isVisible(JdbcClient jdbc, Counter inbox, long seq) {
    return jdbc.sql("SELECT EXISTS (SELECT 1 FROM messages WHERE inbox = ? AND seq >= ?)")
        .params(inbox.name().substring(KEY_PREFIX.length()), seq)
        .query(Boolean.class)
        .single();
  }

  /** Readers get the message after this transaction has committed. */
  public long send(String user, String id, String body) throws InterruptedException {
    return client.transaction(template::executeWithoutResult, status -> store(user, id, body));
  }

  private long store(String user, String id, String body) throws InterruptedException {
    long written =
        client.write(inboxOf(user), seq -> jdbc.sql(UPSERT).params(user, id, seq, body).update());
    // This stands for any later step that rolls the transaction back.
    if (body.contains("spam"))
      throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "a message must not be spam");
    return written;
  }

  public List<Message> read(String user, long after, int limit) {
    return jdbc.sql(SELECT).params(user, after, limit).query(Message.class).list();
  }
}
