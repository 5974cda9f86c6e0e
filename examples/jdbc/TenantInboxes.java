import java.util.List;
import org.springframework.jdbc.core.DataClassRowMapper;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import seqsvr.Feed;
import seqsvr.SeqClient;

/** Reads inboxes under row-level security, with a policy that checks the setting app.tenant. */
public record TenantInboxes(JdbcTemplate jdbc, PlatformTransactionManager manager) {
  /** Set this before you call the feed, and remove it before the thread serves another request. */
  public static final ThreadLocal<String> TENANT = new ThreadLocal<>();

  public record Message(String id, long seq, String body) {}

  /** Never set {@code shared(true)} on this feed, because one read would serve several tenants. */
  public Feed<String, Message> createFeed(SeqClient client) {
    return client.feed(this::read, Message::seq).context(TenantInboxes::carryTenant);
  }

  private List<Message> read(String inbox, long after, int limit) {
    String tenant = TENANT.get();
    // A read without a tenant must fail, because an empty result would make the device skip rows.
    if (tenant == null) throw new IllegalStateException("a read needs a tenant");
    String newer =
        "SELECT id, seq, body FROM messages WHERE inbox = ? AND seq > ? ORDER BY seq LIMIT ?";
    var template = new TransactionTemplate(manager);
    return template.execute(status -> {
      // The setting ends with the transaction, so the connection returns to the pool without it.
      jdbc.queryForObject("SELECT set_config('app.tenant', ?, true)", String.class, tenant);
      return jdbc.query(newer, new DataClassRowMapper<>(Message.class), inbox, after, limit);
    });
  }

  /** Carries the tenant to the other threads on which {@code syncAsync} and {@code follow} read. */
  public static Runnable carryTenant(Runnable read) {
    String tenant = TENANT.get(); // This line runs on the caller's thread.
    return () -> {
      TENANT.set(tenant);
      try {
        read.run();
      } finally {
        TENANT.remove();
      }
    };
  }
}
