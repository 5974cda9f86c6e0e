import org.springframework.jdbc.core.JdbcTemplate;
import seqsvr.Counter;

/** Holds the statements for a table of messages in PostgreSQL. */
public record Messages(JdbcTemplate jdbc) {
  /**
   * Stores or edits a message in the callback of a write. The row keeps the higher number, because
   * a delayed attempt would otherwise move it behind a reader's cursor.
   */
  public void save(Counter inbox, String id, long seq, String body) {
    String upsert =
        """
        INSERT INTO messages (inbox, id, seq, body) VALUES (?, ?, ?, ?) ON CONFLICT (inbox, id)
        DO UPDATE SET body = EXCLUDED.body, seq = GREATEST(messages.seq, EXCLUDED.seq)
        """;
    jdbc.update(upsert, inbox.name(), id, seq, body);
  }

  /**
   * Answers the visibility check, which finds forgotten transactions. In development, use the
   * client from {@code client.withVisibilityCheck(new Messages(checkJdbc)::isVisible)}. Give {@code
   * checkJdbc} its own pool, because writers could otherwise take all of its connections.
   */
  public boolean isVisible(Counter inbox, long seq) {
    String query = "SELECT EXISTS (SELECT 1 FROM messages WHERE inbox = ? AND seq >= ?)";
    return jdbc.queryForObject(query, Boolean.class, inbox.name(), seq);
  }
}
