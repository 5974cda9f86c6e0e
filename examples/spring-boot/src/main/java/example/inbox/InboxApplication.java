package example.inbox;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.jdbc.core.simple.JdbcClient;
import seqsvr.Feed;
import seqsvr.SeqClient;

@SpringBootApplication
public class InboxApplication {
  public static void main(String[] args) {
    SpringApplication.run(InboxApplication.class, args);
  }

  @Bean
  RedisClient redisClient(@Value("${seqsvr.url}") String url) {
    return RedisClient.create(url);
  }

  @Bean
  SeqClient seqClient(
      RedisClient redis,
      @Value("${seqsvr.url}") String url,
      @Value("${seqsvr.nodes}") String nodes,
      Environment environment,
      MessageRepository messages) {
    SeqClient client =
        nodes.isEmpty() ? new SeqClient(redis) : new SeqClient(redis, RedisURI.create(url), nodes);
    if (!environment.matchesProfiles("dev")) return client;
    // The check can share the pool, because a scope ends after its connection is returned.
    return client.withVisibilityCheck((counter, seq) -> {
      String inbox = counter.name().substring(InboxService.KEY_PREFIX.length());
      return messages.existsByInboxAndSeqGreaterThanEqual(inbox, seq);
    });
  }

  @Bean
  Feed<String, Message> feed(
      SeqClient client,
      MessageRepository messages,
      JdbcClient jdbc,
      @Value("${seqsvr.mark}") String mark,
      @Value("${seqsvr.raise-marks}") String raiseMarks) {
    Feed<String, Message> feed = client.feed(messages::read, message -> message.seq);
    // Under row-level security, or if a read depends on who asks, replace shared with context.
    feed.counter(InboxService::counterOf).shared(true);
    if (mark.isEmpty()) return feed;
    return feed.raiseMarks(batch -> jdbc.sql(raiseMarks).param(batch).query(String.class).single());
  }
}
