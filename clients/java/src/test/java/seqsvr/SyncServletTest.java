package seqsvr;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;

import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.startup.Tomcat;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The protocol of the servlet is tested in test/clients/services.suite.ts. */
class SyncServletTest extends ClientFixture {
  /** How long a failed write gives Tomcat the chance to recycle its response. */
  private static final long LINGER_MS = 300;

  private static final String STREAM_REQUEST =
      "GET / HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n";

  private final Tomcat tomcat = new Tomcat();
  private final CompletableFuture<String> stateAfterFailedWrite = new CompletableFuture<>();
  @TempDir Path folder;

  @AfterEach
  void stopTomcat() throws LifecycleException {
    tomcat.stop();
    tomcat.destroy();
  }

  /** Tomcat would otherwise pass the write's failure on to the next request of any servlet. */
  @Test
  void responseIsNotRecycledDuringAWriteToADeviceThatHasGone() throws Exception {
    var hasArrived = new CompletableFuture<Void>();
    var hasGone = new CompletableFuture<Void>();
    SyncServlet.Authorize<String> authorize =
        _ -> {
          hasArrived.complete(null);
          hasGone.get();
          return new SyncServlet.Access<>("ada", "ada");
        };
    try (Feed<String, Long> feed = client.feed((_, _, _) -> List.of(), row -> row)) {
      int port = serve(new SyncServlet<>(feed, authorize, (row, _) -> row.toString()));
      try (var device = new Socket("127.0.0.1", port)) {
        device.setSoLinger(true, 0);
        device.getOutputStream().write(STREAM_REQUEST.getBytes(US_ASCII));
        hasArrived.get();
      }
      hasGone.complete(null);
      assertEquals("in use", stateAfterFailedWrite.get());
    }
  }

  private int serve(SyncServlet<String, Long> servlet) throws LifecycleException {
    var front =
        new HttpServlet() {
          @Override
          protected void service(HttpServletRequest request, HttpServletResponse response) {
            servlet.service(request, new SlowFailure(response));
          }
        };
    tomcat.setBaseDir(folder.toString());
    tomcat.setPort(0);
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    var context = tomcat.addContext("", null);
    Tomcat.addServlet(context, "sync", front).setAsyncSupported(true);
    context.addServletMappingDecoded("/", "sync");
    tomcat.start();
    return tomcat.getConnector().getLocalPort();
  }

  /** Plays a thread that loses its core between the failure of a write and its return. */
  private final class SlowFailure extends HttpServletResponseWrapper {
    SlowFailure(HttpServletResponse response) {
      super(response);
    }

    @Override
    public void flushBuffer() throws IOException {
      try {
        super.flushBuffer();
      } catch (IOException gone) {
        Deadline.inMs(LINGER_MS).sleep();
        stateAfterFailedWrite.complete(state());
        throw gone;
      }
    }

    private String state() {
      try {
        return getHeader("X-Accel-Buffering") == null ? "reset" : "in use";
      } catch (IllegalStateException recycled) {
        return recycled.getMessage();
      }
    }
  }
}
