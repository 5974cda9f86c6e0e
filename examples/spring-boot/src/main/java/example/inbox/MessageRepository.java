package example.inbox;

import java.util.List;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.repository.Repository;

/** Each change keeps the higher number, or a delayed one would move the row behind a cursor. */
interface MessageRepository extends Repository<Message, Message.Key> {
  @Query("FROM Message WHERE inbox = :inbox AND seq > :after ORDER BY seq LIMIT :count")
  List<Message> read(String inbox, long after, int count);

  boolean existsByInboxAndSeqGreaterThanEqual(String inbox, long seq);

  /** A resend undoes no edit or deletion. */
  @Modifying
  @Query(
      """
      INSERT INTO Message m (inbox, messageId, seq, body) VALUES (:inbox, :id, :seq, :body)
      ON CONFLICT (inbox, messageId) DO UPDATE SET seq = GREATEST(m.seq, excluded.seq)
      """)
  void upsert(String inbox, String id, long seq, String body);

  @Modifying
  @Query(
      """
      UPDATE Message SET seq = GREATEST(seq, :seq),
        body = CASE WHEN isDeleted THEN body ELSE :body END
      WHERE inbox = :inbox AND messageId = :id
      """)
  int edit(String inbox, String id, long seq, String body);

  @Modifying
  @Query(
      """
      UPDATE Message SET seq = GREATEST(seq, :seq), body = '', isDeleted = true
      WHERE inbox = :inbox AND messageId = :id
      """)
  int markDeleted(String inbox, String id, long seq);
}
