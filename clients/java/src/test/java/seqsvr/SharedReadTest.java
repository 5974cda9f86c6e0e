package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import jakarta.persistence.ElementCollection;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.UUID;
import org.h2.jdbcx.JdbcConnectionPool;
import org.hibernate.LazyInitializationException;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Checks the README's advice for a shared read, which runs on a new thread each time. */
class SharedReadTest extends ClientFixture {
  private static final int SYNC_COUNT = 5;

  @Entity(name = "Note")
  static class Note {
    @Id long seq = 1;
    @ElementCollection List<String> tags = List.of("urgent");
  }

  private final JdbcConnectionPool pool =
      JdbcConnectionPool.create("jdbc:h2:mem:" + UUID.randomUUID(), "", "");

  @AfterEach
  void closePool() {
    pool.dispose();
  }

  @Test
  void connectionInAThreadLocalLeaksWithEachRead() throws Exception {
    ThreadLocal<Connection> kept = new ThreadLocal<>();
    syncRepeatedly((id, after, limit) -> {
      if (kept.get() == null) kept.set(pool.getConnection());
      return select(kept.get(), after);
    });
    assertEquals(SYNC_COUNT, pool.getActiveConnections());
  }

  @Test
  void connectionInTryWithResourcesReturnsToItsPool() throws Exception {
    syncRepeatedly((id, after, limit) -> {
      try (var connection = pool.getConnection()) {
        return select(connection, after);
      }
    });
    assertEquals(0, pool.getActiveConnections());
  }

  @Test
  void lazyCollectionCanBeUsedOnlyIfTheReadHasLoadedIt() throws Exception {
    var settings = new Configuration().addAnnotatedClass(Note.class);
    settings.getProperties().put("hibernate.connection.datasource", pool);
    settings.setProperty("hibernate.hbm2ddl.auto", "create");
    try (var sessions = settings.buildSessionFactory()) {
      sessions.inTransaction(session -> session.persist(new Note()));
      Note lazy = firstOf(sessions, "from Note where seq > ?1");
      assertThrows(LazyInitializationException.class, () -> lazy.tags.size());
      Note loaded = firstOf(sessions, "from Note left join fetch tags where seq > ?1");
      assertEquals(List.of("urgent"), List.copyOf(loaded.tags));
    }
  }

  private Note firstOf(SessionFactory sessions, String query) throws Exception {
    Feed.Read<String, Note> read =
        (id, after, limit) ->
            sessions.fromSession(
                it -> it.createQuery(query, Note.class).setParameter(1, after).getResultList());
    try (var feed = client.feed(read, note -> note.seq).shared(true)) {
      return feed.sync("a", null).rows().get(0);
    }
  }

  private void syncRepeatedly(Feed.Read<String, Long> read) throws Exception {
    try (var feed = client.feed(read, seq -> seq).shared(true)) {
      for (int count = 0; count < SYNC_COUNT; count++)
        assertEquals(List.of(1L), feed.sync("a", null).rows());
    }
  }

  private static List<Long> select(Connection connection, long after) throws SQLException {
    try (var query = connection.createStatement();
        var rows = query.executeQuery("SELECT 1 WHERE 1 > " + after)) {
      return rows.next() ? List.of(rows.getLong(1)) : List.of();
    }
  }
}
