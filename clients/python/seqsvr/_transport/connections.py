"""Opens and reuses the connections to one address, for threads and for asyncio alike."""

import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

import redis

from .._errors import is_connection_failure, or_valkey
from .._waiting import Latch, Slots
from .guard import Guard
from .io import (
    INFO,
    Connection,
    Io,
    Pool,
    Reply,
    Target,
    Words,
    Work,
    address_of,
    check_not_abandoned,
    info_from,
    is_from_reader,
    waits_until,
)

CONNECTIONS_MAX = 60
"""With the health check and a few followers, a client stays within 64 connections to a node."""
WRITERS_SHARE = 4
"""Readers leave one in so many connections to writers, and at least one if there are two."""
CONNECTING_POLLS_MAX = 30
"""Further long polls wait in a queue, where they use no CPU time during an outage."""
QUEUE_SHARE = 0.8
"""The part of its time for which an attempt waits for a slot. Without time left for the reply,
each caller in a long queue would close the connection that it got."""
CONNECT_PAUSE_S = 0.2
"""The time between two handshakes while they fail."""
ANSWER_MAX_S = 6
"""Replaces a missing `socket_timeout`. A node holds a command for 4.5 s at most."""
ROUND_TRIP_MAX_S = 1
"""A caller with this much time left uses its new connection, however slow the handshake was."""
NO_CONNECTION = "all max_connections stayed in use"


class Driver(Io, Protocol):
    """Works on a single connection. Each `end` is a time of the monotonic clock."""

    guard: Guard
    target: Target | None

    def start_handshake(self, work: Work[None]) -> None: ...

    async def connect(self, pool: Pool, end: float, *, is_link: bool) -> Connection: ...

    async def exchange(self, connection: Connection, words: Words, end: float) -> Reply: ...

    async def disconnect(self, connection: Connection) -> None: ...


def readers_share(count: int) -> int:
    return max(1, count - max(1, count // WRITERS_SHARE))


class Connections:
    """The shared state of one address. It refers to no client, so that it keeps none alive."""

    def __init__(self, count: int) -> None:
        self.idle: deque[Connection] = deque()
        self.commands = Slots(count)
        self.readers = Slots(readers_share(count))
        self.connecting_polls = Slots(CONNECTING_POLLS_MAX)
        self.handshakes: set[_Handshake] = set()
        self.outage: _Outage | None = None

    def no_turn_error(self) -> Exception:
        """Returns the error for a caller that has waited too long for a connection."""
        if outage := self.outage:
            return outage.kind(outage.text)
        return redis.TimeoutError(NO_CONNECTION)

    async def close(self, io: Driver) -> None:
        for handshake in self.handshakes.copy():
            handshake.is_reusable = False
        await self.close_idle(io)

    async def close_idle(self, io: Driver) -> None:
        # All are taken first, because another thread may retry while these are being closed.
        for connection in list(iter(lambda: _pop(self.idle), None)):
            await io.disconnect(connection)


@dataclass
class Call:
    """One attempt to send a command, or to open a link, before `end`."""

    io: Driver
    pool: Pool
    connections: Connections
    end: float

    async def request(self, words: Words, block_s: float) -> Reply:
        def send() -> Work[Reply]:
            return self._in_turn(self.connections.commands, lambda: self._send(words))

        if not block_s:
            # Readers beyond their share wait in a queue of their own, which writers pass.
            is_reader = is_from_reader(words)
            return await (self._in_turn(self.connections.readers, send) if is_reader else send())
        # Long polls take no slot of the commands, so they delay no write.
        block_end = time.monotonic() + block_s
        connection = await self._in_turn(self.connections.connecting_polls, self._take)
        block_s = max(0, block_end - time.monotonic())
        words = (*words[:2], math.ceil(block_s * 1000), *words[3:])
        return await self._use(connection, words, block_s)

    async def _send(self, words: Words) -> Reply:
        return await self._use(await self._take(), words, 0)

    async def open(self, *, is_link: bool) -> Connection:
        """Connects in the background. If the caller leaves, the next one gets the connection."""
        await self._pace()
        handshake = _Handshake(is_reusable=not is_link)
        end = self.end if is_link else min(self.end, time.monotonic() + self._answer_s())
        try:
            self.io.start_handshake(self._shake_hands(handshake, is_link=is_link))
            for wait_s in waits_until(end, self.io.target):
                await self.io.wait(handshake.ended, wait_s)
                if handshake.ended.is_set:
                    if handshake.ended.value:
                        raise handshake.ended.value
                    # A command that is bound to time out would close the new connection.
                    if self._left_s() > min(1.5 * handshake.round_trip_s, ROUND_TRIP_MAX_S):
                        return handshake.result.pop()
                    await self.io.sleep(self._left_s())
            raise redis.TimeoutError(f"the handshake with {self._address()} took too long")
        finally:
            handshake.is_awaited = False
            await self._release(_pop(handshake.result), is_usable=handshake.is_reusable)

    async def _in_turn[T](self, slots: Slots, work: Callable[[], Work[T]]) -> T:
        async def wait(turn: Latch[None]) -> None:
            await self.io.wait(turn, QUEUE_SHARE * self._left_s())
            if not turn.is_set:
                raise self.connections.no_turn_error()

        return await slots.run(work, wait)

    async def _take(self) -> Connection:
        check_not_abandoned(self.io.target)
        return _pop(self.connections.idle) or await self.open(is_link=False)

    async def _pace(self) -> None:
        """During an outage, one caller connects after each pause. The others get its last error."""
        connections, target = self.connections, self.io.target
        if (outage := connections.outage) and not (target and target.is_replaced):
            end = min(outage.retry_at, self.end)
            while not outage.ended.is_set and (pause_s := end - time.monotonic()) > 0:
                await self.io.wait(outage.ended, pause_s)
        if outage := connections.outage:
            if (now := time.monotonic()) < outage.retry_at:
                raise outage.kind(outage.text)
            outage.retry_at = now + CONNECT_PAUSE_S
        if len(connections.handshakes) > connections.commands.count + CONNECTING_POLLS_MAX:
            raise redis.TimeoutError("too many attempts to connect are still waiting")

    async def _shake_hands(self, handshake: _Handshake, *, is_link: bool) -> None:
        end = time.monotonic() + max(ANSWER_MAX_S, 0 if is_link else self._answer_s())
        connection = None
        error: Exception | None = redis.ConnectionError("the handshake was cancelled")
        try:
            self.connections.handshakes.add(handshake)
            connection = await self.io.connect(self.pool, end, is_link=is_link)
            if not is_link:
                asked_at = time.monotonic()
                await self._identify(connection, end)
                handshake.round_trip_s = time.monotonic() - asked_at
            handshake.result.append(connection)
            connection, error = None, None
        except Exception as failure:
            error = failure
            if handshake.is_awaited and is_connection_failure(error):
                await self.connections.close_idle(self.io)
        finally:
            self.connections.handshakes.discard(handshake)
            self._note(error)
            handshake.ended.set(error)
            await self._release(connection, is_usable=False)
        if not handshake.is_awaited:
            await self._release(_pop(handshake.result), is_usable=handshake.is_reusable)

    def _note(self, error: Exception | None) -> None:
        """A refused token or cluster is no outage, because it may concern only one client."""
        outage = self.connections.outage
        is_starting = isinstance(error, or_valkey(redis.BusyLoadingError))
        if error and (is_starting or is_connection_failure(error)):
            outage = outage or _Outage()
            outage.kind, outage.text = type(error), str(error)
            self.connections.outage = outage
        elif outage:
            self.connections.outage = None
            outage.ended.set(None)

    async def _identify(self, connection: Connection, end: float) -> None:
        info = await info_from(self._address(), self.io.exchange(connection, INFO, end))
        self.io.guard.admit(connection, self._address(), info)

    async def _use(self, connection: Connection, words: Words, block_s: float) -> Reply:
        end = min(self.end, time.monotonic() + self._answer_s() + block_s)
        # After an interruption the reply is still due, and the next command must NEVER get it.
        is_usable = False
        try:
            if not self.io.guard.trusts(connection):
                await self._identify(connection, end)
            reply = await self.io.exchange(connection, words, end)
            self.io.guard.confirm(connection)
            is_usable = True
            return reply
        except Exception as error:
            is_usable = isinstance(error, or_valkey(redis.ResponseError))
            if is_connection_failure(error):
                await self.connections.close_idle(self.io)  # They may lead to the same dead node.
            raise
        finally:
            await self._release(connection, is_usable=is_usable)

    async def _release(self, connection: Connection, *, is_usable: bool) -> None:
        if connection is None:
            return
        if is_usable and len(self.connections.idle) < self.connections.commands.count:
            self.connections.idle.append(connection)
        else:
            await self.io.disconnect(connection)

    def _address(self) -> str:
        return address_of(self.pool, self.io.target)

    def _left_s(self) -> float:
        return max(0, self.end - time.monotonic())

    def _answer_s(self) -> float:
        """Returns after how long a silent node counts as frozen."""
        return float(self.pool.connection_kwargs.get("socket_timeout") or ANSWER_MAX_S)


class _Handshake:
    def __init__(self, *, is_reusable: bool) -> None:
        self.is_reusable = is_reusable
        self.is_awaited = True
        self.round_trip_s = 0.0
        self.ended: Latch[Exception | None] = Latch()
        self.result: deque[Connection] = deque()  # Only one thread can pop the connection.


class _Outage:
    """Keeps only the class and text of its last error, whose traceback refers to a client."""

    kind: type[Exception]
    text: str

    def __init__(self) -> None:
        self.retry_at = 0.0
        self.ended: Latch[None] = Latch()


def _pop(connections: deque[Connection]) -> Connection:
    try:
        return connections.pop()
    except IndexError:
        return None
