package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static java.nio.charset.StandardCharsets.UTF_8;
import static seqsvr.SeqClient.LOG;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.URLDecoder;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.StringJoiner;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import java.util.zip.CRC32;
import seqsvr.Feed.Page;
import seqsvr.SyncServlet.Access;

/** Answers one request of a device. */
final class Exchange<Id, Row> {
  private static final Pattern WAIT = Pattern.compile("[0-9]{1,2}");
  private static final int WAIT_DEFAULT_S = 20;
  private static final int WAIT_MAX_S = 60;
  private static final int RESUME_LENGTH_MAX = 8_192;

  /** How long a stream stays quiet. Proxies commonly close a connection after 30 or 60 s. */
  private static final int HEARTBEAT_S = 15;

  private static final class AccessChanged extends Exception {
    private static final long serialVersionUID = 1;
  }

  /** A page as text, and whether the device needs it. */
  private record Encoded(String json, boolean isNews) {}

  private final SyncServlet<Id, Row> servlet;
  private final Feed<Id, Row> feed;
  private final HttpServletRequest request;
  private final HttpServletResponse response;
  private final AtomicBoolean hasEnded = new AtomicBoolean();
  private Access<Id> first;
  private String resume;
  private Duration wait;
  private boolean startsAtPresent;
  private boolean isStream;

  Exchange(SyncServlet<Id, Row> servlet, HttpServletRequest request, HttpServletResponse response) {
    this.servlet = servlet;
    this.feed = servlet.feed;
    this.request = request;
    this.response = response;
  }

  /** Returns true to its first caller. The container may then reuse the request. */
  boolean end() {
    return !hasEnded.getAndSet(true);
  }

  void serve() {
    response.setStatus(500); // This stays if a callback throws an Error.
    response.setHeader("Cache-Control", "no-store");
    response.setContentType("application/json");
    if (!request.getMethod().equals("GET")) {
      response.setHeader("Allow", "GET");
      refuse(405, "the method must be GET");
    } else if (parseQuery() instanceof String rule) refuse(400, rule);
    else answer();
  }

  /** Returns the rule that the request breaks, or null. */
  private String parseQuery() {
    // An EventSource reconnects to its first URL, so the header is newer.
    resume = Objects.toString(request.getHeader("Last-Event-ID"), "");
    if (resume.isEmpty()) resume = Objects.toString(parameterOf("resume"), "");
    isStream = Objects.toString(request.getHeader("Accept"), "").contains("text/event-stream");
    String seconds = Objects.toString(parameterOf("wait"), "" + WAIT_DEFAULT_S);
    String start = parameterOf("start");
    if (resume.length() > RESUME_LENGTH_MAX)
      return "resume must have at most %d characters".formatted(RESUME_LENGTH_MAX);
    if (!WAIT.matcher(seconds).matches() || Integer.parseInt(seconds) > WAIT_MAX_S)
      return "wait must be 0 to %d whole seconds".formatted(WAIT_MAX_S);
    if (start != null && !start.equals("present")) return "start must be present, or be left out";
    startsAtPresent = start != null;
    wait = Duration.ofSeconds(isStream ? HEARTBEAT_S : Integer.parseInt(seconds));
    return null;
  }

  /**
   * A container's getParameter throws for bytes that are no UTF-8, where a device needs a reset.
   */
  private String parameterOf(String name) {
    for (String pair : Objects.toString(request.getQueryString(), "").split("&")) {
      String[] parts = pair.split("=", 2);
      if (!parts[0].equals(name)) continue;
      try {
        return parts.length == 1 ? "" : URLDecoder.decode(parts[1], UTF_8);
      } catch (IllegalArgumentException malformed) {
        return parts[1]; // No valid value has a percent sign.
      }
    }
    return null;
  }

  private void answer() {
    try {
      first = authorize();
      if (first == null) refuse(403, "this request may not sync");
      else if (isStream) stream();
      else reply(200, poll().json);
    } catch (Exception error) {
      if (hasEnded.get()) return;
      int status = noteFailure(error);
      if (!isStream) {
        response.setHeader("Retry-After", "1");
        refuse(status, "the sync failed, so try again");
      } else if (first != null || openStream()) // An EventSource gives up after another status.
      send("event: failure\ndata: {\"status\":%d}\n\n".formatted(status));
    }
  }

  private boolean openStream() {
    response.setStatus(200);
    response.setContentType("text/event-stream");
    // These keep nginx and compression middleware from holding events back.
    response.setHeader("X-Accel-Buffering", "no");
    response.setHeader("Cache-Control", "no-store, no-transform");
    return send("retry: 1000\n\n");
  }

  private void stream() throws Exception {
    for (boolean isRead = openStream(); isRead; ) {
      Encoded page = poll();
      String event =
          page.isNews ? "id: " + resume + "\ndata: " + page.json : "event: ping\ndata: {}";
      isRead = send(event + "\n\n");
    }
  }

  private Access<Id> authorize() throws Exception {
    if (feed.runtime().isClosed() || hasEnded.get())
      throw new Errors.Failed("CLOSED", "the feed is closed", null);
    return servlet.authorize.authorize(request);
  }

  /** Returns the next page, and moves the resume. */
  private Encoded poll() throws Exception {
    String suffix = suffixOf(first);
    Page<Row> continued = resume.endsWith(suffix) ? continueAt(suffix) : null;
    boolean isReset = continued == null;
    Page<Row> page = isReset ? begin() : continued;
    Access<Id> access = isStream || !page.rows().isEmpty() ? authorize() : first;
    if (access == null || !suffixOf(access).equals(suffix)) throw new AccessChanged();
    var rows = new StringJoiner(",", "[", "]");
    for (Row row : page.rows()) rows.add(jsonOf(row, access));
    String before = resume;
    resume = page.resume() + suffix;
    String json =
        "{\"rows\":%s,\"resume\":\"%s\",\"more\":%b,\"reset\":%b}"
            .formatted(rows, resume, page.more(), isReset);
    return new Encoded(json, isReset || !page.rows().isEmpty() || !resume.equals(before));
  }

  /** Returns null if the device must start again. */
  private Page<Row> continueAt(String suffix) throws InterruptedException {
    try {
      return feed.sync(first.id(), resume.substring(0, resume.length() - suffix.length()), wait);
    } catch (RuntimeException error) {
      if ("cursor".equals(SeqError.argumentOf(error))) return null;
      throw error;
    }
  }

  private Page<Row> begin() throws InterruptedException {
    if (startsAtPresent) return new Page<>(List.of(), "0", feed.present(first.id()), false);
    return feed.sync(first.id(), null);
  }

  /** In JSON, a line break can only be white space, but it would end an event's data. */
  private String jsonOf(Row row, Access<Id> access) {
    try {
      return servlet.toJson.toJson(row, access).replace('\n', ' ').replace('\r', ' ');
    } catch (Exception error) {
      throw new Errors.Invalid("INVALID_ARGUMENT", "toJson must return JSON, but failed", error);
    }
  }

  /** Returns the end of a resume, which binds it to a user, an id and a version. */
  private static String suffixOf(Access<?> access) {
    var crc = new CRC32();
    crc.update((access.user() + "\0").getBytes(UTF_8));
    crc.update(Position.bytesOf(access.id()));
    crc.update(("\0" + access.version()).getBytes(UTF_8));
    return "~u" + HexFormat.of().toHexDigits((int) crc.getValue());
  }

  /** Returns 500 for a mistake of the application, and 503 for what may pass by itself. */
  private int noteFailure(Exception error) {
    String code = SeqError.codeOf(error);
    if (error instanceof AccessChanged || "CLOSED".equals(code)) return 503;
    if (first == null) feed.warn("authorize failed, and it must return null to refuse", error);
    else feed.report(first.id(), error);
    return "INVALID_ARGUMENT".equals(code) ? 500 : 503;
  }

  private void refuse(int status, String rule) {
    reply(status, "{\"error\":\"" + rule + "\"}");
  }

  private void reply(int status, String json) {
    if (hasEnded.get()) return;
    response.setStatus(status);
    send(json);
  }

  /** Returns false if the device has gone or does not read. */
  private boolean send(String text) {
    if (hasEnded.get()) return false;
    try {
      response.getOutputStream().write(text.getBytes(UTF_8));
      if (isStream) response.flushBuffer();
      return true;
    } catch (IOException gone) {
      LOG.log(DEBUG, "a device has gone", gone);
      return false;
    }
  }
}
