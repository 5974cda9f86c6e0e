import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import seqsvr.Counter;
import seqsvr.Follower;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/** Runs the requests of library.ts with the library in clients/java. */
public final class LibraryDriver {
  private static final SeqClient CLIENT = connect().withCluster(System.getenv("SEQSVR_CLUSTER"));
  private static final Follower FOLLOWER = new Follower(CLIENT, Executors.newFixedThreadPool(8));

  private final String id;
  private final Runnable hangUp;
  private volatile CompletableFuture<String> reply;

  private LibraryDriver(String id, String verb, List<String> args) {
    this.id = id;
    List<Counter> counters = args.stream().map(LibraryDriver::counterOf).toList();
    if (verb.startsWith("follow")) {
      long cursor = Long.parseLong(args.get(1));
      Follower.Read read = it -> ask("read", List.of(it.after(), it.upTo(), it.showUpTo()));
      Follower.Reader reader =
          verb.equals("follow")
              ? FOLLOWER.add(counters.get(0), cursor, read, this::fail)
              : FOLLOWER.addEarly(counters.get(0), cursor, read, this::fail);
      hangUp = reader::close;
    } else {
      Thread thread = new Thread(() -> run(verb, counters));
      thread.start();
      hangUp = thread::interrupt;
    }
  }

  public static void main(String[] arguments) throws Exception {
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    Map<String, LibraryDriver> calls = new HashMap<>();
    for (String line; (line = lines.readLine()) != null; ) {
      List<String> words = List.of(line.split(" "));
      String id = words.get(0);
      List<String> args = words.subList(2, words.size());
      switch (words.get(1)) {
        case "reply" -> calls.get(id).reply.complete(args.get(0));
        case "hangUp" -> calls.get(id).hangUp.run();
        default -> calls.put(id, new LibraryDriver(id, words.get(1), args));
      }
    }
    System.exit(0);
  }

  private static SeqClient connect() {
    RedisURI uri = RedisURI.create(System.getenv("SEQSVR_URL"));
    String nodes = System.getenv("SEQSVR_NODES");
    if (nodes == null) return new SeqClient(RedisClient.create(uri));
    return new SeqClient(RedisClient.create(), uri, nodes);
  }

  private void run(String verb, List<Counter> counters) {
    try {
      if (verb.equals("next")) say("ok", List.of(CLIENT.next(counters.get(0))));
      else say("ok", CLIENT.repeatable().writeMany(counters, seqs -> ask("store", seqs)));
    } catch (InterruptedException | RuntimeException error) {
      fail(error);
    }
  }

  private void ask(String event, List<Long> values) {
    reply = new CompletableFuture<>();
    say(event, values);
    if (reply.join().equals("rollBack")) throw new SeqClient.RolledBack(null);
    if (reply.join().equals("fail")) throw new IllegalStateException("failed");
  }

  private void fail(Exception error) {
    var kinds =
        Map.<Class<?>, String>of(
            SeqClient.RolledBack.class, "rolledBack",
            SeqClient.LateException.class, "late",
            Follower.CursorAheadException.class, "cursorAhead");
    String text = SeqError.codeOf(error) + " " + error + " " + error.getCause();
    say("error", List.of(kinds.getOrDefault(error.getClass(), text)));
  }

  private void say(String event, List<?> values) {
    String words = values.stream().map(String::valueOf).collect(Collectors.joining(" "));
    System.out.println(id + " " + event + " " + words);
  }

  private static Counter counterOf(String name) {
    return name.matches("\\d+") ? Counter.uid(Long.parseLong(name)) : Counter.key(name);
  }
}
