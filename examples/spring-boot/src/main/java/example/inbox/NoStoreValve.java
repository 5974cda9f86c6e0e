package example.inbox;

import jakarta.servlet.ServletException;
import java.io.IOException;
import org.apache.catalina.connector.Request;
import org.apache.catalina.connector.Response;
import org.apache.catalina.valves.ValveBase;

/** Forbids caching. Unlike a filter, a valve also sees the requests that Tomcat rejects itself. */
class NoStoreValve extends ValveBase {
  NoStoreValve() {
    setAsyncSupported(true);
  }

  @Override
  public void invoke(Request request, Response response) throws IOException, ServletException {
    response.setHeader("Cache-Control", "no-store");
    getNext().invoke(request, response);
  }
}
