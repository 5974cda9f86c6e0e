package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;

/**
 * The HTTP endpoint from which devices sync, by long polls or as server-sent events. Register it
 * with async support, which is the default of Spring Boot's ServletRegistrationBean.
 *
 * <p>Each request runs on a virtual thread of its own. A device that does not read is dropped at
 * the container's write timeout. Failures go to the feed's onError, and never to a device.
 */
public final class SyncServlet<Id, Row> extends HttpServlet {
  private static final long serialVersionUID = 1;

  /** How long the container waits for the interrupted thread of a request that has failed. */
  private static final long THREAD_END_WAIT_MS = 1_000;

  /**
   * Says who reads which id. A device starts again when the user, the id or the version changes.
   *
   * @param <Id> the type of the feed's ids
   * @param user who asks. It must stay the same for a person, so it is no token or session id.
   * @param id the id of the feed, as your database stores it and never as the URL spells it
   * @param version change it after your database has lost commits, or when a user may see other
   *     rows
   * @param data is for ToJson, for example the user's role. It may be null.
   */
  public record Access<Id>(String user, Id id, String version, Object data) {
    /** Throws IllegalArgumentException for an empty user, or a missing id or version. */
    public Access {
      if (user == null || user.isEmpty() || id == null || version == null)
        throw Errors.invalid("an access needs a user, an id and a version, which may be empty");
    }

    /** Creates an access without a version or data. */
    public Access(String user, Id id) {
      this(user, id, "", null);
    }
  }

  /**
   * Checks a request's credentials. It runs again before rows are sent and at each heartbeat, so it
   * must ask your database each time, with a timeout.
   */
  @FunctionalInterface
  public interface Authorize<Id> {
    /** Returns null to refuse the request. An exception makes the device retry. */
    Access<Id> authorize(HttpServletRequest request) throws Exception;
  }

  /** Says what a device gets for a row. */
  @FunctionalInterface
  public interface ToJson<Id, Row> {
    /**
     * Returns JSON text from your mapper, or that of a tombstone if this user must not see the row.
     * Write 64-bit numbers as strings.
     */
    String toJson(Row row, Access<Id> access) throws Exception;
  }

  final transient Feed<Id, Row> feed;
  final transient Authorize<Id> authorize;
  final transient ToJson<Id, Row> toJson;
  private transient volatile UnaryOperator<Runnable> context = UnaryOperator.identity();

  /** Creates the endpoint of a feed. It answers 503 once that is closed. */
  public SyncServlet(Feed<Id, Row> feed, Authorize<Id> authorize, ToJson<Id, Row> toJson) {
    this.feed = Objects.requireNonNull(feed, "feed must not be null");
    this.authorize = Objects.requireNonNull(authorize, "authorize must not be null");
    this.toJson = Objects.requireNonNull(toJson, "toJson must not be null");
  }

  /**
   * Carries the thread-local values of a request to its callbacks and to an unshared read, which
   * otherwise have none. With Spring Security, pass DelegatingSecurityContextRunnable::new.
   */
  public SyncServlet<Id, Row> context(UnaryOperator<Runnable> decorator) {
    context = Objects.requireNonNull(decorator);
    return this;
  }

  @Override
  protected void service(HttpServletRequest request, HttpServletResponse response) {
    var exchange = new Exchange<>(this, request, response);
    Runnable serve = context.apply(exchange::serve);
    AsyncContext async = request.startAsync(request, response);
    async.setTimeout(0); // The exchange limits each of its waits.
    var threadEnd = new CompletableFuture<Void>();
    Thread thread =
        Thread.ofVirtual()
            .name("seqsvr-sync")
            .unstarted(() -> {
              try {
                serve.run();
              } finally {
                if (exchange.end()) complete(async);
                threadEnd.complete(null);
              }
            });
    async.addListener(new Departure(exchange, thread, threadEnd));
    thread.start();
  }

  private static void complete(AsyncContext async) {
    try {
      async.complete();
    } catch (IllegalStateException ended) {
      // A failed write reaches both the request's thread and the container.
      SeqClient.LOG.log(DEBUG, "a request has ended already", ended);
    }
  }

  /** The container ends a request by itself once its device has gone. */
  private record Departure(Exchange<?, ?> exchange, Thread thread, CompletableFuture<?> threadEnd)
      implements AsyncListener {
    @Override
    public void onComplete(AsyncEvent event) {
      if (exchange.end()) thread.interrupt();
    }

    /**
     * Tomcat calls this while the failed write is still running, and reuses the response
     * afterwards. That write must end FIRST, or its failure reaches an unrelated request.
     */
    @Override
    public void onError(AsyncEvent event) {
      if (exchange.end()) thread.interrupt();
      if (thread != Thread.currentThread())
        Deadline.inMs(THREAD_END_WAIT_MS).sleepUnlessDone(threadEnd);
      complete(event.getAsyncContext());
    }

    @Override
    public void onTimeout(AsyncEvent event) {
      onError(event);
    }

    @Override
    public void onStartAsync(AsyncEvent event) {
      event.getAsyncContext().addListener(this);
    }
  }
}
