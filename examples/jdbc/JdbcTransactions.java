import java.sql.Connection;
import java.sql.SQLException;
import java.util.function.Consumer;
import javax.sql.DataSource;

/** With plain JDBC, call {@code client.transaction(transactions::begin, work)}. */
public record JdbcTransactions(DataSource dataSource) {
  public void begin(Consumer<Connection> run) throws SQLException {
    try (Connection tx = dataSource.getConnection()) {
      tx.setAutoCommit(false);
      try {
        run.accept(tx);
        // If the work has ignored an SQL error, PostgreSQL's commit would silently roll back.
        // Setting a savepoint fails in that case, so the caller learns that nothing was stored.
        tx.setSavepoint();
      } catch (Throwable failure) {
        tx.rollback();
        throw failure;
      }
      tx.commit();
    }
  }
}
