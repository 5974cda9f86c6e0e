import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolVersion;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnection;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisCallback;
import org.springframework.data.redis.core.RedisOperations;
import org.springframework.data.redis.core.SessionCallback;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.support.atomic.RedisAtomicLong;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.Response;

/** Runs the requests of driver.ts with the library that the first argument names. */
public final class Driver {
  private static final BlockingQueue<List<String>> MESSAGES = new LinkedBlockingQueue<>();
  private static Runnable unsubscribe;

  private Driver() {}

  private interface Library {
    Object incr(String key);

    Object incrBy(String key, long count);

    Object get(String key);

    Object pipeline(List<String> keys);

    Object multi(List<String> keys);

    Object call(String name, List<String> args);

    /** Returns what unsubscribes. */
    Runnable subscribe(String channel);

    void close();
  }

  public static void main(String[] arguments) throws Exception {
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    Library library = null;
    for (String line; (line = lines.readLine()) != null; ) {
      List<String> words = List.of(line.split(" "));
      try {
        if (words.get(0).equals("connect")) {
          if (library != null) library.close();
          library = null;
          library = connect(arguments[0], words.get(1), words.get(2).equals("resp2"));
          words = List.of("call", "ECHO", "connected");
        }
        Object reply = run(library, words.get(0), words.subList(1, words.size()));
        System.out.println(flatten(List.of("ok", reply)).collect(Collectors.joining(" ")));
      } catch (RuntimeException error) {
        String cause = NestedExceptionUtils.getMostSpecificCause(error).toString();
        System.out.println("error " + cause.replace('\n', ' '));
      }
    }
    System.exit(0);
  }

  private static Library connect(String name, String url, boolean isResp2) {
    return switch (name) {
      case "jedis" -> new Jedis(URI.create(url), isResp2);
      case "lettuce" -> new Lettuce(url, isResp2);
      case "spring" -> new Spring(RedisURI.create(url), isResp2);
      default -> throw new IllegalArgumentException("unknown library " + name);
    };
  }

  private static Object run(Library library, String verb, List<String> args)
      throws InterruptedException {
    return switch (verb) {
      case "subscribe" -> unsubscribe = library.subscribe(args.get(0));
      case "message" -> MESSAGES.take();
      case "unsubscribe" -> {
        unsubscribe.run();
        yield verb;
      }
      case "incr" -> library.incr(args.get(0));
      case "incrby" -> library.incrBy(args.get(0), Long.parseLong(args.get(1)));
      case "get" -> library.get(args.get(0));
      case "pipeline" -> library.pipeline(args);
      case "multi" -> library.multi(args);
      default -> library.call(args.get(0), args.subList(1, args.size()));
    };
  }

  private static Stream<String> flatten(Object reply) {
    if (reply instanceof List<?> items) return items.stream().flatMap(Driver::flatten);
    return Stream.of(reply instanceof byte[] bytes ? new String(bytes, UTF_8) : "" + reply);
  }

  private static ClientOptions lettuceOptions(boolean isResp2) {
    return ClientOptions.builder().protocolVersion(isResp2 ? ProtocolVersion.RESP2 : null).build();
  }

  private static final class Jedis implements Library {
    private final RedisClient client;

    Jedis(URI url, boolean isResp2) {
      // The default of 2 s is shorter than a takeover.
      var config = DefaultJedisClientConfig.builder(url).socketTimeoutMillis(5000);
      if (isResp2) config.resp2();
      var builder = RedisClient.builder().hostAndPort(url.getHost(), url.getPort());
      client = builder.clientConfig(config.build()).build();
    }

    @Override
    public Object incr(String key) {
      return client.incr(key);
    }

    @Override
    public Object incrBy(String key, long count) {
      return client.incrBy(key, count);
    }

    @Override
    public Object get(String key) {
      return client.get(key);
    }

    @Override
    public Object pipeline(List<String> keys) {
      try (var pipeline = client.pipelined()) {
        var responses = keys.stream().map(pipeline::incr).toList();
        pipeline.sync();
        return responses.stream().map(Response::get).toList();
      }
    }

    @Override
    public Object multi(List<String> keys) {
      try (var transaction = client.multi()) {
        keys.forEach(transaction::incr);
        return transaction.exec();
      }
    }

    @Override
    public Object call(String name, List<String> args) {
      return client.executeCommand(
          new CommandArguments(() -> name.getBytes(UTF_8)).addObjects(args));
    }

    @Override
    public Runnable subscribe(String channel) {
      var pubsub =
          new JedisPubSub() {
            @Override
            public void onMessage(String name, String text) {
              MESSAGES.add(List.of(name, text));
            }
          };
      var listening = CompletableFuture.runAsync(() -> client.subscribe(pubsub, channel));
      return () -> {
        pubsub.unsubscribe();
        listening.join();
      };
    }

    @Override
    public void close() {
      client.close();
    }
  }

  private static final class Lettuce implements Library {
    private final io.lettuce.core.RedisClient client;
    private final StatefulRedisConnection<String, String> connection;

    Lettuce(String url, boolean isResp2) {
      client = io.lettuce.core.RedisClient.create(url);
      client.setOptions(lettuceOptions(isResp2));
      connection = client.connect();
    }

    @Override
    public Object incr(String key) {
      return connection.sync().incr(key);
    }

    @Override
    public Object incrBy(String key, long count) {
      return connection.sync().incrby(key, count);
    }

    @Override
    public Object get(String key) {
      return connection.sync().get(key);
    }

    @Override
    public Object pipeline(List<String> keys) {
      var futures = keys.stream().map(connection.async()::incr).toList();
      return futures.stream().map(future -> future.toCompletableFuture().join()).toList();
    }

    @Override
    public Object multi(List<String> keys) {
      connection.sync().multi();
      keys.forEach(connection.sync()::incr);
      return connection.sync().exec().stream().toList();
    }

    @Override
    public Object call(String name, List<String> args) {
      var output = new NestedMultiOutput<>(StringCodec.UTF8);
      var values = new CommandArgs<>(StringCodec.UTF8).addValues(args);
      return connection.sync().dispatch(() -> name.getBytes(UTF_8), output, values);
    }

    @Override
    public Runnable subscribe(String channel) {
      var pubsub = client.connectPubSub();
      pubsub.addListener(
          new RedisPubSubAdapter<String, String>() {
            @Override
            public void message(String name, String text) {
              MESSAGES.add(List.of(name, text));
            }
          });
      pubsub.sync().subscribe(channel);
      return () -> {
        pubsub.sync().unsubscribe();
        pubsub.close();
      };
    }

    @Override
    public void close() {
      client.close();
    }
  }

  private static final class Spring implements Library {
    private final LettuceConnectionFactory factory;
    private final StringRedisTemplate template;

    Spring(RedisURI url, boolean isResp2) {
      var client = LettuceClientConfiguration.builder().apply(url);
      if (isResp2) client.clientOptions(lettuceOptions(true));
      var server = LettuceConnectionFactory.createRedisConfiguration(url);
      factory = new LettuceConnectionFactory(server, client.build());
      factory.start();
      template = new StringRedisTemplate(factory);
    }

    @Override
    public Object incr(String key) {
      return template.opsForValue().increment(key);
    }

    /** The constructor of RedisAtomicLong seeds the key with SET NX. */
    @Override
    public Object incrBy(String key, long count) {
      return new RedisAtomicLong(key, factory).addAndGet(count);
    }

    @Override
    public Object get(String key) {
      return template.opsForValue().get(key);
    }

    @Override
    public Object pipeline(List<String> keys) {
      RedisCallback<Object> callback =
          connection -> {
            keys.forEach(key -> connection.stringCommands().incr(key.getBytes(UTF_8)));
            return null;
          };
      return template.executePipelined(callback);
    }

    @Override
    public Object multi(List<String> keys) {
      return template.execute(
          new SessionCallback<Object>() {
            @Override
            public <K, V> Object execute(RedisOperations<K, V> session) {
              template.multi();
              keys.forEach(template.opsForValue()::increment);
              return template.exec();
            }
          });
    }

    /** Without an output type, Spring keeps only the last element of an array. */
    @Override
    public Object call(String name, List<String> args) {
      byte[][] values = args.stream().map(arg -> arg.getBytes(UTF_8)).toArray(byte[][]::new);
      try (var connection = (LettuceConnection) factory.getConnection()) {
        return connection.execute(name, new NestedMultiOutput<>(ByteArrayCodec.INSTANCE), values);
      }
    }

    @Override
    public Runnable subscribe(String channel) {
      var container = new RedisMessageListenerContainer();
      container.setConnectionFactory(factory);
      container.addMessageListener(
          (message, pattern) ->
              MESSAGES.add(
                  List.of(
                      new String(message.getChannel(), UTF_8),
                      new String(message.getBody(), UTF_8))),
          new ChannelTopic(channel));
      container.afterPropertiesSet();
      container.start();
      return container::stop;
    }

    @Override
    public void close() {
      factory.destroy();
    }
  }
}
