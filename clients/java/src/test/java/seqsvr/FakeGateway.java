package seqsvr;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** A Redis port on loopback with scripted replies, so that the tests run the real Lettuce. */
final class FakeGateway {
  static final long LASTS_MS = 10_000;
  static final String SILENCE = "";
  static final String HANG_UP = "hang up";

  volatile String info = PinTest.infoOf("a/1/");
  volatile boolean isFrozen;
  final Queue<Integer> batchSizes = new ConcurrentLinkedQueue<>();

  private final ServerSocket server = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();
  private final Queue<List<String>> commands = new ConcurrentLinkedQueue<>();
  private final Map<String, Queue<String>> scripts = new ConcurrentHashMap<>();
  private final Map<String, Socket> subscribers = new HashMap<>();
  private final Map<Socket, List<String>> silenced = new HashMap<>();
  private long lastSeq;
  private String state = "1 1";

  FakeGateway() throws IOException {
    new Thread(this::accept).start();
  }

  String url() {
    return "redis://" + address();
  }

  String address() {
    return "127.0.0.1:" + server.getLocalPort();
  }

  long openCount() {
    return sockets.stream().filter(it -> !it.isClosed()).count();
  }

  /** Sets the next replies to a command. The normal replies follow them. */
  void script(String command, String... replies) {
    scripts.put(command, new ArrayDeque<>(List.of(replies)));
  }

  /** Returns the arguments of each call of a command. */
  List<List<String>> calls(String command) {
    return commands.stream()
        .filter(words -> words.get(0).equals(command))
        .map(words -> words.subList(1, words.size()))
        .toList();
  }

  /** Sets the stable number of all counters. */
  synchronized void publish(long upTo) throws IOException {
    state = upTo + " " + upTo;
    for (String channel : subscribers.keySet()) tell(channel, state);
  }

  /** Sets the message that follows each later SUBSCRIBE. */
  synchronized void answerChannelsWith(String text) {
    state = text;
  }

  synchronized void tell(String channel, String text) throws IOException {
    subscribers.get(channel).getOutputStream().write(message(channel, text).getBytes(UTF_8));
  }

  /** Sends a late reply to each command that got SILENCE. */
  synchronized void breakSilence(String reply) throws IOException {
    for (var entry : silenced.entrySet()) {
      List<String> replies = entry.getValue();
      if (replies != null) replies.replaceAll(it -> it.equals(SILENCE) ? reply : it);
      String whole = replies == null ? reply : joined(replies);
      entry.getKey().getOutputStream().write(whole.getBytes(UTF_8));
    }
    silenced.clear();
  }

  synchronized void disconnect() throws IOException {
    subscribers.clear();
    for (Socket socket : sockets) socket.close();
  }

  void stop() throws IOException {
    server.close();
    disconnect();
  }

  static String array(String... items) {
    return "*" + items.length + "\r\n" + bulks(items);
  }

  /** Returns a feed's reply to SEQ.STABLE. Each range is "FIRST LAST LEFTMS". */
  static String news(String name, long upTo, long latest, String... ranges) {
    var reply = new StringBuilder("*1\r\n*5\r\n" + bulks(name, "" + upTo, "" + latest, "7"));
    reply.append("*" + ranges.length + "\r\n");
    for (String range : ranges) reply.append(array(range.split(" ")));
    return reply.toString();
  }

  static String error(String text) {
    return "-" + text + "\r\n";
  }

  private void accept() {
    try {
      while (true) {
        Socket socket = server.accept();
        sockets.add(socket);
        new Thread(() -> serve(socket)).start();
      }
    } catch (IOException error) {
      if (!server.isClosed()) throw new UncheckedIOException(error);
    }
  }

  private void serve(Socket socket) {
    try (socket) {
      var lines = new BufferedReader(new InputStreamReader(socket.getInputStream(), ISO_8859_1));
      boolean isSilent = false;
      for (String head; (head = lines.readLine()) != null; ) {
        List<String> words = new ArrayList<>();
        for (int count = Integer.parseInt(head.substring(1)); count > 0; count--) {
          lines.readLine(); // The length.
          words.add(lines.readLine());
        }
        if (isSilent || isFrozen) continue;
        synchronized (this) {
          if (socket.isClosed()) return; // A blocked read may still return data after a disconnect.
          boolean isBatch = words.get(0).equals("SEQ.BATCH") && !scripts.containsKey("SEQ.BATCH");
          List<String> replies = isBatch ? repliesToBatch(words.get(1)) : null;
          String reply = isBatch ? joined(replies) : replyTo(words, socket);
          if (reply.equals(HANG_UP)) return;
          isSilent = reply.equals(SILENCE);
          if (isSilent) silenced.put(socket, replies);
          socket.getOutputStream().write(reply.getBytes(UTF_8));
        }
      }
    } catch (IOException error) {
      System.err.println("a connection of the fake gateway ended: " + error);
    }
  }

  /** Answers each call as a command. One with a receipt is scripted and listed under that. */
  private List<String> repliesToBatch(String packed) {
    List<String> replies = new ArrayList<>();
    for (String call : packed.split("\u00ff"))
      replies.add(replyTo(List.of(call.split("\u00fe", -1)), null));
    batchSizes.add(replies.size());
    return replies;
  }

  private static String joined(List<String> replies) {
    var whole = new StringBuilder("*" + replies.size() + "\r\n");
    for (String reply : replies) {
      if (reply.equals(HANG_UP) || reply.equals(SILENCE) || reply.startsWith("-NOAUTH"))
        return reply;
      whole.append(reply.startsWith("-") ? "+!" + reply.substring(1) : reply);
    }
    return whole.toString();
  }

  private String replyTo(List<String> bytes, Socket socket) {
    var words = bytes.stream().map(it -> new String(it.getBytes(ISO_8859_1), UTF_8)).toList();
    commands.add(words);
    Queue<String> script = scripts.get(words.get(0));
    if (script != null && !script.isEmpty()) return script.remove();
    return switch (words.get(0)) {
      case "HELLO" ->
          "%4\r\n"
              + bulks("version", "7.2.0", "mode", "standalone", "role", "master", "id")
              + ":1\r\n";
      case "INFO" -> bulks(info);
      case "SEQ.NEXT" -> bulks(Long.toString(++lastSeq));
      case "SEQ.RESERVE" -> reserve(words);
      case "SEQ.SETTLE", "SEQ.STABLE" -> array();
      case "SUBSCRIBE" -> subscribe(words.subList(1, words.size()), socket);
      case "UNSUBSCRIBE" -> ">3\r\n" + bulks("unsubscribe", words.get(1)) + ":1\r\n";
      default -> "+OK\r\n";
    };
  }

  private String reserve(List<String> words) {
    List<String> items = new ArrayList<>(List.of(words.get(2) + "." + LASTS_MS + ":"));
    for (int at = 4; at < words.size(); at++) items.add(Long.toString(++lastSeq));
    return array(items.toArray(String[]::new));
  }

  private String subscribe(List<String> channels, Socket socket) {
    var reply = new StringBuilder();
    for (String channel : channels) {
      subscribers.put(channel, socket);
      reply.append(">3\r\n" + bulks("subscribe", channel) + ":1\r\n" + message(channel, state));
    }
    return reply.toString();
  }

  private static String message(String channel, String text) {
    return ">3\r\n" + bulks("message", channel, text);
  }

  static String bulks(String... items) {
    return Stream.of(items)
        .map(item -> "$" + item.getBytes(UTF_8).length + "\r\n" + item + "\r\n")
        .collect(Collectors.joining());
  }
}
