import java.util.concurrent.Callable;
import org.redisson.Redisson;
import org.redisson.api.RAtomicLong;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;

/** What the lines of docs/redis.md need for Spring and Redisson. A subclass holds the lines. */
public class Patterns {
  protected final String key;
  protected final LettuceConnectionFactory factory;
  protected final StringRedisTemplate template;
  protected final RedissonClient redisson;
  protected final RAtomicLong atomicLong;

  protected Patterns(String url, String key) {
    this.key = key;
    factory = new LettuceConnectionFactory(LettuceConnectionFactory.createRedisConfiguration(url));
    factory.start();
    template = new StringRedisTemplate(factory);
    Config config = new Config();
    config.useSingleServer().setAddress(url);
    redisson = Redisson.create(config);
    atomicLong = redisson.getAtomicLong(key);
  }

  protected static void show(Callable<Object> line) {
    try {
      System.out.println("ok " + line.call());
    } catch (Exception error) {
      String cause = NestedExceptionUtils.getMostSpecificCause(error).toString();
      System.out.println("error " + cause.replace('\n', ' '));
    }
  }
}
