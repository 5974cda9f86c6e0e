package example.inbox;

import jakarta.servlet.http.HttpServletRequest;
import java.util.Objects;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.web.servlet.ServletRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import seqsvr.Feed;
import seqsvr.SyncServlet;
import seqsvr.SyncServlet.Access;
import tools.jackson.databind.json.JsonMapper;

@Configuration
class SyncConfiguration {
  /** What a device receives. The number is a string, because JavaScript rounds above 2^53. */
  record Row(String id, String seq, String body, boolean deleted) {
    Row(Message message) {
      this(message.messageId, Long.toString(message.seq), message.body, message.isDeleted);
    }
  }

  private final Feed<String, Message> feed;
  private final InboxService inboxes;
  private final String version;

  SyncConfiguration(
      Feed<String, Message> feed,
      InboxService inboxes,
      @Value("${database.version}") String version) {
    this.feed = feed;
    this.inboxes = inboxes;
    this.version = version;
  }

  @Bean
  ServletRegistrationBean<?> sync(JsonMapper mapper) {
    var servlet =
        new SyncServlet<>(
            feed, this::authorize, (row, _) -> mapper.writeValueAsString(new Row(row)));
    return new ServletRegistrationBean<>(servlet, "/sync/*");
  }

  private Access<String> authorize(HttpServletRequest request) {
    String name = Objects.toString(request.getPathInfo(), "/").substring(1);
    return inboxes
        .inboxOf(name)
        .map(inbox -> new Access<>(inbox, inbox, version, null))
        .orElse(null);
  }

  /** Spring sends this event BEFORE it waits for running requests, and closes the beans after. */
  @EventListener(ContextClosedEvent.class)
  void endWaitingRequests() {
    feed.close();
  }
}
