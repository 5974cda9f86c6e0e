import java.util.concurrent.Callable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import seqsvr.SeqClient;

/** Runs Spring's transactions through the client, which spares readers a wait after a rollback. */
public record SpringTransactions(SeqClient client, PlatformTransactionManager manager) {
  /**
   * Returns the result of the work, and rolls back after any exception, even a checked one. If a
   * Spring transaction is already open, the numbers are settled only after that one commits.
   */
  public <T> T run(Callable<T> work) throws Exception {
    var template = new TransactionTemplate(manager);
    return client.transaction(template::executeWithoutResult, status -> work.call());
  }
}
