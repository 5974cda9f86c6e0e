"""Keeps one client to one cluster, because another one would repeat its numbers."""

import functools
import re
import threading
import time
from weakref import WeakKeyDictionary

from .._errors import NOT_SEQSVR, ArgumentError, BusyLoadingError, SeqError, WrongClusterError, log
from .identity import Identity, accepts, advance, elect, fields_of, identity_of, supporters
from .io import PerProcess

REFUSAL_MAX_S = 2
"""A refusal is retried this long, because a balancer may have only one wrong backend."""
REMEMBERED_WARNINGS_MAX = 128
_ADVICE = "correct the address or restore the data; after a planned wipe, restart the application"


class Guard:
    """All threads, event loops and followers of a client share it, and a fork inherits its pin."""

    def __init__(self, cluster: str | None) -> None:
        text = cluster if isinstance(cluster, str) else str(cluster or "")
        self.cluster = text.strip().replace("-", "").lower()
        if cluster not in (None, "") and not re.fullmatch("[0-9a-f]{32}", self.cluster):
            raise ArgumentError(f"cluster must have 32 hexadecimal digits, got {cluster!r}")
        self.listed_count = 1
        self.conflict = ""
        """Says why the listed nodes allow no call at all, or is empty."""
        self.warn_once = functools.lru_cache(REMEMBERED_WARNINGS_MAX)(log.warning)
        self._lock = PerProcess(threading.RLock)
        self._pin: Identity = ()
        self._reports: dict[str, Identity] = {}
        self._checked: WeakKeyDictionary[object, tuple[str, Identity]] = WeakKeyDictionary()

    def trusts(self, connection: object) -> bool:
        report = self._checked.get(connection)
        return report is not None and not self.conflict and not self._refusal(*report)

    def admit(self, connection: object, address: str, info: str) -> None:
        """Takes the reply to INFO on a connection, and raises UNAVAILABLE unless it may be used."""
        with self._lock.get():
            if (identity := self.note(address, info)) is None:
                raise BusyLoadingError(f"UNAVAILABLE: {address} does not know its cluster yet")
            self.count_votes()
            self._checked[connection] = (address, identity)
        self.confirm(connection)

    def confirm(self, connection: object) -> None:
        """Must follow each reply, because the pin or the votes may have changed meanwhile."""
        if refusal := self.conflict or self._refusal(*self._checked[connection]):
            raise WrongClusterError(refusal)

    def note(self, address: str, info: str) -> Identity | None:
        identity = identity_of(fields_of(info))
        if identity is not None:
            with self._lock.get():
                others = self._reports if self.listed_count > 1 else {}
                self._reports = {**others, address: identity}
        return identity

    def count_votes(self) -> None:
        with self._lock.get():
            voters = {key: it for key, it in self._reports.items() if self._has_vote(it)}
            votes = list(voters.values())
            pin = advance(self._pin, votes)
            elected = elect(pin, votes, self.listed_count)
            self._pin = elected or pin
            # Behind a single address, a wrong backend must not stop the other connections.
            is_split = elected is None and self.listed_count > 1
            self.conflict = self._describe_conflict(voters) if is_split else ""

    def refusals(self) -> dict[str, str]:
        """Returns the reason for each address whose last report is refused."""
        return {key: why for key, it in self._reports.items() if (why := self._refusal(key, it))}

    def _has_vote(self, node: Identity) -> bool:
        return any(self.cluster in it.ids if self.cluster else it.id for it in node)

    def _refusal(self, address: str, node: Identity) -> str:
        if not node:
            return NOT_SEQSVR.format(address)
        own, pin = node[0], self._pin
        if not self._has_vote(node):
            expected = f"{self.cluster}: correct the address or `cluster`"
        elif not pin or node == pin or accepts(pin, node):
            return ""
        elif known := next((it for it in pin if it.id == own.id), None):
            return (
                f"UNAVAILABLE: cluster {own.id} at {address} was bootstrapped again "
                f"(founding {own.founding}, expected {known.founding}): {_ADVICE}"
            )
        else:
            expected = f"{next((it for it in pin if it.ids & own.ids), pin[0]).id}: {_ADVICE}"
        found = f"{address} belongs to cluster {own.id}"
        return f"UNAVAILABLE: {found}, but this client expects {expected}"

    def _describe_conflict(self, voters: dict[str, Identity]) -> str:
        if self._pin and not supporters(self._pin, list(voters.values())):
            return self._refusal(*min(voters.items()))
        found = ", ".join(
            f"{address} has {own.id} (founding {own.founding})"
            for address, (own, *_) in sorted(voters.items())
        )
        expected = f", and this client expects {self._pin[0].id}" if self._pin else ""
        return (
            f"UNAVAILABLE: the listed nodes belong to different clusters: {found}{expected}; "
            "correct the list, or set `cluster`"
        )


class RefusalTimer:
    """Measures how long a call or a follower has got nothing but refusals."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self._end: float | None = None

    def reset(self) -> None:
        self._end = None

    def is_final(self, error: SeqError) -> bool:
        if not isinstance(error, WrongClusterError):
            self.reset()
            return False
        self._guard.warn_once(str(error))
        self._end = end = self._end or time.monotonic() + REFUSAL_MAX_S
        return time.monotonic() >= end
