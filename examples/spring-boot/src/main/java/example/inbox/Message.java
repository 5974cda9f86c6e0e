package example.inbox;

import jakarta.persistence.Column;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.IdClass;
import jakarta.persistence.Table;

/** A deleted message keeps its row, so that devices learn of the deletion. */
@Entity
@Table(name = "messages")
@IdClass(Message.Key.class)
class Message {
  record Key(String inbox, String messageId) {}

  @Id String inbox;

  @Id
  @Column(name = "id")
  String messageId;

  long seq;
  String body;
  boolean isDeleted;
}
