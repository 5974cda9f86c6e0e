import io.lettuce.core.RedisClient;
import java.io.IOException;
import java.sql.SQLException;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;
import seqsvr.Counter;
import seqsvr.SeqClient;
import seqsvr.SeqError;

/** Runs the calls of transactions/driver.ts with the library in clients/java. */
public final class TransactionDriver extends Thread {
  private static final RedisClient REDIS = RedisClient.create(System.getenv("SEQSVR_URL"));
  private static final SeqClient CLIENT =
      new SeqClient(REDIS).withVisibilityCheck(TransactionDriver::isVisible);
  private static final SeqClient OTHER = new SeqClient(REDIS);
  private static final Map<String, TransactionDriver> CALLS = new ConcurrentHashMap<>();

  private final String[] words;
  private final BlockingQueue<String> replies = new LinkedBlockingQueue<>();
  private volatile Map<String, SeqClient> callers = callersOf(CLIENT, OTHER);
  private volatile Exception failure;

  private TransactionDriver(String[] words) {
    this.words = words;
  }

  public static void main(String[] arguments) {
    for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
      String[] words = lines.nextLine().split(" ");
      var call = CALLS.computeIfAbsent(words[0], id -> new TransactionDriver(words));
      switch (words[1]) {
        case "reply" -> call.replies.add(words[2]);
        case "hangUp" -> call.interrupt();
        default -> call.start();
      }
    }
    System.exit(0);
  }

  @Override
  public void run() {
    SeqClient client = CALLS.getOrDefault(words[2], this).callers.get(words[3]);
    try {
      if (words[1].equals("write")) client.write(Counter.key(words[4]), seq -> ask("store " + seq));
      else client.transaction(this::begin, TransactionDriver::work);
      System.out.println(words[0] + " ok");
    } catch (Exception error) {
      failure = error;
      System.out.println(words[0] + " error " + kindOf(error));
    }
  }

  public void flush() throws Exception {
    ask("flush");
  }

  private String work() throws Exception {
    callers = callersOf(CLIENT.withCurrentScope(), OTHER.withCurrentScope());
    return ask("work");
  }

  /** Like Spring, it does not roll back after a checked exception. */
  private void begin(Consumer<TransactionDriver> run) throws Exception {
    try {
      run.accept(this);
    } catch (RuntimeException error) {
      String reply = ask("rollback");
      if (reply.equals("ok")) throw error;
      if (reply.equals("wrap")) throw new IOException("rollback", error);
      if (reply.equals("retry")) begin(run);
      return;
    }
    if (ask("commit").equals("retry")) begin(run);
  }

  private String ask(String event) throws Exception {
    System.out.println(words[0] + " " + event);
    String reply = replies.take();
    if (reply.equals("fail")) throw new IOException(event.split(" ")[0]);
    if (reply.equals("rollBack")) throw new SeqClient.RolledBack(null);
    if (reply.startsWith("40")) throw new IOException(event, new SQLException("", reply));
    if (reply.startsWith("raise:")) throw CALLS.get(reply.split(":")[1]).failure;
    return reply;
  }

  private static Map<String, SeqClient> callersOf(SeqClient same, SeqClient other) {
    return Map.of("same", same, "other", other, "independent", same.independent());
  }

  private static boolean isVisible(Counter counter, long seq) throws IOException {
    if (counter.name().startsWith("blind/")) throw new IOException("check");
    return true;
  }

  private static String kindOf(Exception error) {
    if (error instanceof InterruptedException) return "hangUp";
    if (error instanceof SeqClient.RolledBack) return "rolledBack";
    String kind = error instanceof SeqClient.ExpiredException ? "expired" : SeqError.codeOf(error);
    if (error instanceof SeqClient.LateCommitException it) kind = "lateCommit " + it.late().size();
    if (kind == null) return error.getMessage();
    return kind + (SeqError.isRetryable(error) ? " retryable" : " final");
  }
}
