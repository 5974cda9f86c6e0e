package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static seqsvr.SeqClient.LOG;

import io.lettuce.core.RedisException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import seqsvr.Health.Rank;

/** Chooses one of several nodes from the results of their health checks. It does no I/O. */
final class Nodes {
  /** Covers the 5 s for which a stopping node still replies after it has closed its port. */
  static final int CLOSED_CHECKS_MAX = 10;

  private static final class State {
    Rank rank = Rank.DOWN;
    Health report = Health.DOWN;
    boolean isFailing = true;
    boolean mayBeStopping;
    int downChecks;
    String refusal;
  }

  final List<Node> listed;
  private final Map<Node, State> states = new LinkedHashMap<>();

  /** Decides between equal ranks. Its random order spreads the clients over the nodes. */
  private final List<Node> preferred;

  private final Pin pin;
  private volatile Node current;

  /** Spares calls the lock until the votes are counted again. */
  private volatile Health lastAccepted;

  Nodes(List<Node> listed, String cluster) {
    pin = new Pin(listed.size(), cluster);
    this.listed = listed;
    for (Node node : listed) states.put(node, new State());
    preferred = new ArrayList<>(listed);
    Collections.shuffle(preferred);
    current = preferred.getFirst();
  }

  Node current() {
    return current;
  }

  synchronized boolean wasDown(Node node) {
    return states.get(node).downChecks > 0;
  }

  /** Returns whether followers may stay with a node after the client has chosen another. */
  synchronized boolean keepsFollowers(Node node) {
    State state = states.get(node);
    boolean isServing = !state.rank.isBelow(Rank.READY) || state.mayBeStopping;
    return isServing && !state.isFailing && !node.isAbandoned;
  }

  /** Takes effect with the next {@link #choose}. Returns the node's previous rank. */
  synchronized Rank noteHealth(Node node, Health now) {
    State state = states.get(node);
    Rank before = state.rank;
    state.rank = now.rank();
    state.mayBeStopping = now.mayBeStopping();
    noteIdentity(node, now);
    state.downChecks = state.rank == Rank.DOWN ? state.downChecks + 1 : 0;
    // A node that has just become unready may still answer, so it has until its next check.
    boolean staysUnready = before.isBelow(Rank.READY) && state.rank.isBelow(Rank.READY);
    if (now.mayBeStopping()) state.isFailing |= state.downChecks > CLOSED_CHECKS_MAX;
    else state.isFailing = state.rank == Rank.DOWN || staysUnready;
    return before;
  }

  /** Counts the report of a new connection, and throws unless that connection may be used. */
  synchronized void admit(Node node, Health report) {
    noteIdentity(node, report);
    choose();
    requireAccepted(node, report);
    if (!report.isConclusive())
      throw new Errors.Loading("UNAVAILABLE", node + " does not know its cluster yet", null);
  }

  /** Throws WrongCluster if a connection with this report must not be used now. */
  void requireAccepted(Node node, Health report) {
    if (report == lastAccepted) return;
    synchronized (this) {
      requireAgreement();
      String refusal = pin.refusalOf(node, report);
      if (refusal != null) throw new Errors.WrongCluster(refusal);
      lastAccepted = report;
    }
  }

  synchronized void requireAgreement() {
    if (pin.conflict != null) throw new Errors.WrongCluster(pin.conflict);
  }

  /** Adds to a failure to connect why a listed node is not used. */
  synchronized RedisException explain(RedisException error) {
    if (error instanceof Errors.WrongCluster || !Errors.isTransient(error)) return error;
    for (State state : states.values()) {
      if (state.refusal == null) continue;
      String message = error.getMessage() + ", and " + state.refusal;
      return new Errors.NotConnected("UNAVAILABLE", message, error);
    }
    return error;
  }

  /** Tries the next node of the same rank if health checks cannot show which of them works. */
  synchronized void noteUnavailable(Node node) {
    if (node != current || !states.get(node).rank.isBelow(Rank.READY)) return;
    preferred.remove(node);
    preferred.add(node);
    choose();
  }

  synchronized void choose() {
    markRefused();
    Node best =
        Collections.max(
            preferred,
            Comparator.comparing((Node node) -> states.get(node).refusal == null)
                .thenComparing(node -> states.get(node).rank));
    if (best != current) LOG.log(DEBUG, "the client changes its node to " + best);
    current = best;
    // Without a working alternative, a slow reply is still worth waiting for.
    boolean hasAlternative = !states.get(best).rank.isBelow(Rank.READY);
    states.forEach((node, state) -> {
      // New connections to the best node must finish, to show whether it is still refused.
      boolean isRefused = state.refusal != null && node != best;
      node.isAbandoned = isRefused || (state.isFailing && hasAlternative);
    });
  }

  /** A node keeps its last identity while it is down or starting. */
  private void noteIdentity(Node node, Health report) {
    if (!report.isConclusive()) return;
    states.get(node).report = report;
    pin.vote(node, report.identity());
  }

  private void markRefused() {
    lastAccepted = null;
    pin.count();
    for (Node node : listed) {
      State state = states.get(node);
      state.refusal = pin.refusalOf(node, state.report);
      if (state.refusal != null) pin.warnOnce(state.refusal);
    }
  }
}
