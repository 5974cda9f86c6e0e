package seqsvr;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The histories of a cluster's sets. In a node's report, its own set comes first. */
record Identity(List<History> sets) {
  /** {@code founding} is empty if unknown. {@code ids} has the id and those before each restore. */
  record History(String id, String founding, Set<String> ids) {
    private static final String NO_FOUNDING = "0".repeat(32);

    /** Parses ID/FOUNDING/FORMER,FORMER. */
    static History parse(String text) {
      String[] parts = (text + "//").split("/", -1);
      var ids = List.of((parts[0] + "," + parts[2]).split(","));
      return new History(parts[0], parts[1], Set.copyOf(ids));
    }

    boolean continues(History known) {
      if (!ids.contains(known.id)) return false;
      if (founding.isEmpty() || known.founding.isEmpty()) return true;
      // The restore of a snapshot without a founding id loses it.
      return founding.equals(known.founding) || founding.equals(NO_FOUNDING) && !hasIdOf(known);
    }

    boolean hasIdOf(History other) {
      return id.equals(other.id);
    }

    boolean overlaps(History other) {
      return ids.stream().anyMatch(other.ids::contains);
    }

    /** Keeps what the entry of a linked set does not record. */
    History advanceTo(History next) {
      Set<String> all = new HashSet<>(ids);
      all.addAll(next.ids);
      boolean keepsFounding = hasIdOf(next) && next.founding.isEmpty();
      return new History(next.id, keepsFounding ? founding : next.founding, all);
    }
  }

  History own() {
    return sets.getFirst();
  }

  /** Returns whether a node belongs to one of these sets, to a successor or to a linked set. */
  boolean accepts(Identity node) {
    if (sets.stream().anyMatch(node.own()::continues)) return true;
    if (sets.stream().anyMatch(node.own()::overlaps)) return false;
    return node.sets.stream()
        .anyMatch(link -> sets.stream().anyMatch(it -> link.continues(it) || it.continues(link)));
  }

  /** The predecessor of a restore votes for its successor, although it is not accepted. */
  boolean hasVoteOf(Identity node) {
    return accepts(node) || sets.stream().anyMatch(it -> it.continues(node.own()));
  }

  /** Adds the sets and restores that a node reports, if it is accepted. */
  Identity learnFrom(Identity node) {
    if (!accepts(node)) return this;
    List<History> known = new ArrayList<>(sets);
    for (History found : node.sets) {
      known.replaceAll(it -> found.continues(it) ? it.advanceTo(found) : it);
      if (known.stream().noneMatch(found::overlaps)) known.add(found);
    }
    return new Identity(known);
  }

  @Override
  public String toString() {
    return own().id + " (founding " + own().founding + ")";
  }
}
