"""Sends commands until they have a final answer or their time is up."""

import math
import numbers
import re
import time
from collections.abc import Awaitable, Callable, Sequence

import redis

from .._delay_log import DelayLog
from .._errors import (
    RETRYABLE_CODES,
    ArgumentError,
    CursorAheadError,
    DeadlineError,
    SeqError,
    UnreachableError,
    WrongClusterError,
    or_valkey,
    with_code,
)
from .batcher import pause_together, request_in_batch
from .guard import Guard, RefusalTimer
from .io import Io, Reply, Transport, Words

Counter = str | int
"""A key with 1 to 512 bytes of UTF-8, or a uid. "42" and 42 are different counters."""

DEFAULT_TIMEOUT_S = 30
TIMEOUT_MAX_S = 86_400
RESEND_EVERY_S = 0.2
STABLE_WAIT_MAX_S = 60
MIGRATED_MAX = 10_000
"""Further migrated keys are not remembered, so each of their writes checks again."""
_RETRY_AFTER = re.compile(r"\(retry in (\d+) ms\)$")
_SURROGATE = re.compile("[\ud800-\udfff]")
_UUID = re.compile("(?=([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}))", re.I)
"""The lookahead also finds a UUID that overlaps another."""


class Commands:
    """Every command of seqsvr is safe to repeat."""

    def __init__(
        self,
        io: Io,
        guard: Guard,
        timeout_s: float,
        transport: Transport | None = None,
        *,
        allow_capital_uuids: bool = False,
    ) -> None:
        if not isinstance(timeout_s, int | float) or not 0 < timeout_s <= TIMEOUT_MAX_S:
            raise ArgumentError(
                f"timeout_s must be above 0 and at most {TIMEOUT_MAX_S}, got {timeout_s!r}"
            )
        if not isinstance(allow_capital_uuids, bool):
            rule = "allow_capital_uuids must be True or False"
            raise ArgumentError(f"{rule}, got {allow_capital_uuids!r}")
        self._allows_capital_uuids = allow_capital_uuids
        self.io = io
        self.guard = guard
        self.transport = transport or io
        self.timeout_s = timeout_s
        self.delays = DelayLog()
        self._migrated: set[tuple[str, str]] = set()

    def within(self, timeout_s: float | None) -> Commands:
        if timeout_s is None:
            return self
        commands = Commands(self.io, self.guard, timeout_s, self.transport)
        commands.delays, commands._migrated = self.delays, self._migrated
        commands._allows_capital_uuids = self._allows_capital_uuids
        return commands

    def check_spelling(self, counter: Counter) -> None:
        """Raises INVALID_ARGUMENT for a key that writes and feeds must not use.

        A database takes both spellings of a UUID for one, but as keys they are two counters.
        """
        key = _encodable(counter)
        if not isinstance(key, str) or self._allows_capital_uuids or key.islower():
            return
        if any(uuid != uuid.lower() for uuid in _UUID.findall(key)):
            raise ArgumentError(
                f"a key must not contain a UUID with capitals, got {key!r:.200}: "
                "pass it in lower case, or set the client's option allow_capital_uuids"
            )

    async def migrate(self, counters: Sequence[Counter]) -> None:
        """Advances a key above the counter `str(key)`, which saved records may have used."""
        for counter in counters:
            if type(counter) is str or not isinstance(counter, str):
                continue
            names = (str(counter), name_of(counter))
            if names[0] == names[1] or names in self._migrated:
                continue
            former, current = [int((await self.send("SEQ.CURRENT", "key", it))[0]) for it in names]
            if former > current:
                await self.advance(counter, former)
            if len(self._migrated) < MIGRATED_MAX:
                self._migrated.add(names)

    async def next(self, counter: Counter) -> int:
        return int(await self.send("SEQ.NEXT", kind_of(counter), _encodable(counter)))

    async def next_range(self, counter: Counter, count: int) -> range:
        name = _encodable(counter)
        last = int(await self.send("SEQ.NEXT", kind_of(counter), name, "COUNT", count))
        return range(last - int(count) + 1, last + 1)

    async def advance(self, counter: Counter, to: int) -> int:
        return int(await self.send("SEQ.ADVANCE", kind_of(counter), _encodable(counter), to))

    async def stable(self, counter: Counter, after: int, wait_s: float = 0) -> int:
        if not isinstance(wait_s, int | float) or not 0 <= wait_s <= STABLE_WAIT_MAX_S:
            raise ArgumentError(f"wait_s must be 0 to {STABLE_WAIT_MAX_S}, got {wait_s!r}")
        name = str(_encodable(counter))

        async def attempt(left_s: float) -> Reply:
            block_s = min(wait_s, max(0, left_s - self.timeout_s))
            block_ms = math.ceil(block_s * 1000)
            words = ("SEQ.STABLE", "BLOCK", block_ms, kind_of(counter), name, after)
            return await self.request(words, limit_s=left_s, block_s=block_s)

        await self.migrate([counter])
        return stable_of(await self.retry(attempt, extra_s=wait_s), after)

    async def send(self, *words: str | int | bytes) -> Reply:
        return await self.retry(lambda left_s: self.request(words, limit_s=left_s))

    async def request(self, words: Words, *, limit_s: float, block_s: float = 0) -> Reply:
        io, transport = self.io, self.transport
        try:
            if not block_s and (pool := io.pool()):
                return await request_in_batch(io, transport, pool, words, limit_s)
            end = time.monotonic() + limit_s
            route = await transport.route(limit_s)
            work = route.io.request(words, limit_s=max(0, end - time.monotonic()), block_s=block_s)
            return await route.noting_errors(work)
        except SeqError:
            raise
        except or_valkey(redis.RedisError) as error:
            raise with_code(error) from error

    async def retry[T](self, attempt: Callable[[float], Awaitable[T]], *, extra_s: float = 0) -> T:
        """Calls `attempt` with the seconds that are left. Finally raises its last error."""
        left_s = self.timeout_s + extra_s
        end = time.monotonic() + left_s
        failure: SeqError | None = None
        refusal_timer = None
        while True:
            try:
                return await attempt(left_s)
            except SeqError as error:
                refusal_timer = refusal_timer or RefusalTimer(self.guard)
                if error.code not in RETRYABLE_CODES or refusal_timer.is_final(error):
                    raise
                pause_s = _pause_s(error, is_first=failure is None)
                # An attempt that the deadline cut short says less than the one before it.
                is_cut_short = isinstance(error, DeadlineError) and time.monotonic() >= end
                failure = failure if failure and is_cut_short else error
            if pause_s == RESEND_EVERY_S:
                await pause_together(self.io, pause_s, end)
            else:
                await self.io.sleep(max(0, min(pause_s, end - time.monotonic())))
            left_s = end - time.monotonic()
            if left_s <= 0:
                if not isinstance(failure, WrongClusterError):
                    failure.args = ("; ".join([str(failure), *self.guard.refusals().values()]),)
                raise failure


def stable_of(rows: Reply, after: int) -> int:
    """Reads the reply to SEQ.STABLE for one counter, and raises the error of its row."""
    answer = rows[0][1] if rows else after
    if isinstance(answer, Exception):
        error = with_code(answer)
        raise CursorAheadError(str(error)) if error.code == "OUT_OF_RANGE" else error
    return max(int(after), int(answer))


def _encodable(counter: Counter) -> Counter:
    """Does `plain`, and raises INVALID_ARGUMENT for a key that has no form in UTF-8."""
    value = plain(counter)
    if isinstance(value, str) and not value.isascii() and _SURROGATE.search(value):
        raise ArgumentError(f"a key must not contain a lone surrogate, got {value!r:.80}")
    return value


def _pause_s(error: SeqError, *, is_first: bool) -> float:
    if is_first and isinstance(error, UnreachableError):
        return 0  # A balancer may only have closed an idle connection.
    match = _RETRY_AFTER.search(str(error))
    return max(RESEND_EVERY_S, int(match[1]) / 1000 if match else 0)


def kind_of(counter: Counter) -> str:
    return "key" if isinstance(counter, str) else "uid"


def plain(counter: Counter) -> Counter:
    """Returns the built-in value, because a subclass such as an enum may print as anything."""
    if type(counter) in (str, int):
        return counter
    if isinstance(counter, str):
        return str.__str__(counter)
    is_integer = isinstance(counter, numbers.Integral) and not isinstance(counter, bool)
    is_digits = isinstance(counter, bytes) and counter.isdigit()
    return int(counter) if is_integer or is_digits else counter


def name_of(counter: Counter) -> str:
    return str(plain(counter))
