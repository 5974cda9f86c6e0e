"""Chooses one of several nodes from the results of their health checks. It does no I/O."""

import enum
import random
import re
from collections.abc import Iterable
from dataclasses import dataclass

from .._errors import ArgumentError, WrongClusterError, log
from .guard import Guard
from .identity import fields_of
from .io import Target

NODES_MAX = 32
PORT_MAX = 65_535
CLOSED_CHECKS_MAX = 10
"""Covers the 5 s for which a stopping node still replies after it has closed its port."""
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
    READY = 3
    PRIMARY = 4


@dataclass(eq=False)
class Node(Target):
    rank: Rank = Rank.DOWN
    is_failing: bool = True
    may_be_stopping: bool = False
    down_checks: int = 0

    @property
    def keeps_followers(self) -> bool:
        """Whether followers may stay after the client has chosen another node."""
        is_serving = self.rank >= Rank.READY or self.may_be_stopping
        return is_serving and not self.is_failing and not self.is_abandoned

    def note_health(self, now: Rank, *, may_be_stopping: bool = False) -> None:
        """A node that drains or has closed its port still replies, so a resend would skip."""
        self.down_checks = self.down_checks + 1 if now == Rank.DOWN else 0
        if may_be_stopping:
            self.is_failing |= self.down_checks > CLOSED_CHECKS_MAX
        else:
            # A node that has just become unready may still answer, so it has until its next check.
            self.is_failing = now == Rank.DOWN or max(self.rank, now) < Rank.READY
        self.rank = now
        self.may_be_stopping = may_be_stopping


class Nodes:
    def __init__(self, addresses: list[Address], guard: Guard) -> None:
        self.guard = guard
        self.listed = [Node(*address) for address in addresses]
        # This order decides between equal ranks, and spreads the clients over the nodes.
        self._preferred = random.SystemRandom().sample(self.listed, len(self.listed))
        self._refusal = ""
        self.current = self._preferred[0]

    def usable(self) -> Node:
        """Returns the current node, or raises UNAVAILABLE if every node is refused."""
        if self._refusal:
            raise WrongClusterError(self._refusal)
        return self.current

    def note_unavailable(self, node: Node) -> None:
        """Tries the next node of the same rank if health checks cannot show which of them works."""
        if node is self.current and node.rank < Rank.READY:
            self._preferred.remove(node)
            self._preferred.append(node)
            self.choose()

    def choose(self) -> None:
        self.guard.count_votes()
        refusals = self.guard.refusals()
        for refusal in refusals.values():
            self.guard.warn_once(refusal)
        best = max(self._preferred, key=lambda node: (str(node) not in refusals, node.rank))
        if best is not self.current:
            log.debug("the client changes its node to %s", best)
        self.current = best
        self._refusal = self.guard.conflict or refusals.get(str(best), "")
        for node in self.listed:
            node.is_replaced = node is not best
            # Without a working alternative, a slow reply is still worth waiting for.
            node.is_abandoned = str(node) in refusals or (
                node.is_failing and best.rank >= Rank.READY
            )


def rank_of(info: str) -> Rank:
    fields = fields_of(info)
    if fields.get("server_name") != "seqsvr":
        return Rank.DOWN
    if fields.get("seqsvr_ready") != "1":
        return Rank.UNREADY
    return Rank.PRIMARY if fields.get("seqsvr_primary") == "1" else Rank.READY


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
