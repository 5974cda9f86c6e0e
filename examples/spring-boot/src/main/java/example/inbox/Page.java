package example.inbox;

import java.util.List;
import seqsvr.Feed;

/** What a device receives. Numbers are strings, because JavaScript rounds integers above 2^53. */
record Page(String upTo, String resume, boolean more, List<Row> messages) {
  record Row(String id, String seq, String body, boolean deleted) {
    Row(Message message) {
      this(message.messageId, Long.toString(message.seq), message.body, message.isDeleted);
    }
  }

  Page(Feed.Page<Message> page) {
    this(page.cursor(), page.resume(), page.more(), page.rows().stream().map(Row::new).toList());
  }
}
