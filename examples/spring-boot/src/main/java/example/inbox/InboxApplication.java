package example.inbox;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.core.task.TaskExecutor;
import seqsvr.Follower;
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
      @Value("${seqsvr.nodes}") String nodes) {
    return nodes.isEmpty()
        ? new SeqClient(redis)
        : new SeqClient(redis, RedisURI.create(url), nodes);
  }

  @Bean
  Follower follower(SeqClient client, TaskExecutor applicationTaskExecutor) {
    return new Follower(client, applicationTaskExecutor);
  }
}
