package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import seqsvr.Owners.Answer;
import seqsvr.Owners.Question;
import seqsvr.SyncManyResult.IdFailure;
import seqsvr.SyncManyResult.IdPage;

/**
 * Serves one syncMany, on its caller's thread. It takes each id through the steps of a sync, and
 * decides which ids are read.
 */
final class BatchPoll<Id, Row> {
  private static final int SYNC_IDS_MAX = 10_000;

  /**
   * One call reads this many ids, apart from those that it finds behind a gap. It raises as many at
   * a time, and ends after as many failures.
   */
  private static final int READ_IDS_MAX = 100;

  /** No read starts once the reads have taken this many of the feed's timeouts. */
  private static final int READ_TIMEOUTS_MAX = 3;

  /** With hasRest, an id was not read, or its page has left out rows. */
  private record Reads<Id, Row>(List<IdPage<Id, Row>> pages, boolean hasMoved, boolean hasRest) {}

  /** What a group of ids has used of the reads and rows of one call. */
  private final class Allowance {
    int readCount;
    int rowCount;

    boolean isUsedUp() {
      return readCount >= READ_IDS_MAX || rowCount >= feed.pageSize;
    }
  }

  private final Feed<Id, Row> feed;
  private final FeedRuntime<Row> runtime;
  private final Waiter waiter = new Waiter();

  /** Their cursors can move, now that their marks are raised. */
  private final List<Poll<Id, Row>> movable = new ArrayList<>();

  /** Their cursors move only if a read finds the row of a recent number. */
  private final List<Poll<Id, Row>> uncertain = new ArrayList<>();

  private final List<Poll<Id, Row>> unmoved = new ArrayList<>();
  private final List<IdFailure<Id>> errors = new ArrayList<>();
  private int failedRaiseCount;

  BatchPoll(Feed<Id, Row> feed) {
    this.feed = feed;
    runtime = feed.runtime();
  }

  SyncManyResult<Id, Row> run(Map<? extends Id, ?> cursors) throws InterruptedException {
    if (cursors.size() > SYNC_IDS_MAX) {
      String rule = "syncMany takes at most %d cursors, got %d";
      throw Errors.withArgument(
          "cursor", Errors.invalid(rule.formatted(SYNC_IDS_MAX, cursors.size())));
    }
    List<Map.Entry<? extends Id, ?>> all = new ArrayList<>(cursors.entrySet());
    // With a fixed start, busy ids at the front would fill every call.
    Collections.rotate(all, ThreadLocalRandom.current().nextInt(Math.max(1, all.size())));
    runtime.waiting.add(waiter); // From here on, close() ends the call.
    try {
      runtime.checkOpen();
      boolean hasRest = askAndRaise(all);
      Reads<Id, Row> reads = read(select());
      boolean isPartial = hasRest || reads.hasRest();
      return new SyncManyResult<>(reads.pages(), errors, isPartial && reads.hasMoved(), isPartial);
    } finally {
      waiter.leaveCrowd();
      runtime.waiting.remove(waiter);
    }
  }

  /**
   * Asks for stable numbers and raises marks, until the call has enough ids to read. Returns
   * whether it skipped an id that may have news.
   */
  private boolean askAndRaise(List<Map.Entry<? extends Id, ?>> all) throws InterruptedException {
    for (int at = 0; at < all.size(); at += Owners.QUESTIONS_MAX) {
      if (hasEnough()) return true;
      var withNews = ask(groupOf(all, at, Owners.QUESTIONS_MAX));
      if (withNews == null) return true;
      for (int first = 0; first < withNews.size(); first += READ_IDS_MAX) {
        if (hasEnough()) return true;
        raise(groupOf(withNews, first, READ_IDS_MAX));
      }
    }
    return false;
  }

  private boolean hasEnough() {
    return movable.size() + failedRaiseCount >= READ_IDS_MAX;
  }

  /**
   * Returns the polls whose stable numbers are above their cursors. If seqsvr answers none, further
   * questions would wait as long. It then returns null, or throws if the call has no news.
   */
  private List<Poll<Id, Row>> ask(List<Map.Entry<? extends Id, ?>> group)
      throws InterruptedException {
    waiter.leaveCrowd(); // The application's function for counters may block.
    var polls = new ArrayList<Poll<Id, Row>>();
    var questions = new ArrayList<Question>();
    for (var entry : group) {
      try {
        var poll = new Poll<Id, Row>(feed, entry.getKey(), entry.getValue(), 0, waiter);
        poll.requireOwnResume();
        questions.add(new Question(canonical(poll.counter), poll.paging.cursor));
        polls.add(poll);
      } catch (RuntimeException error) {
        errors.add(new IdFailure<>(entry.getKey(), error));
      }
    }
    Map<Question, Answer> answers = runtime.owners.askAll(questions, waiter);
    var withNews = new ArrayList<Poll<Id, Row>>();
    for (int at = 0; at < polls.size(); at++) {
      var poll = polls.get(at);
      Answer answer = answers.get(questions.get(at));
      if (answer.error() != null) {
        errors.add(new IdFailure<>(poll.id, answer.error()));
      } else {
        poll.noteAnswer(answer);
        (answer.upTo() > poll.paging.cursor ? withNews : unmoved).add(poll);
      }
    }
    if (polls.isEmpty() || !answers.values().stream().allMatch(BatchPoll::isOutage))
      return withNews;
    if (movable.isEmpty() && uncertain.isEmpty()) throw answers.get(questions.getFirst()).error();
    return null;
  }

  /** Queues all raises before it awaits the first, so they share a call. */
  private void raise(List<Poll<Id, Row>> polls) throws InterruptedException {
    int errorCount = errors.size();
    var raises = new LinkedHashMap<Poll<Id, Row>, Raises.Raise>();
    for (var poll : polls) {
      try {
        raises.put(poll, poll.queueRaise());
      } catch (RuntimeException error) {
        fail(poll, error);
      }
    }
    for (var poll : raises.keySet()) {
      try {
        poll.awaitRaise(raises.get(poll));
        poll.leaveMark();
        listOf(poll).add(poll);
      } catch (RuntimeException error) {
        fail(poll, error);
      }
    }
    failedRaiseCount += errors.size() - errorCount;
  }

  private List<Poll<Id, Row>> listOf(Poll<Id, Row> poll) {
    if (!poll.canMove()) return unmoved;
    long cursor = poll.paging.cursor;
    if (poll.recent().stream().noneMatch(it -> it.first() <= cursor + 1 && it.last() > cursor))
      return movable;
    return runtime.gaps.hasStopped(poll.counter, cursor) ? unmoved : uncertain;
  }

  /** Returns the polls that are worth a query, beginning with those whose cursors can move. */
  private List<Poll<Id, Row>> select() {
    var selected = new ArrayList<>(movable);
    selected.addAll(uncertain);
    for (var poll : unmoved)
      if (poll.canMove() || (poll.paging.isEarly && !poll.isIdle())) selected.add(poll);
    if (!selected.isEmpty()) return selected;
    var sample = unmoved.stream().filter(Poll::isIdle).limit(1).toList();
    return !sample.isEmpty() && runtime.check.takeSample() ? sample : List.of();
  }

  /** Reads one id at a time, because unshared reads run on this thread. */
  private Reads<Id, Row> read(List<Poll<Id, Row>> selected) throws InterruptedException {
    Deadline end = Deadline.inMs(READ_TIMEOUTS_MAX * feed.timeoutMs);
    var pages = new ArrayList<IdPage<Id, Row>>();
    int hopefulCount = movable.size() + uncertain.size();
    var usual = new Allowance();
    // Ids that turn out to be behind a gap must take nothing from the others.
    var stopped = new Allowance();
    boolean hasMoved = false;
    boolean hasRest = false;
    for (int at = 0; at < selected.size(); at++) {
      if (usual.isUsedUp() || end.hasPassed()) return new Reads<>(pages, hasMoved, true);
      var poll = selected.get(at);
      Allowance used = usual;
      try {
        Feed.Page<Row> page = poll.read(false);
        if (at < hopefulCount && !poll.hasMoved()) used = stopped;
        boolean hasRows = !page.rows().isEmpty();
        boolean isLeftOut = hasRows && used.isUsedUp();
        boolean more = page.more() && poll.hasMoved();
        if (!isLeftOut && (hasRows || poll.hasMoved()))
          pages.add(new IdPage<>(poll.id, page.rows(), page.cursor(), page.resume(), more));
        used.rowCount += page.rows().size();
        hasMoved |= poll.hasMoved();
        hasRest |= page.more() || isLeftOut;
      } catch (RuntimeException error) {
        fail(poll, error);
      }
      used.readCount += 1;
    }
    return new Reads<>(pages, hasMoved, hasRest);
  }

  private void fail(Poll<Id, Row> poll, RuntimeException error) {
    runtime.checkOpen();
    errors.add(new IdFailure<>(poll.id, Errors.naming(poll.key, error)));
  }

  private static boolean isOutage(Answer answer) {
    return answer.error() != null && SeqError.argumentOf(answer.error()) == null;
  }

  private static <T> List<T> groupOf(List<T> items, int first, int size) {
    return items.subList(first, Math.min(first + size, items.size()));
  }

  /** A node refuses a whole command for one malformed name, and replies with canonical names. */
  private static Counter canonical(Counter counter) {
    String name = counter.name();
    boolean isValid =
        counter.isUid()
            ? name.matches("\\d{1,20}") && new BigInteger(name).bitLength() <= Long.SIZE
            : !name.isEmpty() && name.getBytes(UTF_8).length <= Follower.NAME_MAX_BYTES;
    if (isValid) return new Counter(counter.isUid(), counter.canonicalName());
    String rule = "a key must have 1 to %d bytes of UTF-8, and a uid 64 bits, got '%.40s'";
    throw Errors.withArgument("id", Errors.invalid(rule.formatted(Follower.NAME_MAX_BYTES, name)));
  }
}
