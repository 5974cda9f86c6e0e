package example.inbox;

import java.util.concurrent.Callable;
import org.springframework.stereotype.Component;
import org.springframework.transaction.PlatformTransactionManager;
import seqsvr.SeqClient;

/** Unlike {@code @Transactional}, it confirms a rollback, so that an SQL error holds no reader. */
@Component
class Transactions {
  private final SeqClient client;
  private final PlatformTransactionManager manager;

  Transactions(SeqClient client, PlatformTransactionManager manager) {
    this.client = client;
    this.manager = manager;
  }

  public <T> T inTransaction(Callable<T> work) throws Exception {
    try {
      return client.scope(
          () -> {
            var status = manager.getTransaction(null);
            T result;
            try {
              result = work.call();
              status.flush(); // JPA would otherwise report a duplicate key only in the commit.
            } catch (Throwable error) {
              manager.rollback(status);
              throw new SeqClient.RolledBack(error);
            }
            manager.commit(status); // A failed commit may still land, so it is never RolledBack.
            return result;
          });
    } catch (SeqClient.RolledBack error) {
      throw error.getCause() instanceof Exception cause ? cause : error;
    }
  }
}
