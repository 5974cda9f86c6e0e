"""Checks the health of every node in the background, with a thread or a task for each."""

import threading
import time
from collections.abc import Callable

from .._errors import RETRYABLE_CODES, WrongClusterError, log, with_code
from .._waiting import Latch
from .identity import fields_of
from .io import ABANDON_POLL_S, Io, Link, Target, read_info
from .nodes import Node, Nodes, Rank, rank_of

CHECK_EVERY_S = 0.5
CHECK_LIMIT_MIN_S = 2
CHECK_LIMIT_MAX_S = 6
"""A check may take twice as long as the previous one, up to this, so a slow node stays usable."""
IDLE_MAX_S = 120
"""Ends the checks of a client that is neither used nor closed. It outlasts the longest poll."""


class Monitor:
    """Runs once, from the first use of a client until it is closed, dropped or idle."""

    def __init__(self, nodes: Nodes, lock: threading.RLock, io_of: Callable[[Target], Io]) -> None:
        self.started: Latch[None] = Latch()
        """Set once `nodes.current` may be used."""
        self.used_at = time.monotonic()
        self.is_stopped = False
        self._stopped: Latch[None] = Latch()
        self._nodes = nodes
        self._lock = lock
        self._unchecked = set(nodes.listed)
        self._checkers: list[_Checker] = []
        try:
            for node in nodes.listed:
                checker = _Checker(Target(node.host, node.port), io_of)
                checker.io.spawn_detached(self._run(node, checker))
                self._checkers.append(checker)
        except RuntimeError as error:  # Python starts no thread while it exits.
            log.warning("the nodes are tried without health checks: %s", error)
            for node in nodes.listed:
                node.note_health(Rank.DOWN)
            self._stop()
        except BaseException:
            self._stop()
            raise

    async def close(self) -> None:
        self._stop()
        for checker in self._checkers:
            await checker.io.wait(checker.ended, CHECK_LIMIT_MAX_S)

    def abandon(self) -> None:
        """Ends the checks without a lock, because the garbage collector calls it in any thread."""
        self.is_stopped = True
        self.started.set(None)
        for checker in self._checkers:
            checker.target.is_abandoned = True
        self._stopped.set(None)

    def _stop(self) -> None:
        with self._lock:
            self.abandon()

    async def _run(self, node: Node, checker: _Checker) -> None:
        try:
            while not self.is_stopped and time.monotonic() - self.used_at < IDLE_MAX_S:
                rank, info, may_be_stopping = await checker.check()
                with self._lock:
                    if self.is_stopped:
                        return
                    if info is not None:
                        self._nodes.guard.note(str(node), info)
                    self._note(node, rank, may_be_stopping=may_be_stopping)
                await checker.io.wait(self._stopped, CHECK_EVERY_S)
        finally:
            self._stop()
            await checker.disconnect()
            checker.ended.set(None)

    def _note(self, node: Node, rank: Rank, *, may_be_stopping: bool) -> None:
        has_answered_twice = node not in self._unchecked and min(node.rank, rank) > Rank.DOWN
        self._unchecked.discard(node)
        node.note_health(rank, may_be_stopping=may_be_stopping)
        # The first choice waits for all nodes, but a frozen one delays it by only one check.
        # After a restart of the checks, a node that was already down does not delay it again.
        is_enough = rank >= Rank.READY and all(it.down_checks for it in self._unchecked)
        if has_answered_twice or is_enough or not self._unchecked:
            while self._unchecked:
                self._unchecked.pop().note_health(Rank.DOWN)
            self._nodes.choose()
            self.started.set(None)


class _Checker:
    """Has a connection of its own, so that a busy pool does not look like a frozen node."""

    def __init__(self, target: Target, io_of: Callable[[Target], Io]) -> None:
        self.target = target
        self.io = io_of(target)
        self.ended: Latch[None] = Latch()
        self._link: Link | None = None
        self._limit_s: float = CHECK_LIMIT_MAX_S
        self._has_warned = False

    async def check(self) -> tuple[Rank, str | None, bool]:
        """Returns the node's rank, its INFO if it has answered, and whether it may be stopping."""
        started_at, info = time.monotonic(), None
        try:
            info = await self._read_info(started_at + self._limit_s)
            rank = rank_of(info)
            may_be_stopping = fields_of(info).get("seqsvr_draining") == "1"
            self._has_warned = False
        except WrongClusterError:
            await self.disconnect()
            rank, info, may_be_stopping = Rank.DOWN, "", False
        except Exception as error:
            await self.disconnect()
            if not self._has_warned and not self.target.is_abandoned:
                log.warning("%s failed its health check: %s", self.target, error)
            self._has_warned = True
            rank = Rank.DOWN if with_code(error).code in RETRYABLE_CODES else Rank.REFUSING
            may_be_stopping = with_code(error).code == "UNAVAILABLE"
        took_s = time.monotonic() - started_at
        self._limit_s = min(max(2 * took_s, CHECK_LIMIT_MIN_S), CHECK_LIMIT_MAX_S)
        return rank, info, may_be_stopping

    async def _read_info(self, end: float) -> str:
        self._link = self._link or await self.io.open_link(self._limit_s)
        left_s = max(ABANDON_POLL_S, end - time.monotonic())
        return await read_info(self._link, left_s, self.target)

    async def disconnect(self) -> None:
        link, self._link = self._link, None
        if link:
            await link.close()
