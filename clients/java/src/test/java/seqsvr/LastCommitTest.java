package seqsvr;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.springframework.transaction.support.TransactionSynchronizationManager.bindResource;
import static org.springframework.transaction.support.TransactionSynchronizationManager.registerSynchronization;
import static org.springframework.transaction.support.TransactionSynchronizationManager.unbindResource;
import static seqsvr.SpringTransactionTest.newDatabase;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionCallback;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionTemplate;
import seqsvr.SeqClient.Begin;
import seqsvr.SpringApplicationTest.Row;

/** The record is in a transaction that Spring does not manage, and that commits after Spring's. */
class LastCommitTest extends ClientFixture {
  private final PlatformTransactionManager manager =
      new DataSourceTransactionManager(newDatabase());
  private final TransactionTemplate template = new TransactionTemplate(manager);
  private final List<Integer> settlesAtCommit = new ArrayList<>();
  private java.sql.Connection foreign;

  @BeforeEach
  void beginForeign() throws SQLException {
    foreign = newDatabase().getConnection();
    foreign.createStatement().execute("CREATE TABLE records (seq bigint)");
    foreign.setAutoCommit(false);
  }

  @AfterEach
  void closeForeign() throws SQLException {
    foreign.close();
  }

  @ParameterizedTest
  @ValueSource(strings = {"handle", "connection", "null", "status"})
  void waitsForBeginWhateverItPasses(String argument) throws Exception {
    Begin<Object, Exception> begin =
        run -> {
          template.executeWithoutResult(status ->
              run.accept(
                  switch (argument) {
                    case "handle" -> new Object();
                    case "connection" -> foreign;
                    case "status" -> status;
                    default -> null;
                  }));
          commitForeign();
        };
    assertSettlesLast(begin, () -> {});
  }

  @Test
  void waitsForABeginThatHandsItsCallbackToTheTemplate() throws Exception {
    assertSettlesLast(this::beginBoth, () -> {});
  }

  @Test
  void waitsForABeginThatCallsTheManager() throws Exception {
    Begin<TransactionStatus, Exception> begin =
        run -> {
          var status = manager.getTransaction(null);
          run.accept(status);
          manager.commit(status);
          commitForeign();
        };
    assertSettlesLast(begin, () -> {});
  }

  @Test
  void waitsForABeginThatUsesAnotherTransactionOfTheClient() throws Exception {
    Begin<TransactionStatus, Exception> begin =
        run -> {
          client.transaction(
              template::executeWithoutResult,
              status -> {
                run.accept(status);
                return null;
              });
          commitForeign();
        };
    assertSettlesLast(begin, () -> {});
  }

  @Test
  void waitsForASubclassOfTheTemplate() throws Exception {
    @SuppressWarnings("serial")
    var both =
        new TransactionTemplate(manager) {
          @Override
          public <T> T execute(TransactionCallback<T> action) {
            T result = super.execute(action);
            commitForeign();
            return result;
          }
        };
    assertSettlesLast(both::executeWithoutResult, () -> {});
  }

  @Test
  void waitsForAManagerThatChainsTwoCommits() throws Exception {
    var chained =
        new PlatformTransactionManager() {
          @Override
          public TransactionStatus getTransaction(TransactionDefinition definition) {
            return manager.getTransaction(definition);
          }

          @Override
          public void commit(TransactionStatus status) {
            manager.commit(status);
            commitForeign();
          }

          @Override
          public void rollback(TransactionStatus status) {
            manager.rollback(status);
          }
        };
    assertSettlesLast(new TransactionTemplate(chained)::executeWithoutResult, () -> {});
  }

  @Test
  void waitsForAnEntityManagerThatSpringCommitsInAHook() throws Exception {
    var database = newDatabase();
    var jdbc = new JdbcTemplate(database);
    jdbc.execute("CREATE TABLE records (seq bigint)");
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(database);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(Row.class.getName()));
    factory.afterPropertiesSet();
    var checked =
        client.withVisibilityCheck((counter, seq) -> !jdbc.queryForList("TABLE records").isEmpty());
    try (var entities = factory.getObject().createEntityManager()) {
      checked.transaction(
          template::executeWithoutResult,
          status -> {
            entities.joinTransaction();
            return checked.write(A, seq -> entities.persist(new Row()));
          });
    }
    assertEnded(1, 0);
  }

  @Test
  void waitsForAResourceThatTheWorkHasBound() throws Exception {
    Runnable join =
        () -> {
          bindResource(foreign, new ConnectionHolder(foreign));
          registerSynchronization(
              new TransactionSynchronization() {
                @Override
                public void afterCompletion(int status) {
                  unbindResource(foreign);
                  commitForeign();
                }
              });
        };
    assertSettlesLast(template::executeWithoutResult, join);
  }

  @Test
  void numbersExpireIfTheLastCommitFails() {
    Begin<TransactionStatus, SQLException> begin =
        run -> {
          template.executeWithoutResult(run);
          throw new SQLException("the reply to COMMIT was lost");
        };
    assertThrows(
        SQLException.class, () -> client.transaction(begin, tx -> client.write(A, this::insert)));
    assertEnded(0, 0);
  }

  private <Tx> void assertSettlesLast(Begin<Tx, Exception> begin, Runnable join) throws Exception {
    client.transaction(
        begin,
        tx -> {
          join.run();
          return client.write(A, this::insert);
        });
    assertEquals(List.of(0), settlesAtCommit);
    assertEnded(1, 0);
    assertEquals(List.of(), warnings);
  }

  private void beginBoth(Consumer<TransactionStatus> run) {
    template.executeWithoutResult(run);
    commitForeign();
  }

  private void insert(long seq) throws SQLException {
    foreign.createStatement().execute("INSERT INTO records VALUES (" + seq + ")");
  }

  private void commitForeign() {
    settlesAtCommit.add(count("SEQ.SETTLE"));
    assertDoesNotThrow(foreign::commit);
  }
}
