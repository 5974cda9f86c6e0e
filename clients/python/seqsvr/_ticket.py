"""Reserves numbers, and ends the reservation."""

import re
import secrets
import time
from collections.abc import Callable, Sequence

from ._errors import (
    RETRYABLE_CODES,
    ArgumentError,
    BusyLoadingError,
    DeadlineError,
    SeqError,
    WrongClusterError,
    log,
)
from ._transport.commands import Commands, Counter, kind_of, name_of
from ._transport.io import Words, text_of
from ._visibility import Number, VisibilityCheck

ABANDON_MAX_S = 2
"""Limits the cancel of a failed reserve, with its resends. A node answers it within 1 s."""
UNORDERED_PREFIX = "unordered-"
"""Lets a node forward the reservations of one connection together. Callers use any connection."""
_LASTS_MS = re.compile(r"[\w-]+\.(\d+):")


def names_of(commands: Commands, counters: Sequence[Counter]) -> tuple[str, list[str]]:
    """Returns the kind and the names of a record's counters."""
    kinds = {kind_of(counter) for counter in counters}
    if len(kinds) != 1 or isinstance(counters, str):
        raise ArgumentError(f"a write must have a list of only keys or only uids, got {counters!r}")
    for counter in counters:
        commands.check_spelling(counter)
    return kinds.pop(), [name_of(counter) for counter in counters]


class Ticket:
    def __init__(
        self, commands: Commands, kind: str, names: list[str], check: VisibilityCheck | None
    ) -> None:
        self.commands = commands
        self.check = check
        self.names = names
        self.seqs: list[int] = []
        self.lasts_s = 0.0
        self.was_refused = False
        self.is_rolled_back = False
        self._kind = kind
        self._text = ""
        self._begin()

    def _begin(self) -> None:
        # The id gives a resend the same numbers. It comes from the system, so that copies of a
        # process never share one.
        own_id = UNORDERED_PREFIX + secrets.token_urlsafe(16)
        self._words: Words = ("ID", own_id, self._kind, *self.names)
        self._steady, self._wall = time.monotonic(), time.time()

    def elapsed_s(self) -> float:
        # The monotonic clock stops during a suspend.
        return max(time.monotonic() - self._steady, time.time() - self._wall)

    def has_expired(self) -> bool:
        return self.elapsed_s() >= self.lasts_s

    def numbers(self, names: Sequence[str] | None = None) -> list[Number]:
        """Returns the counter and the number of these names, or of all."""
        counter_of: Callable[[str], Counter] = str if self._kind == "key" else int
        seqs = dict(zip(map(counter_of, self.names), self.seqs, strict=True))
        return [(it, seqs[it]) for it in (seqs if names is None else map(counter_of, names))]

    async def reserve(self) -> None:
        """Fills `seqs` and `lasts_s`. A failure frees the counters that were already reserved."""
        io, end = self.commands.io, time.monotonic() + self.commands.timeout_s
        try:
            await self.commands.retry(self._reserve_once)
        except BaseException as error:
            # The caller need not wait for a wrong cluster to be refused a second time.
            may_wait = isinstance(error, SeqError) and not isinstance(error, WrongClusterError)
            if may_wait and end - time.monotonic() > ABANDON_MAX_S:
                await io.shield(self._abandon())
            elif not isinstance(error, GeneratorExit):
                try:
                    io.spawn(self._abandon())
                except RuntimeError as refusal:
                    log.warning("a failed reserve is left to expire: %s", refusal)
            raise

    async def _reserve_once(self, left_s: float) -> None:
        end = time.monotonic() + left_s
        words = ("SEQ.RESERVE", *self._words)
        try:
            text, *seqs = await self.commands.request(words, limit_s=left_s)
        except BusyLoadingError:
            # An owner is down. The readers of the other owners must not wait for its successor.
            if len(self.names) > 1 and end - time.monotonic() > ABANDON_MAX_S:
                await self._abandon()
            raise
        self._text, self.seqs = text_of(text), [int(seq) for seq in seqs]
        match = _LASTS_MS.match(self._text)
        self.lasts_s = int(match[1]) / 1000 if match else float("inf")
        if self.has_expired():
            if (left_s := end - time.monotonic()) > 0:
                await self.cancel(min(ABANDON_MAX_S, left_s))
            self._begin()
            raise DeadlineError(f"the reservation of {self.names} expired before it arrived")

    async def _abandon(self) -> None:
        """Cancels by the id, and takes a new one."""
        try:
            await self.commands.within(ABANDON_MAX_S).send("SEQ.CANCEL", *self._words)
        except SeqError as error:
            log.info("a failed reserve is left to expire: %s", error)
        self._begin()

    async def settle(self, elapsed_s: float) -> list[str]:
        """Returns the names that were late. `elapsed_s` must be taken AFTER the commit."""
        try:
            late = await self.commands.send("SEQ.SETTLE", self._text, int(elapsed_s * 1000) + 1)
        except SeqError as error:
            self.was_refused = isinstance(error, WrongClusterError)
            # Without the owner's verdict, the writer's own clocks decide.
            if error.code not in RETRYABLE_CODES or elapsed_s >= self.lasts_s:
                raise
            log.warning("a settle failed, so readers wait for the write timeout: %s", error)
            return []
        return [text_of(name) for name in late]

    async def cancel(self, limit_s: float | None = None) -> None:
        try:
            await self.commands.within(limit_s).send("SEQ.CANCEL", self._text)
        except SeqError as error:
            self.was_refused = isinstance(error, WrongClusterError)
            log.warning("a cancel failed, so readers wait for the write timeout: %s", error)
