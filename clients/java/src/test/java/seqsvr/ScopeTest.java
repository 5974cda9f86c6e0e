package seqsvr;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.LASTS_MS;
import static seqsvr.FakeGateway.array;
import static seqsvr.FakeGateway.error;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.Numbered;
import seqsvr.SeqClient.RolledBack;

class ScopeTest extends ClientFixture {
  @Test
  void writesSettleAfterTheOutermostScope() throws Exception {
    String result =
        client.scope(() -> {
          client.scope(() -> client.writeMany(List.of(A, B), saved::addAll));
          client.withTimeout(Duration.ofMinutes(1)).write(A, saved::add);
          client.reserve(A).settle();
          assertEnded(0, 0);
          nowMs.set(700);
          return "order";
        });
    assertEquals("order", result);
    assertEquals("701", gateway.calls("SEQ.SETTLE").get(0).get(1));
    write();
    assertEnded(4, 0);
  }

  @Test
  void failedScopeLetsItsNestedScopesExpireToo() throws Exception {
    assertThrows(
        IOException.class,
        () ->
            client.scope(() -> {
              write();
              client.scope(this::write);
              loseCommit();
            }));
    assertEnded(0, 0);
    write();
    assertEnded(1, 0);
  }

  @Test
  void failedSaveOrScopeExpiresAlthoughItsErrorIsCaught() throws Exception {
    client.scope(() -> {
      assertThrows(IOException.class, () -> client.write(A, seq -> loseCommit()));
      failInnerScope();
      write();
    });
    assertEnded(1, 0);
  }

  @Test
  void rolledBackCancelsOnlyOnceTheOutermostScopeEnds() throws Exception {
    client.scope(() -> {
      assertThrows(RolledBack.class, () -> client.write(A, seq -> rollBack()));
      assertThrows(
          RolledBack.class,
          () ->
              client.scope(() -> {
                write();
                rollBack();
              }));
      write();
      assertEnded(0, 0);
    });
    assertEnded(1, 2);
  }

  @Test
  void rolledBackDoesNotCancelTheScopesThatItPassesThrough() {
    assertThrows(
        RolledBack.class,
        () ->
            client.scope(() -> {
              write();
              client.scope(() -> {
                write();
                rollBack();
              });
            }));
    assertEnded(0, 1);
    assertThrows(
        RolledBack.class,
        () ->
            client.scope(() -> {
              write();
              client.independent().write(A, seq -> rollBack());
            }));
    assertEnded(0, 2);
  }

  @Test
  void rolledBackScopeCancelsItsFailedSaveButNotAFailedInnerScope() {
    assertThrows(
        RolledBack.class,
        () ->
            client.scope(() -> {
              client.scope(this::write);
              assertThrows(IOException.class, () -> client.write(A, seq -> loseCommit()));
              failInnerScope();
              rollBack();
            }));
    assertEnded(0, 2);
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void backgroundScopeNeedsItsOwnSuccessAndThatOfItsParent(boolean isParentFailing)
      throws Exception {
    var commit = new CompletableFuture<Void>();
    var task = new CompletableFuture<FutureTask<?>>();
    Executable parent =
        () ->
            client.scope(() -> {
              var scoped = client.withCurrentScope();
              task.complete(
                  inThread(() ->
                      scoped.scope(() -> {
                        scoped.write(A, saved::add);
                        return commit.get();
                      })));
              until(() -> commit.getNumberOfDependents() > 0);
              if (isParentFailing) loseCommit();
            });
    if (isParentFailing) assertThrows(IOException.class, parent);
    else assertDoesNotThrow(parent);
    assertEnded(0, 0);
    commit.complete(null);
    task.get().get();
    assertEnded(isParentFailing ? 0 : 1, 0);
  }

  @Test
  void writeThatStartsAfterItsScopeExpiresUnlessItOptsOut() throws Exception {
    SeqClient scoped = client.scope(client::withCurrentScope);
    scoped.write(A, saved::add);
    assertEnded(0, 0);
    assertWarned("outlived its scope");
    scoped.independent().write(A, saved::add);
    scoped.scope(() -> scoped.write(A, saved::add));
    assertEnded(2, 0);
  }

  @Test
  void writeThatStillRunsAfterItsScopeExpires() throws Exception {
    var saved = new CompletableFuture<Void>();
    var tasks =
        client.scope(() -> {
          var scoped = client.withCurrentScope();
          var task = inThread(() -> scoped.write(A, seq -> saved.get()));
          until(() -> saved.getNumberOfDependents() > 0);
          return List.of(task);
        });
    saved.complete(null);
    tasks.get(0).get();
    assertEnded(0, 0);
    assertWarned("outlived its scope");
  }

  @Test
  void scopeThatReturnsAFutureSettlesOnlyIfItHasSucceeded() throws Exception {
    for (Object result :
        List.of(
            new CompletableFuture<>(),
            new FutureTask<>(() -> 1),
            CompletableFuture.failedStage(new IOException())))
      client.scope(() -> {
        write();
        return result;
      });
    assertEnded(0, 0);
    assertWarned("returned a future");
    client.scope(() -> CompletableFuture.completedStage(write()));
    assertEnded(1, 0);
  }

  @Test
  void explicitScopeOverridesThatOfTheThread() throws Exception {
    assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", client::withCurrentScope);
    client.scope(() -> {
      var scoped = client.withCurrentScope();
      inThread(() -> scoped.write(A, saved::add)).get();
      inThread(() -> client.scope(() -> scoped.write(A, saved::add))).get();
      assertEnded(0, 0);
    });
    assertEnded(2, 0);
  }

  @Test
  void independentWriteOrScopeIgnoresTheScopeAroundIt() throws Exception {
    var independent = client.independent();
    client.scope(() -> {
      independent.write(A, saved::add);
      independent.scope(() -> {
        write();
        independent.write(A, saved::add);
        assertEnded(1, 0);
      });
      assertEnded(3, 0);
    });
  }

  @Test
  void lateSaveRunsOnceAndFailsItsWrite() {
    assertThrowsExactly(
        LateException.class,
        () -> client.scope(() -> client.write(A, seq -> nowMs.addAndGet(LASTS_MS))));
    assertEquals(1, count("SEQ.RESERVE"));
    assertEnded(0, 0);
  }

  @Test
  void writeInAScopeDoesNotWaitForAPermit() throws Exception {
    saturateLimiter();
    client.scope(() -> {
      write();
      client.independent().write(A, saved::add);
    });
    assertEquals(2, saved.size());
  }

  @Test
  void lateCommitSettlesEverythingAndThenReportsTheLateNumbers() {
    gateway.script("SEQ.SETTLE", array("b"));
    var error =
        assertThrows(
            LateCommitException.class,
            () ->
                client.scope(() -> {
                  client.writeMany(List.of(A, B), saved::addAll);
                  return write();
                }));
    assertEnded(2, 0);
    assertEquals(List.of(new Numbered(B, 2)), error.late());
    assertEquals(3L, error.result());
    assertTrue(error.getMessage().contains("the transaction committed"));
  }

  @Test
  void localClockDecidesIfTheSettleFails() throws Exception {
    String refusal = error("NOPERM PERMISSION_DENIED: x");
    gateway.script("SEQ.SETTLE", refusal, refusal);
    client.scope(this::write);
    assertThrows(
        LateCommitException.class,
        () ->
            client.scope(() -> {
              write();
              nowMs.set(LASTS_MS);
            }));
  }

  @Test
  void writeBeyondTheLimitFailsBeforeItReserves() throws Exception {
    var group = LongStream.range(0, Scope.RESERVATIONS_MAX / 10).mapToObj(Counter::uid).toList();
    client.scope(() -> {
      for (int at = 0; at < 10; at++) client.scope(() -> client.writeMany(group, seqs -> {}));
      assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", this::write);
      assertFails(IllegalArgumentException.class, "INVALID_ARGUMENT", () -> client.reserve(A));
    });
    assertEquals(10, count("SEQ.RESERVE"));
    assertEnded(10, 0);
  }

  @Test
  void closeLeavesAnOpenScopeToSettleAtItsEnd() throws Exception {
    client.scope(() -> {
      write();
      client.close();
      assertEnded(0, 0);
    });
    assertEnded(1, 0);
  }

  @Test
  void reservationThatArrivesExpiredIsReplaced() throws Exception {
    gateway.script("SEQ.RESERVE", array("id.0:", "77"), array("id.1:", "78"));
    assertEquals(1L, client.scope(this::write));
    assertEquals(3, gateway.calls("SEQ.RESERVE").stream().distinct().count());
    assertEnded(1, 2);
  }

  private long write() throws InterruptedException {
    return client.write(A, saved::add);
  }

  private void failInnerScope() {
    assertThrows(
        IOException.class,
        () ->
            client.scope(() -> {
              write();
              loseCommit();
            }));
  }

  private static void loseCommit() throws IOException {
    throw new IOException("the commit timed out");
  }
}
