package seqsvr;

import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import seqsvr.Health.Rank;
import seqsvr.Identity.History;

/** Keeps a client to one cluster, by the votes of its nodes. The lock of Nodes guards it. */
final class Pin {
  /** Beyond this many different warnings, an earlier one may be logged again. */
  private static final int WARNINGS_MAX = 256;

  private static final String MISMATCH = "%s belongs to cluster %s, but this client expects %s";
  private static final String ADVICE =
      "; correct the address or restore the data, or restart the application if the cluster was"
          + " replaced on purpose";

  private final int listedCount;
  private final String cluster;
  private final Map<Node, Identity> votes = new LinkedHashMap<>();
  private final Set<String> warnings = new HashSet<>();
  private Identity pinned;

  /** Why no node may be used, or null. */
  String conflict;

  Pin(int listedCount, String cluster) {
    this.listedCount = listedCount;
    this.cluster = cluster.replace("-", "").toLowerCase(Locale.ROOT);
    if (!cluster.isEmpty() && !this.cluster.matches("[0-9a-f]{32}"))
      throw Errors.invalid("a cluster id must have 32 hexadecimal digits, got " + cluster);
  }

  /** Takes effect with the next {@link #count}. */
  void vote(Node node, Identity found) {
    if (found != null && matchesOption(found)) votes.put(node, found);
    else votes.remove(node);
  }

  void count() {
    conflict = null;
    if (votes.isEmpty()) return;
    if (pinned == null) elect();
    else review();
    if (conflict != null) warnOnce(conflict);
  }

  /** Returns why a node with this report must not be used, or null. */
  String refusalOf(Node node, Health report) {
    Identity found = report.identity();
    if (report.rank() == Rank.FOREIGN)
      return node + " is not a seqsvr node; use the address of its Redis port";
    if (found == null) return null;
    if (!matchesOption(found))
      return MISMATCH.formatted(node, found.own().id(), cluster)
          + "; correct the address or the id in withCluster";
    return pinned == null || pinned.accepts(found) ? null : mismatch(node, found) + ADVICE;
  }

  void warnOnce(String message) {
    if (warnings.size() > WARNINGS_MAX) warnings.clear();
    if (warnings.add(message)) LOG.log(WARNING, message);
  }

  private boolean matchesOption(Identity found) {
    return cluster.isEmpty() || found.sets().stream().anyMatch(it -> it.ids().contains(cluster));
  }

  private void elect() {
    var leaders = largestGroups(List.copyOf(votes.values()));
    int count = leaders.size() == 1 ? leaders.getFirst().size() : 0;
    if (count < votes.size() && 2 * count <= listedCount) conflict = disagreement();
    else pinned = leaders.getFirst().stream().reduce(Identity::learnFrom).orElseThrow();
  }

  private void review() {
    for (Identity found : votes.values()) pinned = pinned.learnFrom(found);
    var others = votes.values().stream().filter(it -> !pinned.hasVoteOf(it)).toList();
    int ownCount = votes.size() - others.size();
    var rivals = largestGroups(others);
    if (rivals.isEmpty() || rivals.getFirst().size() <= ownCount) return;
    Identity rival = rivals.getFirst().getFirst();
    Node node = votes.keySet().stream().filter(it -> votes.get(it) == rival).findFirst().get();
    // A single address has no health checks to end a conflict, so each connection decides.
    if (listedCount > 1) conflict = ownCount == 0 ? mismatch(node, rival) + ADVICE : disagreement();
  }

  /** Groups votes by history. A common predecessor does not unite two restores of one snapshot. */
  private static List<List<Identity>> largestGroups(List<Identity> votes) {
    var groups =
        votes.stream()
            .map(vote -> alliesOf(vote, votes))
            .distinct()
            .filter(group -> group.stream().allMatch(it -> alliesOf(it, group).equals(group)))
            .toList();
    int largest = groups.stream().mapToInt(List::size).max().orElse(0);
    return groups.stream().filter(group -> group.size() == largest).toList();
  }

  private static List<Identity> alliesOf(Identity vote, List<Identity> votes) {
    return votes.stream().filter(it -> vote.hasVoteOf(it) || it.hasVoteOf(vote)).toList();
  }

  private String mismatch(Node node, Identity identity) {
    History found = identity.own();
    History known = pinned.sets().stream().filter(found::overlaps).findFirst().orElse(pinned.own());
    if (!found.hasIdOf(known)) return MISMATCH.formatted(node, found.id(), known.id());
    return "cluster %s at %s was bootstrapped again: its founding id must be %s, got %s"
        .formatted(found.id(), node, known.founding(), found.founding());
  }

  private String disagreement() {
    var found = votes.keySet().stream().map(it -> it + " has " + votes.get(it)).sorted().toList();
    return "the listed nodes belong to different clusters: "
        + String.join(", ", found)
        + (pinned == null ? "" : ", and this client expects " + pinned)
        + "; correct the list, or set the cluster with withCluster";
  }
}
