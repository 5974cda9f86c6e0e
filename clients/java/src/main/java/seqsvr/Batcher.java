package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisLoadingException;
import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeoutException;
import seqsvr.Connection.Command;

/** Joins the calls that wait for one node at the same time into one SEQ.BATCH. */
final class Batcher {
  /** A node takes a command of this size however busy it is. A larger call goes alone. */
  static final int BYTES_MAX = 16_000;

  static final int CALLS_MAX = 1_000;

  /**
   * While a lane has so many batches in flight, its next one gathers calls until one ends, or for
   * GATHER_MS. So a lone call never waits, and no call waits for the round trip of another.
   */
  static final int EAGER_BATCHES_MAX = 2;

  private static final long GATHER_MS = 1;

  /**
   * Readers have at most so many batches in flight that exceed LARGE_BYTES. A node serves its
   * connections in turn, so a write would otherwise wait for all devices that come online together.
   */
  static final int LARGE_BATCHES_MAX = 3;

  private static final int LARGE_BYTES = 4_000;

  /** The calls of slow owners leave the other connections to new calls. */
  private static final int RECEIPT_BATCHES_MAX = Pool.REUSED_MAX / 8;

  /** Only then do the callers of a batch start timers of their own, which cost more than a call. */
  private static final long SLOW_AFTER_MS = 100;

  /** These bytes end a word and a call. UTF-8 has neither. */
  private static final byte WORD_END = (byte) 0xfe;

  private static final byte CALL_END = (byte) 0xff;
  private static final ThreadFactory SENDERS = Thread.ofVirtual().name("seqsvr-batch").factory();

  private final Gateway gateway;
  private final Node node;
  private final Lane writers = new Lane(false, Pool.REUSED_MAX);
  private final Lane readers = new Lane(true, Pool.REUSED_MAX);

  /** A node would hold new calls back with those that already have a receipt. */
  private final Lane receipts = new Lane(false, RECEIPT_BATCHES_MAX);

  Batcher(Gateway gateway, Node node) {
    this.gateway = gateway;
    this.node = node;
  }

  /** Makes one attempt, and collects its reply for as long as the node answers with a receipt. */
  List<?> send(Command command, List<String> words, Deadline deadline) {
    Lane lane = command == Command.STABLE ? readers : writers;
    Object reply = lane.send(pack(null, command, words), deadline);
    while (reply instanceof String receipt && receipt.startsWith("?"))
      reply = receipts.send(pack(receipt, command, words), deadline);
    if (reply instanceof String text && text.startsWith("!"))
      throw gateway.noteError(node, errorOf(text.substring(1)));
    return reply instanceof List<?> items ? items : Arrays.asList(reply);
  }

  private static byte[] pack(String receipt, Command command, List<String> words) {
    var call = new ByteArrayOutputStream();
    if (receipt != null) {
      call.writeBytes(receipt.getBytes(UTF_8));
      call.write(WORD_END);
    }
    call.writeBytes(command.getBytes());
    for (String word : words) {
      call.write(WORD_END);
      call.writeBytes(word.getBytes(UTF_8));
    }
    call.write(CALL_END);
    return call.toByteArray();
  }

  /** Gives each call its own item. One that begins with "=" has the numbers of several calls. */
  private static List<?> repliesIn(List<?> items) {
    var replies = new ArrayList<>();
    for (Object item : items) {
      if (item instanceof String text && text.startsWith("="))
        Collections.addAll(replies, (Object[]) text.substring(1).split(" "));
      else replies.add(item);
    }
    return replies;
  }

  /** Returns what Lettuce would throw for the same error in a command of its own. */
  private static RedisException errorOf(String text) {
    if (text.startsWith("LOADING")) return new RedisLoadingException(text);
    return new RedisCommandExecutionException(text);
  }

  /** The calls that may share a batch. Its lock also guards its batches. */
  private final class Lane {
    private final boolean isReader;
    private final Semaphore turns;
    private final Semaphore largeTurns = new Semaphore(LARGE_BATCHES_MAX, true);

    /** The batch that takes further calls, or null. */
    private Batch open;

    /** The batches that have stopped gathering, and have not ended. */
    private int busyCount;

    Lane(boolean isReader, int batchesMax) {
      this.isReader = isReader;
      turns = new Semaphore(batchesMax, true);
    }

    /** A lone call stays on its caller's thread, with its trace. */
    Object send(byte[] call, Deadline deadline) {
      Batch batch;
      boolean isLone;
      int at;
      synchronized (this) {
        isLone = open == null && busyCount < EAGER_BATCHES_MAX && turns.tryAcquire();
        if (isLone) busyCount++;
        else if (open == null || !open.hasRoomFor(call)) open = startBatch();
        batch = isLone ? new Batch(this) : open;
        at = batch.add(call, deadline);
      }
      return isLone ? exchange(batch).getFirst() : await(batch, at, deadline);
    }

    private Batch startBatch() {
      var batch = new Batch(this);
      batch.woken.completeOnTimeout(null, SLOW_AFTER_MS, MILLISECONDS);
      SENDERS.newThread(() -> gatherAndSend(batch)).start();
      return batch;
    }

    private void gatherAndSend(Batch batch) {
      boolean isLarge = false;
      try {
        synchronized (this) {
          if (busyCount >= EAGER_BATCHES_MAX) wait(GATHER_MS);
          busyCount++;
          isLarge = isReader && batch.sizeBytes > LARGE_BYTES;
        }
        if (isLarge) largeTurns.acquireUninterruptibly();
        turns.acquireUninterruptibly();
        batch.replies.complete(exchange(batch));
      } catch (InterruptedException | RuntimeException | Error error) {
        batch.seal();
        batch.replies.completeExceptionally(error);
      }
      if (isLarge) largeTurns.release();
      batch.woken.complete(null);
    }

    /** Returns a reply for each call of a busy batch, and ends its turn. */
    private List<?> exchange(Batch batch) {
      try {
        return batch.inPlaces(repliesIn(gateway.sendBatch(node, batch, isReader)));
      } finally {
        turns.release();
        synchronized (this) {
          if (--busyCount < EAGER_BATCHES_MAX) notify();
        }
      }
    }

    private Object await(Batch batch, int at, Deadline deadline) {
      if (deadline.leftNs() > MILLISECONDS.toNanos(SLOW_AFTER_MS)) batch.woken.join();
      deadline.sleepUnlessDone(batch.replies);
      if (batch.replies.isCompletedExceptionally())
        throw Errors.copyOf(batch.replies.exceptionNow());
      if (batch.replies.isDone()) return batch.replies.resultNow().get(at);
      throw batch.withdraw(at) ? gateway.noConnection(null) : Errors.of(new TimeoutException());
    }
  }

  /** The calls of one SEQ.BATCH. */
  static final class Batch {
    private final Lane lane;

    /** A call that was withdrawn is null. */
    private final List<byte[]> calls = new ArrayList<>();

    private final CompletableFuture<List<?>> replies = new CompletableFuture<>();

    /** It completes after {@code replies}, or after SLOW_AFTER_MS. */
    private final CompletableFuture<Void> woken = new CompletableFuture<>();

    private int liveCount;
    private int sizeBytes;
    private boolean isSealed;

    /** When its most patient caller gives up. */
    volatile Deadline deadline;

    private Batch(Lane lane) {
      this.lane = lane;
    }

    /** Returns the packed calls. One that joined later would get a number from before its start. */
    byte[] seal() {
      synchronized (lane) {
        isSealed = true;
        if (lane.open == this) lane.open = null;
      }
      var packed = new ByteArrayOutputStream(sizeBytes);
      for (byte[] call : calls) if (call != null) packed.writeBytes(call);
      return packed.toByteArray();
    }

    private boolean hasRoomFor(byte[] call) {
      return calls.size() < CALLS_MAX && sizeBytes + call.length <= BYTES_MAX;
    }

    private int add(byte[] call, Deadline own) {
      if (deadline == null || Deadline.earlier(deadline, own) == deadline) deadline = own;
      calls.add(call);
      liveCount++;
      sizeBytes += call.length;
      return calls.size() - 1;
    }

    /** Returns whether the batch was not sealed yet. The call is then never sent. */
    private boolean withdraw(int at) {
      synchronized (lane) {
        if (isSealed) return false;
        calls.set(at, null);
        liveCount--;
        return true;
      }
    }

    /** Returns a list like {@code calls}. */
    private List<?> inPlaces(List<?> items) {
      if (items.size() != liveCount)
        throw new Errors.Failed("PROTOCOL", "unexpected reply to SEQ.BATCH: " + items, null);
      if (liveCount == calls.size()) return items;
      var rest = items.iterator();
      return calls.stream().map(call -> call == null ? null : rest.next()).toList();
    }
  }
}
