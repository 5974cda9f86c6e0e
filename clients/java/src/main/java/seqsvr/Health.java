package seqsvr;

import java.util.HashMap;
import java.util.Map;

/** The result of one health check. {@code cluster} is empty if the node did not report it. */
record Health(Rank rank, String cluster) {
  static final Health DOWN = new Health(Rank.DOWN, "");
  static final Health REFUSING = new Health(Rank.REFUSING, "");

  /** The client uses a node of the highest rank. */
  enum Rank {
    DOWN,
    /** It rejects the token, for example. A call to it reports that error. */
    REFUSING,
    UNREADY,
    /** It is older than 0.5.0, and does not report whether it is ready. */
    LEGACY,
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
    return new Health(rankOf(fields), fields.getOrDefault("seqsvr_cluster", ""));
  }

  private static Rank rankOf(Map<String, String> fields) {
    String ready = fields.get("seqsvr_ready");
    if (!"seqsvr".equals(fields.get("server_name"))) return Rank.DOWN;
    if ("0".equals(ready) || "1".equals(fields.get("loading"))) return Rank.UNREADY;
    if (ready == null) return Rank.LEGACY;
    return "1".equals(fields.get("seqsvr_primary")) ? Rank.PRIMARY : Rank.READY;
  }
}
