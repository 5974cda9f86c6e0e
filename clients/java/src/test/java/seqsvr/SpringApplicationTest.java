package seqsvr;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static seqsvr.FakeGateway.LASTS_MS;
import static seqsvr.FakeGateway.array;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;
import seqsvr.SeqClient.LateCommitException;
import seqsvr.SeqClient.LateException;
import seqsvr.SeqClient.RolledBack;

/** Runs annotated methods and event listeners under the transaction managers of JDBC and JPA. */
@ParameterizedClass
@ValueSource(strings = {"JDBC", "JPA"})
class SpringApplicationTest extends ClientFixture {
  enum Hook {
    AFTER_COMMIT,
    LISTENER
  }

  record AfterCommit(Runnable work) {}

  record BeforeCommit(Runnable work) {}

  @Entity(name = "records")
  static class Row {
    @Id long seq;
  }

  @EnableTransactionManagement
  static class Service {
    @Transactional
    public void required(Executable work) throws Throwable {
      work.execute();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void requiresNew(Executable work) throws Throwable {
      work.execute();
    }

    @TransactionalEventListener
    public void afterCommit(AfterCommit event) {
      event.work.run();
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void beforeCommit(BeforeCommit event) {
      event.work.run();
    }
  }

  @Parameter String kind;
  private final DriverManagerDataSource database = SpringTransactionTest.newDatabase();
  private final JdbcTemplate jdbc = new JdbcTemplate(database);
  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();
  private final List<CompletableFuture<Void>> hooks = new CopyOnWriteArrayList<>();
  private EntityManager entities;
  private Service service;

  @BeforeEach
  void startApplication() {
    jdbc.execute("CREATE TABLE records (seq bigint)");
    context.registerBean(PlatformTransactionManager.class, this::newManager);
    context.register(Service.class);
    context.refresh();
    service = context.getBean(Service.class);
  }

  /** Spring only logs a listener's failed assertion, so it is thrown here. */
  @AfterEach
  void stopApplication() {
    context.close();
    for (var hook : hooks) {
      assertTrue(hook.isDone());
      hook.join();
    }
  }

  @ParameterizedTest
  @EnumSource
  void writeThatJoinsAFinishedTransactionIsNeverSettled(Hook hook) throws Throwable {
    service.required(() ->
        after(
            hook,
            () -> {
              service.required(() -> refusedUnderJpa(this::write));
              service.required(this::reserveAndSettle);
            }));
    assertEnded(0, 0);
    assertWarned("REQUIRES_NEW");
  }

  @ParameterizedTest
  @EnumSource
  void writeAfterAnotherTransactionalCallInAHookIsNeverSettled(Hook hook) throws Throwable {
    service.required(() -> {
      after(hook, () -> service.requiresNew(() -> {}));
      after(hook, () -> refusedUnderJpa(this::write));
      after(hook, () -> service.required(() -> {}));
      after(hook, () -> refusedUnderJpa(() -> client.scope(() -> client.write(A, this::save))));
    });
    assertEnded(0, 0);
    client.write(A, this::insert);
    assertEnded(1, 0);
  }

  @ParameterizedTest
  @EnumSource
  void newTransactionInAHookSettlesAfterItsOwnCommit(Hook hook) throws Throwable {
    client = client.withVisibilityCheck(this::isVisible);
    service.required(() ->
        after(
            hook,
            () -> {
              service.requiresNew(() -> {
                write();
                reserveAndSettle();
                assertEnded(0, 0);
              });
              assertEnded(2, 0);
            }));
    assertEquals(List.of(), warnings);
  }

  @Test
  void lateCommitOfANewTransactionInAListenerThrows() throws Throwable {
    Executable lateWrite =
        () ->
            service.requiresNew(() -> {
              write();
              context.publishEvent(new BeforeCommit(() -> nowMs.set(LASTS_MS)));
            });
    service.required(
        () -> after(Hook.LISTENER, () -> assertThrows(LateCommitException.class, lateWrite)));
    assertEnded(1, 0);
  }

  @Test
  void writeInAListenerBeforeTheCommitSettlesAfterIt() throws Throwable {
    client = client.withVisibilityCheck(this::isVisible);
    service.required(() -> context.publishEvent(new BeforeCommit(tracked(this::write))));
    assertEnded(1, 0);
  }

  @Test
  void scopeSettlesTheWritesOfItsListeners() throws Exception {
    client = client.withVisibilityCheck(this::isVisible);
    scoped(() -> service.required(() -> after(Hook.LISTENER, () -> refusedUnderJpa(this::write))));
    assertEnded(entities == null ? 1 : 0, 0);
  }

  @Test
  void settleWaitsForTheCommitUnlessItIsIndependent() throws Throwable {
    service.required(() -> {
      reserveAndSettle();
      assertEnded(0, 0);
      client.independent().reserve(A).settle();
      assertEnded(1, 0);
    });
    assertEnded(2, 0);
    assertThrows(
        RolledBack.class,
        () ->
            service.required(() -> {
              reserveAndSettle();
              rollBack();
            }));
    assertEnded(2, 0);
  }

  @Test
  void deferredSettleReportsALateCommitWithoutPreventingIt() {
    gateway.script("SEQ.SETTLE", array("a"));
    Executable work =
        () -> {
          reserveAndSettle();
          nowMs.set(LASTS_MS);
        };
    assertThrows(SeqClient.LateCommitException.class, () -> service.required(work));
    assertTrue(isVisible(A, 1));
  }

  @ParameterizedTest
  @EnumSource
  void settleInAHookIsImmediateAndReportsALateRecord(Hook hook) throws Throwable {
    gateway.script("SEQ.SETTLE", array("a"), array("a"));
    Reservation reservation = client.reserve(A);
    Executable work =
        () -> after(hook, () -> assertThrows(LateException.class, reservation::settle));
    service.required(work);
    scoped(() -> service.required(work));
    assertEnded(2, 0);
  }

  @Test
  void scopeInsideATransactionWaitsForItsEnd() throws Throwable {
    Executable rolledBack =
        () ->
            client.scope(() -> {
              write();
              rollBack();
            });
    service.required(() -> {
      client.scope(this::write);
      assertThrows(RolledBack.class, rolledBack);
      assertEnded(0, 0);
    });
    assertEnded(1, 1);
    assertThrows(
        RolledBack.class,
        () ->
            service.required(() -> {
              write();
              rolledBack.execute();
            }));
    assertEnded(1, 2);
  }

  @Test
  void invisibleRecordThrowsAfterTheCommitAndItsHooks() {
    client = client.withVisibilityCheck(this::isVisible);
    assertThrows(
        IllegalArgumentException.class,
        () ->
            service.required(() -> {
              write();
              client.write(A, seq -> {});
              after(Hook.AFTER_COMMIT, () -> assertTrue(isVisible(A, 1)));
            }));
    assertEnded(0, 0);
  }

  @ParameterizedTest
  @EnumSource(Hook.class)
  void transactionOfATemplateSettlesBeforeItsHooks(Hook hook) throws Exception {
    var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    client.transaction(
        template::executeWithoutResult,
        status -> {
          after(hook, () -> assertEnded(1, 0));
          return client.write(A, this::save);
        });
  }

  private PlatformTransactionManager newManager() {
    if (kind.equals("JDBC")) return new JdbcTransactionManager(database);
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(database);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(Row.class.getName()));
    factory.afterPropertiesSet();
    entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    return new JpaTransactionManager(factory.getObject());
  }

  private void after(Hook hook, Executable work) {
    if (hook == Hook.LISTENER) context.publishEvent(new AfterCommit(tracked(work)));
    else SpringTransactionTest.onCommit(tracked(work));
  }

  /**
   * JDBC commits the statements of a hook when Spring resets the connection, but JPA drops them.
   */
  private void refusedUnderJpa(Executable write) throws Throwable {
    if (entities == null) write.execute();
    else
      assertEquals(
          "INVALID_ARGUMENT", SeqError.codeOf(assertThrows(IllegalArgumentException.class, write)));
  }

  private Runnable tracked(Executable work) {
    var start = new CompletableFuture<Void>();
    hooks.add(start.thenRun(() -> assertDoesNotThrow(work)));
    return () -> start.complete(null);
  }

  private void scoped(Executable work) throws InterruptedException {
    client.scope(() -> assertDoesNotThrow(work));
  }

  private void write() throws InterruptedException {
    client.write(A, this::save);
  }

  private void reserveAndSettle() {
    Reservation reservation = client.reserve(A);
    save(reservation.seq());
    reservation.settle();
  }

  private void save(long seq) {
    var row = new Row();
    row.seq = seq;
    if (entities == null) insert(seq);
    else entities.persist(row);
  }

  private void insert(long seq) {
    jdbc.update("INSERT INTO records VALUES (?)", seq);
  }

  private boolean isVisible(Counter counter, long seq) {
    return !jdbc.queryForList("SELECT 1 FROM records WHERE seq >= ?", seq).isEmpty();
  }
}
