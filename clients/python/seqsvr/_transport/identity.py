"""Decides from the nodes' INFO which cluster a client uses. It has no state and does no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

NO_FOUNDING = "0" * 32


class History(NamedTuple):
    """Identifies one set. Its `ids` include those from before its restores."""

    id: str
    founding: str  # Empty if the entry of a linked set does not record it.
    ids: frozenset[str]

    def continues(self, known: History) -> bool:
        # The restore of a snapshot without a founding id drops it.
        is_dropped = self.founding == NO_FOUNDING and self.id != known.id
        foundings = {self.founding, known.founding} - {""}
        return known.id in self.ids and (len(foundings) < 2 or is_dropped)


Identity = tuple[History, ...]
"""A node's own history, then those of its linked sets. It is empty for any other kind of server."""


def fields_of(info: str) -> dict[str, str]:
    return dict(line.split(":", 1) for line in info.splitlines() if ":" in line)


def identity_of(fields: dict[str, str]) -> Identity | None:
    """Returns None while the node is still learning its cluster."""
    if fields.get("server_name") != "seqsvr":
        return ()
    if not (fields.get("seqsvr_cluster") and fields.get("seqsvr_founding")):
        return None if fields.get("seqsvr_ready") == "0" else ()
    own = [fields.get(f"seqsvr_{name}", "") for name in ("cluster", "founding", "former_clusters")]
    linked = [it.split("/") for it in fields.get("seqsvr_linked_sets", "").split(";") if it]
    return tuple(_history(*parts) for parts in [own, *linked])


def accepts(pin: Identity, node: Identity) -> bool:
    own, *linked = node
    if related := [known for known in pin if known.ids & own.ids]:
        return any(own.continues(known) for known in related)
    return any(it.continues(known) or known.continues(it) for it in linked for known in pin)


def advance(pin: Identity, votes: Sequence[Identity]) -> Identity:
    """Adds the restores and linked sets that the accepted nodes prove."""
    nodes = list(dict.fromkeys(votes))
    while node := next((it for it in nodes if accepts(pin, it)), None):
        nodes.remove(node)
        for found in node:
            pin = tuple(_newer(known, found) for known in pin)
            if not any(known.ids & found.ids for known in pin):
                pin += (found,)
    return pin


def supporters(pin: Identity, votes: Sequence[Identity]) -> list[Identity]:
    """The predecessor of a restore votes for its successor, although it is not used."""
    return [it for it in votes if accepts(pin, it) or any(known.continues(it[0]) for known in pin)]


def elect(pin: Identity, votes: Sequence[Identity], listed_count: int) -> Identity | None:
    """Returns the pin to use, or None if calls must fail. A new client has an empty pin."""
    candidates = [advance(vote, votes) for vote in dict.fromkeys(votes)]
    support = {it: supporters(it, votes) for it in candidates}
    most = max(map(len, support.values()), default=0)
    if most <= len(supporters(pin, votes)):
        return pin
    leader, *others = (it for it in support if len(support[it]) == most)
    if pin or any(support[it] != support[leader] for it in others):
        return None
    return leader if most == len(votes) or 2 * most > listed_count else None


def _history(cluster: str, founding: str = "", former: str = "", *_: str) -> History:
    return History(cluster, founding, frozenset([cluster, *former.split(",")]) - {""})


def _newer(known: History, found: History) -> History:
    if not found.continues(known):
        return known
    founding = found.founding or (known.founding if found.id == known.id else "")
    return History(found.id, founding, found.ids | known.ids)
