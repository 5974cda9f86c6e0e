package seqsvr;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NESTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_NOT_SUPPORTED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRED;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_REQUIRES_NEW;
import static org.springframework.transaction.TransactionDefinition.PROPAGATION_SUPPORTS;
import static seqsvr.FakeGateway.LASTS_MS;
import static seqsvr.FakeGateway.array;
import static seqsvr.FakeGateway.error;

import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;

class SpringTransactionTest extends ClientFixture {
  private final DriverManagerDataSource database = newDatabase();
  private final JdbcTemplate jdbc = new JdbcTemplate(database);
  private final DataSourceTransactionManager manager = new DataSourceTransactionManager(database);

  @BeforeEach
  void createTable() {
    jdbc.execute("CREATE TABLE records (seq bigint)");
  }

  @ParameterizedTest
  @ValueSource(ints = {PROPAGATION_REQUIRED, PROPAGATION_NESTED, PROPAGATION_SUPPORTS})
  void writeSettlesAfterTheOutermostCommit(int propagation) throws Exception {
    var outer = begin(PROPAGATION_REQUIRED);
    var inner = begin(propagation);
    assertEquals(1, client.write(A, this::insert));
    manager.commit(inner);
    assertEquals(0, count("SEQ.SETTLE"));
    nowMs.set(700);
    manager.commit(outer);
    assertEquals("701", gateway.calls("SEQ.SETTLE").get(0).get(1));
  }

  @ParameterizedTest
  @ValueSource(ints = {PROPAGATION_REQUIRES_NEW, PROPAGATION_NOT_SUPPORTED})
  void writeDoesNotWaitForASuspendedTransaction(int propagation) throws Exception {
    var outer = beginAndWrite();
    var inner = begin(propagation);
    client.write(B, this::insert);
    manager.commit(inner);
    assertEquals(1, count("SEQ.SETTLE"));
    manager.commit(outer);
    assertEquals(2, count("SEQ.SETTLE"));
  }

  @Test
  void commitOfAnotherDatabaseDoesNotSettle() throws Exception {
    var outer = begin(PROPAGATION_REQUIRED);
    var other = new DataSourceTransactionManager(newDatabase());
    var inner = other.getTransaction(null);
    client.write(A, this::insert);
    other.commit(inner);
    assertEquals(0, count("SEQ.SETTLE"));
    manager.commit(outer);
  }

  @Test
  void queryOfAnotherDatabaseDoesNotPreventTheSettle() throws Exception {
    var transaction = beginAndWrite();
    new JdbcTemplate(newDatabase()).execute("SELECT 1");
    manager.commit(transaction);
    assertEquals(1, count("SEQ.SETTLE"));
  }

  @Test
  void rollbackNeitherSettlesNorCancels() throws Exception {
    manager.rollback(beginAndWrite());
    manager.commit(begin(PROPAGATION_REQUIRED));
    assertEquals(0, count("SEQ.SETTLE") + count("SEQ.CANCEL"));
  }

  @Test
  void independentWriteSettlesImmediatelyWithoutAPermit() throws Exception {
    saturateLimiter();
    var transaction = begin(PROPAGATION_REQUIRED);
    client.independent().write(A, saved::add);
    assertEquals(WriteLimiter.LATE_SCORE_MAX + 1, count("SEQ.SETTLE"));
    manager.rollback(transaction);
  }

  @Test
  void lateSaveFailsItsWriteAndTheCommit() {
    var transaction = begin(PROPAGATION_REQUIRED);
    var error =
        assertThrows(LateException.class, () -> client.write(A, seq -> nowMs.set(LASTS_MS)));
    assertEquals(LateException.class, error.getClass());
    assertThrows(LateException.class, () -> manager.commit(transaction));
    assertEquals(1, count("SEQ.RESERVE"));
  }

  @Test
  void repeatableLateSaveRunsAgainBeforeWriteReturns() throws Exception {
    var transaction = begin(PROPAGATION_REQUIRED);
    assertEquals(2, client.repeatable().write(A, seq -> nowMs.set(LASTS_MS)));
    gateway.script("SEQ.SETTLE", array("a"));
    manager.commit(transaction);
    assertEquals(2, count("SEQ.SETTLE"));
  }

  @Test
  void transactionRollsBackIfTheReservationExpiresFirst() throws Exception {
    var transaction = beginAndWrite();
    nowMs.set(LASTS_MS);
    assertThrows(LateException.class, () -> manager.commit(transaction));
    assertEquals(List.of(), rows());
  }

  @Test
  void lateCommitThrowsAfterAllSettlesAndHooks() throws Exception {
    var transaction = beginAndWrite();
    client.write(B, this::insert);
    var settlesAtHook = new AtomicLong();
    onCommit(() -> settlesAtHook.set(count("SEQ.SETTLE")));
    gateway.script("SEQ.SETTLE", array("a"));
    assertThrows(LateException.class, () -> manager.commit(transaction));
    assertEquals(2, settlesAtHook.get());
    assertEquals(List.of(1L, 2L), rows());
  }

  @Test
  void failedSettleDoesNotFailATimelyCommit() throws Exception {
    var transaction = beginAndWrite();
    client.write(B, this::insert);
    gateway.script("SEQ.SETTLE", error("NOPERM PERMISSION_DENIED: x"));
    manager.commit(transaction);
    assertEquals(2, count("SEQ.SETTLE"));
  }

  @Test
  void hookThatThrowsDoesNotPreventTheSettle() throws Exception {
    var transaction = begin(PROPAGATION_REQUIRED);
    onCommit(() -> {
      throw new IllegalStateException();
    });
    client.write(A, this::insert);
    assertThrows(IllegalStateException.class, () -> manager.commit(transaction));
    assertEquals(1, count("SEQ.SETTLE"));
  }

  @Test
  void writeInAHookAfterTheCommitIsLeftToExpire() throws Exception {
    var transaction = beginAndWrite();
    onCommit(() -> assertDoesNotThrow(() -> client.write(B, this::insert)));
    manager.commit(transaction);
    assertEquals(1, count("SEQ.SETTLE") + count("SEQ.CANCEL"));
    assertEquals(List.of(1L, 2L), rows());
  }

  @Test
  void transactionSettlesBeforeASlowHook() throws Exception {
    transactionWithHook(() -> {
      assertEnded(1, 0);
      nowMs.set(2 * LASTS_MS);
    });
    assertEnded(1, 0);
    assertEquals(List.of(), warnings);
  }

  @Test
  void transactionSettlesBeforeAFailingHook() {
    assertThrows(SeqClient.RolledBack.class, () -> transactionWithHook(ClientFixture::rollBack));
    assertEnded(1, 0);
  }

  @Test
  void transactionSettlesTheWriteOfAHookWhenItReturns() throws Exception {
    transactionWithHook(() -> assertDoesNotThrow(() -> client.write(B, this::insert)));
    assertEnded(2, 0);
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void transactionReportsALateCommitAfterItsHooks(boolean hookFails) {
    gateway.script("SEQ.SETTLE", array("a"));
    Runnable hook = hookFails ? ClientFixture::rollBack : () -> {};
    var late = assertThrows(LateCommitException.class, () -> transactionWithHook(hook));
    assertEquals(1L, late.result());
    assertEquals(hookFails ? 1 : 0, late.getSuppressed().length);
  }

  @Test
  void transactionWaitsForAScopeAroundIt() throws Exception {
    client.scope(() -> transactionWithHook(() -> assertEnded(0, 0)));
    assertEnded(1, 0);
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void transactionWaitsForBothCommitsOfItsBegin(boolean isSameDatabase) throws Exception {
    var inner =
        new TransactionTemplate(
            isSameDatabase ? manager : new DataSourceTransactionManager(newDatabase()));
    inner.setPropagationBehavior(PROPAGATION_REQUIRES_NEW);
    var outer = new TransactionTemplate(manager);
    SeqClient.Begin<TransactionStatus, RuntimeException> both =
        run ->
            outer.executeWithoutResult(status -> {
              inner.executeWithoutResult(run);
              assertEnded(0, 0);
            });
    client.transaction(both, status -> client.write(A, this::insert));
    assertEnded(1, 0);
    assertEquals(List.of(), warnings);
  }

  private long transactionWithHook(Runnable hook) throws InterruptedException {
    return client.transaction(
        new TransactionTemplate(manager)::executeWithoutResult,
        status -> {
          onCommit(hook);
          return client.write(A, this::insert);
        });
  }

  private TransactionStatus begin(int propagation) {
    return manager.getTransaction(new DefaultTransactionDefinition(propagation));
  }

  private TransactionStatus beginAndWrite() throws InterruptedException {
    var transaction = begin(PROPAGATION_REQUIRED);
    client.write(A, this::insert);
    return transaction;
  }

  private void insert(long seq) {
    jdbc.update("INSERT INTO records VALUES (?)", seq);
  }

  private List<Long> rows() {
    return jdbc.queryForList("SELECT seq FROM records ORDER BY seq", Long.class);
  }

  static void onCommit(Runnable hook) {
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            hook.run();
          }
        });
  }

  static DriverManagerDataSource newDatabase() {
    return new DriverManagerDataSource("jdbc:h2:mem:" + UUID.randomUUID() + ";DB_CLOSE_DELAY=-1");
  }
}
