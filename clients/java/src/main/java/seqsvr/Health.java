package seqsvr;

import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;

/**
 * What a node's INFO has shown. {@code identity} is null if the node did not report one. {@code
 * mayBeStopping} says that it drains or has closed its port. Such a node answers the commands that
 * it has received, so a resend would skip their numbers.
 */
record Health(Rank rank, Identity identity, boolean mayBeStopping) {
  static final Health FOREIGN = new Health(Rank.FOREIGN, null, false);
  static final Health DOWN = new Health(Rank.DOWN, null, false);
  static final Health CLOSED = new Health(Rank.DOWN, null, true);
  static final Health REFUSING = new Health(Rank.REFUSING, null, false);

  /** The client uses a node of the highest rank. */
  enum Rank {
    /** It reports no identity, as a real Redis does, for example. */
    FOREIGN,
    DOWN,
    /** It rejects the token, for example. A call to it reports that error. */
    REFUSING,
    UNREADY,
    READY,
    PRIMARY;

    boolean isBelow(Rank other) {
      return compareTo(other) < 0;
    }
  }

  static Health of(String info) {
    Map<String, String> fields = new HashMap<>();
    for (String line : info.split("\r\n")) {
      String[] field = line.split(":", 2);
      if (field.length == 2) fields.put(field[0], field[1]);
    }
    if (!"seqsvr".equals(fields.get("server_name"))) return FOREIGN;
    Identity identity = identityOf(fields);
    if (identity == null && !"0".equals(fields.get("seqsvr_ready"))) return FOREIGN;
    return new Health(rankOf(fields), identity, "1".equals(fields.get("seqsvr_draining")));
  }

  /** Returns false if the node has not answered, or is still learning its identity. */
  boolean isConclusive() {
    return identity != null || rank == Rank.FOREIGN;
  }

  private static Identity identityOf(Map<String, String> fields) {
    String id = fields.getOrDefault("seqsvr_cluster", "");
    String founding = fields.getOrDefault("seqsvr_founding", "");
    if (id.isEmpty() || founding.isEmpty()) return null;
    String own = String.join("/", id, founding, fields.getOrDefault("seqsvr_former_clusters", ""));
    String sets = own + ";" + fields.getOrDefault("seqsvr_linked_sets", "");
    return new Identity(Stream.of(sets.split(";")).map(Identity.History::parse).toList());
  }

  private static Rank rankOf(Map<String, String> fields) {
    if (!"1".equals(fields.get("seqsvr_ready"))) return Rank.UNREADY;
    return "1".equals(fields.get("seqsvr_primary")) ? Rank.PRIMARY : Rank.READY;
  }
}
