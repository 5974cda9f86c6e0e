package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import seqsvr.Health.Rank;

/** Chooses one of several nodes from the results of their health checks. It does no I/O. */
final class Nodes {
  private static final class State {
    Rank rank = Rank.DOWN;
    String cluster = "";
    boolean isFailing = true;
    boolean isForeign;
  }

  final List<Node> listed;
  private final Map<Node, State> states = new LinkedHashMap<>();

  /** Decides between equal ranks. Its random order spreads the clients over the nodes. */
  private final List<Node> preferred;

  private String cluster = "";
  private volatile Node current;

  Nodes(List<Node> listed) {
    this.listed = listed;
    for (Node node : listed) states.put(node, new State());
    preferred = new ArrayList<>(listed);
    Collections.shuffle(preferred);
    current = preferred.get(0);
  }

  Node current() {
    return current;
  }

  /** Takes effect with the next {@link #choose}. Returns the node's previous rank. */
  synchronized Rank noteHealth(Node node, Health now) {
    State state = states.get(node);
    Rank before = state.rank;
    state.rank = now.rank();
    if (!now.cluster().isEmpty()) state.cluster = now.cluster();
    // A draining node has until its next check to answer the commands that it has received.
    state.isFailing =
        state.rank == Rank.DOWN || (before.isBelow(Rank.LEGACY) && state.rank.isBelow(Rank.LEGACY));
    return before;
  }

  /** Tries the next node of the same rank if health checks cannot show which of them works. */
  synchronized void noteUnavailable(Node node) {
    if (node != current || !states.get(node).rank.isBelow(Rank.READY)) return;
    preferred.remove(node);
    preferred.add(node);
    choose();
  }

  synchronized void choose() {
    markForeign();
    Node best =
        Collections.max(
            preferred,
            Comparator.comparing((Node node) -> !states.get(node).isForeign)
                .thenComparing(node -> states.get(node).rank));
    if (best != current) LOG.log(DEBUG, "the client changes its node to " + best);
    current = best;
    // Without a working alternative, a slow reply is still worth waiting for.
    boolean hasAlternative = !states.get(best).rank.isBelow(Rank.LEGACY);
    states.forEach(
        (node, state) -> node.isAbandoned = state.isForeign || (state.isFailing && hasAlternative));
  }

  /** Excludes nodes outside the cluster of most nodes. A node that is down still counts. */
  private void markForeign() {
    var ids = states.values().stream().map(it -> it.cluster).filter(id -> !id.isEmpty()).toList();
    for (String id : ids)
      if (Collections.frequency(ids, id) > Collections.frequency(ids, cluster)) cluster = id;
    for (Node node : listed) {
      State state = states.get(node);
      boolean isForeign = !state.cluster.isEmpty() && !state.cluster.equals(cluster);
      if (isForeign && !state.isForeign)
        LOG.log(
            WARNING,
            node + " is not used: its cluster must be " + cluster + ", got " + state.cluster);
      state.isForeign = isForeign;
    }
  }
}
