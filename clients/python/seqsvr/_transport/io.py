"""Defines everything that differs between threads and asyncio.

The logic of this library consists of coroutines that await only an `Io`. The blocking `Io` never
suspends, so the blocking client runs the same coroutines without an event loop.
"""

import functools
import os
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import redis.asyncio

from .._errors import expecting_seqsvr, is_unsupported, or_valkey, with_code
from .._waiting import Latch

type Work[T] = Coroutine[Any, Any, T]
Words = Sequence[str | int | bytes]
Reply = Any
Connection = Any
Pool = Any
"""A blocking or asyncio connection pool of redis-py."""

INFO = ("INFO", "seqsvr")
ABANDON_POLL_S = 0.25
"""How often a waiting command checks whether its node has been abandoned."""


@dataclass(eq=False)
class Target:
    """An address that replaces that of the application's Redis client."""

    host: str
    port: int
    is_abandoned: bool = False
    """Ends all waits for this address."""
    is_replaced: bool = False
    """The client has chosen another node, so no caller waits for this one to come back."""

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Moved(Exception):
    """Ends a link because the client has chosen another node."""


class Link(Protocol):
    """A connection for subscriptions or health checks. It must be closed after its first error."""

    address: str

    async def send(self, words: Words) -> None: ...

    async def receive(self, limit_s: float) -> Reply:
        """Returns None if nothing has arrived, possibly before the limit."""

    def interrupt(self) -> None:
        """Makes `receive` return soon."""

    async def close(self) -> None: ...


class Gate(Protocol):
    """Holds the callers of one batch. It costs each of them less than a `Latch` would."""

    is_open: bool

    def wait(self, end: float) -> Awaitable[bool]:
        """Returns whether the gate has opened before that time."""

    def open(self) -> None:
        """May be repeated."""


class Route(NamedTuple):
    """Leads to one address."""

    io: Io
    on_unavailable: Callable[[], None] | None = None

    async def noting_errors[T](self, work: Work[T]) -> T:
        try:
            return await work
        except or_valkey(redis.RedisError) as error:
            self.note_error(error)
            raise

    def note_error(self, error: Exception) -> None:
        if self.on_unavailable and with_code(error).code == "UNAVAILABLE":
            self.on_unavailable()


class Transport(Protocol):
    async def route(self, limit_s: float) -> Route:
        """Returns the way to the chosen node."""

    async def open_link(self, limit_s: float) -> Link: ...


class Io(Transport, Protocol):
    is_blocking: bool

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        """Sends a command once. `limit_s` includes connecting and the `block_s` of a long poll.

        The third word of a long poll is that time in ms, and shrinks by the time spent connecting.
        """

    def pool(self) -> Pool:
        """Returns None if a mock or a wrapper stands in for the application's Redis client."""

    def lanes(self) -> dict[object, Any]:
        """Returns the batcher's lanes and its pause, for the calling process or event loop."""

    def new_gate(self) -> Gate: ...

    async def sleep(self, seconds: float) -> None: ...

    async def wait(self, latch: Latch[Any], limit_s: float, *others: Latch[Any]) -> None:
        """Returns when any of the latches is set or the limit is reached. That may be infinite."""

    async def resolve(self, part: object, limit_s: float) -> object:
        """Waits for a future or the like that a callback returned, and returns its value."""

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        """Returns the value of a function that may block, from within spawned work."""

    def spawn(self, work: Work[None]) -> object:
        """Starts work in an empty context. Raises RuntimeError if no thread can be started."""

    def spawn_detached(self, work: Work[None]) -> None:
        """Does `spawn`, outside the caller's event loop."""

    async def shield[T](self, work: Work[T]) -> T:
        """Runs work that continues even if the caller is cancelled."""

    async def in_django_thread[T](self, call: Callable[[], T]) -> T:
        """Calls a function in the thread that holds the caller's Django transactions."""

    def run_blocking[T](self, work: Work[T]) -> T:
        """Runs work to its end from blocking code, such as a commit hook of Django."""

    async def run_on[T](self, io: Io, work: Work[T]) -> T:
        """Runs the work of any `Io`, because one transaction may use both kinds of client."""


def is_from_reader(words: Words) -> bool:
    """A batch has the calls of only readers or of none."""
    first = words[1] if words[0] == "SEQ.BATCH" else words[0]
    return first.startswith(b"SEQ.STABLE") if isinstance(first, bytes) else first == "SEQ.STABLE"


def check_not_abandoned(target: Target | None) -> None:
    if target and target.is_abandoned:
        raise redis.ConnectionError(f"{target} failed its health check")


def waits_until(
    end: float, target: Target | None, check_every_s: Callable[[], float] = lambda: ABANDON_POLL_S
) -> Iterator[float]:
    """Yields the seconds of each wait. Raises ConnectionError once the target is abandoned."""
    while (left_s := end - time.monotonic()) > 0:
        check_not_abandoned(target)
        yield min(left_s, check_every_s()) if target else left_s


async def read_info(link: Link, limit_s: float, target: Target | None = None) -> str:
    async def ask() -> Reply:
        await link.send(INFO)
        for wait_s in waits_until(time.monotonic() + limit_s, target):
            if (reply := await link.receive(min(wait_s, ABANDON_POLL_S))) is not None:
                return reply
        raise redis.TimeoutError(f"no answer within {limit_s:.3g} s")

    return await info_from(link.address, ask())


async def info_from(address: str, asking: Work[Reply]) -> str:
    with expecting_seqsvr(address):
        try:
            return text_of(await asking)
        except or_valkey(redis.ResponseError) as error:
            if is_unsupported(error):
                return ""  # It identifies no seqsvr node.
            raise


def text_of(reply: bytes | str) -> str:
    return reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)


def address_of(pool: Pool, target: Target | None) -> str:
    options = {"host": "localhost", "port": 6379, **pool.connection_kwargs}
    return str(target or options.get("path") or Target(options["host"], options["port"]))


def connection_options(
    pool: Pool, target: Target | None, socket_timeout_s: float | None
) -> dict[str, Any]:
    """Returns the application's address, TLS and token, without redis-py's retries.

    Those retries would outlast our deadlines, and replace a subscribed connection unnoticed.
    """
    dropped = ("retry", "health_check", "maint", "orig_", "encoding")
    return {
        **{key: it for key, it in pool.connection_kwargs.items() if not key.startswith(dropped)},
        **({"host": target.host, "port": target.port} if target else {}),
        # Each version of redis-py handles the pushes of RESP3 differently.
        "protocol": 2,
        "socket_timeout": socket_timeout_s,
    }


def connections_max(pool: Pool, default: int) -> int:
    """A pool does not record whether its limit was chosen, so its driver's default means no."""
    is_default = pool.max_connections == _default_limit(pool.__class__)
    return default if is_default else int(pool.max_connections)


@functools.cache
def _default_limit(kind: type) -> int | None:
    plain: tuple[type, ...] = or_valkey(redis.ConnectionPool, redis.asyncio.ConnectionPool)
    waiting = or_valkey(redis.BlockingConnectionPool, redis.asyncio.BlockingConnectionPool)
    if issubclass(kind, waiting):
        return None
    return next((it().max_connections for it in plain if issubclass(kind, it)), None)


class PerProcess[T]:
    """Holds a value that is made again after a fork, which breaks threads, locks and sockets."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._by_pid: dict[int, T] = {}

    def get(self) -> T:
        pid = os.getpid()
        value = self._by_pid.get(pid)
        return self._by_pid.setdefault(pid, self._make()) if value is None else value

    def pop(self) -> T | None:
        return self._by_pid.pop(os.getpid(), None)
