package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.bulks;
import static seqsvr.FakeGateway.error;
import static seqsvr.FakeGateway.news;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import seqsvr.Feed.Page;

/** How a feed treats recent numbers. The scenarios of test/clients do that with real nodes. */
class RecentNumbersTest extends ClientFixture {
  private static final String ALL_RECENT = news("a", 3, 3, "1 1 9000", "2 3 12000");

  private final Set<Long> table = new ConcurrentSkipListSet<>(List.of(1L, 3L));

  @Test
  void stopsAtAMissingRowAndResumesWithoutARepeat() throws Exception {
    var feed = feed();
    gateway.script("SEQ.STABLE", ALL_RECENT, ALL_RECENT, ALL_RECENT);
    assertEquals(new Page<>(List.of(1L, 3L), "1", "r1.1-1~e8b7be43", false), feed.sync("a", 0));
    assertEquals(new Page<>(List.of(), "1", "r1.1-1~e8b7be43", false), feed.sync("a", "r1.1-1"));
    table.add(2L);
    assertEquals(new Page<>(List.of(2L, 3L), "3", "r3~e8b7be43", false), feed.sync("a", "r1.1-1"));
  }

  @Test
  void passesAMissingRowIfItTrustsSettles() throws Exception {
    gateway.script("SEQ.STABLE", ALL_RECENT);
    assertEquals("3", feed().trustSettles(true).sync("a", 0).cursor());
  }

  @Test
  void passesAGapAfterAFullWaitAlthoughTheOwnerKeepsNamingIt() throws Exception {
    var feed = feed();
    gateway.script("SEQ.STABLE", ALL_RECENT, ALL_RECENT, ALL_RECENT);
    assertEquals("1", feed.sync("a", 0).cursor());
    nowMs.set(11_999);
    assertEquals("1", feed.sync("a", "r1").cursor());
    nowMs.set(12_000);
    assertEquals("3", feed.sync("a", "r1").cursor());
  }

  @Test
  void followReadsAgainAtAGapWithoutNews() throws Exception {
    var cursors = new LinkedBlockingQueue<String>();
    gateway.answerChannelsWith("3 3 1 3 12000");
    try (var feed = feed()) {
      feed.follow("a", 0, page -> cursors.add(page.cursor()), error -> {});
      assertEquals("1", cursors.take());
      table.add(2L);
      assertEquals("3", cursors.take());
    }
  }

  @Test
  void syncManyIsPartialWithoutMoreBehindAGap() throws Exception {
    table.addAll(List.of(4L, 5L));
    gateway.script("SEQ.STABLE", news("a", 5, 5, "1 5 12000"));
    var result = feed().pageSize(1).syncMany(Map.of("a", "r1"));
    assertEquals("r1.1-1~e8b7be43", result.pages().get(0).resume());
    assertTrue(result.partial());
    assertFalse(result.more());
  }

  @Test
  void rowAboveItsCounterFailsTheReadOnlyIfTheOwnerDeniesIt() throws Exception {
    String stale = news("a", 1, 1);
    String denied = error("REFUSED OUT_OF_RANGE: the cursor is above the counter");
    gateway.script("SEQ.STABLE", stale, denied, stale);
    var error = assertThrows(RuntimeException.class, () -> feed().sync("a", 0));
    assertEquals("UNAVAILABLE", SeqError.codeOf(error));
    assertNull(SeqError.argumentOf(error));
    assertTrue(error.getMessage().contains("advance"));
    assertEquals("1", feed().sync("a", 0).cursor());
  }

  @Test
  void rejectsAnAnswerWithoutRanges() {
    String row = bulks("a", "3", "3", "7");
    for (String reply : List.of("*1\r\n*4\r\n" + row, "*1\r\n*5\r\n" + row + error("ERR text"))) {
      gateway.script("SEQ.STABLE", reply);
      var error = assertThrows(RuntimeException.class, () -> feed().sync("a", 0));
      assertEquals("PROTOCOL", SeqError.codeOf(error));
      assertNull(SeqError.argumentOf(error));
    }
  }

  @Test
  void resumeListsItsFirstRanges() {
    var early = new TreeMap<>(Map.of(12L, 14L, 20L, 20L));
    assertEquals("r10.1-3.5-1~0", new Position(10, early, "0", 0, null, null).toResume());
    assertEquals(early, Position.parse("r10.1-3.5-1").early());
    assertEquals("10", Feed.positionOf("r10.1-3.5-1"));
    assertEquals("0", Feed.positionOf(null));
    var odd = new SentRows(Map.of());
    LongStream.range(0, 300).forEach(at -> odd.add(2 * at + 2, 1));
    var position = new Position(0, odd.ranges, "0", 0, new Position.Skip(600, 1), null);
    assertEquals("r0" + ".1-1".repeat(200) + "~0", position.toResume());
  }

  @Test
  void resumeNamesItsIdByTheCrc32OfItsTextOrBytes() {
    for (Object id : List.of("123456789", 123456789L, "123456789".getBytes(UTF_8)))
      assertEquals("cbf43926", Position.checksumOf(id));
  }

  @Test
  void resumeAtTurnsANumberIntoAResumeAndKeepsAResume() {
    assertEquals("r42~v", Feed.resumeAt(42));
    assertEquals("r0~v", Feed.resumeAt(null));
    assertEquals("r42.1-2", Feed.resumeAt("r42.1-2"));
  }

  @Test
  void resumeTakesMemoryByItsLength() {
    var sent = new SentRows(Position.parse("r0.0-5000.0-4998.1-1").early());
    assertEquals(Map.of(1L, 9_998L, 10_000L, 10_000L), sent.ranges);
    sent.add(9_999, 3);
    sent.dropUpTo(10);
    assertEquals(Map.of(11L, 10_000L), sent.ranges);
    assertEquals(4, sent.countAbove(9_998));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "r",
        "r1.",
        "r1.0-0",
        "r1.0-10001",
        "r9223372036854775808",
        "r9223372036854775807.0-1",
        "r1.9999999999999999999-1"
      })
  void rejectsAResumeThatNoPageHas(String text) {
    var error = assertThrows(IllegalArgumentException.class, () -> Feed.positionOf(text));
    assertEquals("cursor", SeqError.argumentOf(error));
  }

  private Feed<String, Long> feed() {
    return client.feed(
        (id, after, limit) -> table.stream().filter(seq -> seq > after).limit(limit).toList(),
        Long::longValue);
  }
}
