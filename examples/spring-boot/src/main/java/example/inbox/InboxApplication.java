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
      JdbcClient jdbc) {
    SeqClient client =
        nodes.isEmpty() ? new SeqClient(redis) : new SeqClient(redis, RedisURI.create(url), nodes);
    if (!environment.matchesProfiles("dev")) return client;
    // The check can share the pool, because a scope ends after its connection is returned.
    return client.withVisibilityCheck((inbox, seq) -> InboxService.isVisible(jdbc, inbox, seq));
  }

  @Bean
  Feed<String, InboxService.Message> feed(SeqClient client, InboxService inboxes) {
    return client
        .feed(inboxes::read, message -> Long.parseLong(message.seq()))
        .counter(InboxService::inboxOf);
  }
}
