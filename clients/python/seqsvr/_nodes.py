"""Chooses one of several nodes from the results of their health checks. It does no I/O."""

import collections
import enum
import random
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from ._errors import ArgumentError, log
from ._io import Target

NODES_MAX = 32
PORT_MAX = 65_535
_ADDRESS = re.compile(
    r"(?:([\w-]{1,63}(?:\.[\w-]{1,63})*\.?)"
    r"|\[([\da-fA-F.]*:[\da-fA-F:.]+(?:%[\w.-]+)?)\]):([1-9]\d{0,4})",
    re.ASCII,
)

Address = tuple[str, int]


class Rank(enum.IntEnum):
    """The client uses a node of the highest rank."""

    DOWN = 0
    REFUSING = 1  # It rejects the token, for example. A call to it reports that error.
    UNREADY = 2
    LEGACY = 3  # It is older than 0.5.0, and does not report whether it is ready.
    READY = 4
    PRIMARY = 5


class Health(NamedTuple):
    rank: Rank
    cluster: str = ""


@dataclass(eq=False)
class Node(Target):
    rank: Rank = Rank.DOWN
    cluster: str = ""
    is_failing: bool = True
    is_foreign: bool = False

    def note_health(self, now: Health) -> None:
        # A draining node has until its next check to answer the commands that it has received.
        self.is_failing = now.rank == Rank.DOWN or max(self.rank, now.rank) < Rank.LEGACY
        self.rank, self.cluster = now.rank, now.cluster or self.cluster


class Nodes:
    def __init__(self, addresses: list[Address]) -> None:
        self.listed = [Node(*address) for address in addresses]
        # This order decides between equal ranks, and spreads the clients over the nodes.
        self._preferred = random.SystemRandom().sample(self.listed, len(self.listed))
        self._cluster = ""
        self.current = self._preferred[0]

    def note_unavailable(self, node: Node) -> None:
        """Tries the next node of the same rank if health checks cannot show which of them works."""
        if node is self.current and node.rank <= Rank.LEGACY:
            self._preferred.remove(node)
            self._preferred.append(node)
            self.choose()

    def choose(self) -> None:
        self._mark_foreign()
        best = max(self._preferred, key=lambda node: (not node.is_foreign, node.rank))
        if best is not self.current:
            log.debug("the client changes its node to %s", best)
        self.current = best
        for node in self.listed:
            # Without a working alternative, a slow reply is still worth waiting for.
            node.is_abandoned = node.is_foreign or (node.is_failing and best.rank >= Rank.LEGACY)

    def _mark_foreign(self) -> None:
        """Excludes nodes outside the cluster of most nodes. A node that is down still counts."""
        counts = collections.Counter(node.cluster for node in self.listed if node.cluster)
        self._cluster = ours = max([self._cluster, *counts], key=lambda cluster: counts[cluster])
        for node in self.listed:
            is_foreign = node.cluster not in ("", ours)
            if is_foreign and not node.is_foreign:
                log.warning(
                    "%s is not used: its cluster must be %s, got %s", node, ours, node.cluster
                )
            node.is_foreign = is_foreign


def health_of(info: str) -> Health:
    fields = dict(line.split(":", 1) for line in info.splitlines() if ":" in line)
    if fields.get("server_name") != "seqsvr":
        rank = Rank.DOWN
    elif fields.get("seqsvr_ready") == "0" or fields.get("loading") == "1":
        rank = Rank.UNREADY
    elif "seqsvr_ready" not in fields:
        rank = Rank.LEGACY
    else:
        rank = Rank.PRIMARY if fields.get("seqsvr_primary") == "1" else Rank.READY
    return Health(rank, fields.get("seqsvr_cluster", ""))


def parse_addresses(nodes: str | Iterable[str]) -> list[Address]:
    try:
        text = nodes if isinstance(nodes, str) else ",".join(nodes)
    except TypeError as error:
        raise ArgumentError(f"nodes must be a string or a list of strings: {error}") from error
    entries = dict.fromkeys(entry.strip() for entry in text.split(","))
    addresses = [_parse_address(entry) for entry in entries if entry]
    if not 1 <= len(addresses) <= NODES_MAX:
        raise ArgumentError(f"a client must have 1 to {NODES_MAX} nodes, got {len(addresses)}")
    return addresses


def _parse_address(text: str) -> Address:
    match = _ADDRESS.fullmatch(text)
    if match is None or int(match[3]) > PORT_MAX:
        shown = re.sub(r".*@", "...@", text)  # A URL may contain a token.
        raise ArgumentError(f"a node's address must be HOST:PORT or [IPv6]:PORT, got {shown!r}")
    return match[1] or match[2], int(match[3])
