"""Joins the calls that wait at the same time into one SEQ.BATCH, for threads and asyncio alike."""

import asyncio
import contextlib
import copy
import threading
import time
from typing import cast

import redis.asyncio

from .._errors import InvalidResponse, ResponseError, SeqError, or_valkey, with_code
from .._waiting import Latch, Slots
from .connections import ANSWER_MAX_S, CONNECTIONS_MAX, NO_CONNECTION
from .io import Gate, Io, Pool, Reply, Route, Transport, Words, connections_max, text_of

BATCH_BYTES_MAX = 16_000
"""A node takes a command of this size however busy it is. A larger call has a batch to itself."""
BATCH_CALLS_MAX = 1_000
GATHER_S = 0.001
"""While a lane has a batch in flight, its next one gathers calls until that ends, or for this long.
So a lone call never waits, and no call waits for the round trip of another."""
LARGE_BYTES = 4_000
LARGE_BATCHES_MAX = 2
"""Beyond their first batch, readers have so many in flight that exceed LARGE_BYTES. A write would
otherwise wait for all the polls of devices that come online together."""
RECEIPTS_SHARE = 8
"""Beyond its first batch, a lane of receipts uses one in so many connections."""
PATIENCE_SLACK_S = 0.01
"""A thread sends a batch itself unless another of its callers would wait this much longer."""
PAUSE_SHARE = 10
"""A call joins a pause of which less than one in so many parts has passed."""
_WORD_END, _CALL_END = b"\xfe", b"\xff"
"""UTF-8 has neither byte."""
_ERROR_CLASSES: dict[str, type[Exception]] = {
    "LOADING": redis.BusyLoadingError,
    "TRYAGAIN": redis.exceptions.TryAgainError,
    "NOPERM": redis.exceptions.NoPermissionError,
}


async def request_in_batch(
    io: Io, transport: Transport, pool: Pool, words: Words, limit_s: float
) -> Reply:
    """Makes one attempt, and collects its reply for as long as the node answers with a receipt.

    Writers and readers have a lane each, and so have the receipts of each node, with which that
    node would hold new calls back.
    """
    end, lanes = time.monotonic() + limit_s, io.lanes()
    call = sent = _pack(words, pool)
    key: bool | Route = words[0] == "SEQ.STABLE"
    while True:
        lane = lanes.get(key) or lanes.setdefault(key, Lane(key, pool))
        if lane.is_idle:
            route = lane.route or await transport.route(limit_s)
            reply = await lane.send_alone(route, sent, end)
        else:
            batch, at = await lane.join(io, transport, sent, end)
            if batch.replies is None or batch.replies[at] is None:
                text = "the node did not answer in time" if batch.is_sealed else NO_CONNECTION
                raise batch.failure() or _error(pool, redis.TimeoutError, text)
            route, reply = batch.route, batch.replies[at]
        if not isinstance(reply, (bytes, str)) or reply.isdigit():
            return reply
        if (text := text_of(reply)).startswith("!"):
            error = _parse_error(text[1:], pool)
            route.note_error(error)
            raise error
        if not text.startswith("?"):
            return reply
        sent, key = text.encode() + _WORD_END + call, route


async def pause_together(io: Io, length_s: float, end: float) -> None:
    """Gives the calls that fail together, such as those of one batch, one timer until their resend.

    It returns at `end` if that comes first.
    """
    lanes, own_end = io.lanes(), time.monotonic() + length_s
    shared_end, gate = lanes.get("pause", (0, None))
    if not gate or own_end - shared_end >= length_s / PAUSE_SHARE:
        shared_end, gate = lanes["pause"] = own_end, io.new_gate()
    await gate.wait(min(shared_end, end))


class _Batch:
    route: Route

    def __init__(self, gate: Gate) -> None:
        self.calls: list[bytes] = []
        """A call that was withdrawn is empty."""
        self.size = 0
        self.end = 0.0
        """When its most patient caller gives up."""
        self.gate = gate
        self.is_sealed = False
        self.is_detached = False
        """Whether a task or thread of its own sends it. Otherwise its first caller does."""
        self.replies: list[Reply] | None = None
        self.error: Exception | None = None

    def failure(self) -> Exception | None:
        """Returns an error for each caller, who may add to its message."""
        if isinstance(self.error, SeqError):
            error = copy.copy(self.error)
            error.__cause__ = self.error.__cause__
            return error
        is_redis = isinstance(self.error, or_valkey(redis.RedisError))
        return with_code(self.error) if self.error and is_redis else self.error


class Lane:
    """Has at most one batch that takes further calls. Every batch has a caller with a deadline."""

    def __init__(self, key: bool | Route, pool: Pool) -> None:
        self.route = key if isinstance(key, Route) else None
        count = connections_max(pool, CONNECTIONS_MAX)
        further_count = count // RECEIPTS_SHARE if self.route else count - 1
        self._eager = Slots(1)
        self._further = Slots(max(1, further_count))
        is_limited = key is True and further_count > LARGE_BATCHES_MAX
        self._large = Slots(LARGE_BATCHES_MAX) if is_limited else self._further
        self._lock = threading.RLock()
        self._open: _Batch | None = None

    @property
    def is_idle(self) -> bool:
        return self._open is None and self._eager.is_idle

    async def send_alone(self, route: Route, call: bytes, end: float) -> Reply:
        """Stays in the caller's thread or task, with its trace. Further calls gather meanwhile."""
        return (await self._eager.run(lambda: _exchange(route, [call], end), _skip_wait))[0]

    async def join(
        self, io: Io, transport: Transport, call: bytes, end: float
    ) -> tuple[_Batch, int]:
        """Returns the call's place once its batch has ended, or at `end`."""
        batch = own = at = None
        try:
            with self._lock:
                batch = self._open
                if not batch or not _has_room(batch, call):
                    batch = self._open = own = _Batch(io.new_gate())
                place = len(batch.calls)
                batch.calls.append(call)
                at = place
                batch.size += len(call)
                batch.end = max(batch.end, end)
            if own and io.is_blocking:
                await self._send_in_turn(io, transport, own, end)
            elif own:  # The caller's task may be cancelled, which must not end the other calls.
                task = cast(
                    asyncio.Task[None], io.spawn(self._send_in_turn(io, transport, own, None))
                )
                task.add_done_callback(lambda _: self._finish(own))
                own.is_detached = True
            if not batch.gate.is_open and not await batch.gate.wait(end):
                batch.calls[at] = b""
            return batch, at
        except BaseException:
            if batch and at is not None:
                batch.calls[at] = b""
            # A thread may have been interrupted before it has woken the next one.
            if batch and (batch.gate.is_open or (own and not own.is_detached)):
                self._finish(batch)
            raise

    async def _send_in_turn(
        self, io: Io, transport: Transport, batch: _Batch, own_end: float | None
    ) -> None:
        """`own_end` is the deadline of the caller in whose thread this runs."""
        is_eager = True

        async def gather(turn: Latch[None]) -> None:
            nonlocal is_eager
            await io.wait(turn, min(GATHER_S, (own_end or batch.end) - time.monotonic()))
            is_eager = turn.is_set

        async def await_further(turn: Latch[None]) -> None:
            while not turn.is_set:
                if (left_s := (own_end or batch.end) - time.monotonic()) <= 0:
                    raise redis.TimeoutError(NO_CONNECTION)
                await io.wait(turn, left_s)

        async def send() -> None:
            self._seal(batch)
            patient_end = min(batch.end, time.monotonic() + ANSWER_MAX_S)
            if own_end and own_end + PATIENCE_SLACK_S < patient_end:
                with contextlib.suppress(RuntimeError):  # Python starts no thread while it exits.
                    io.spawn(self._send(transport, batch, batch.end))
                    batch.is_detached = True
                    return
            await self._send(transport, batch, own_end or batch.end)

        async def send_further() -> None:
            slots = self._large if batch.size > LARGE_BYTES else self._further
            await slots.run(send, await_further)

        try:
            await self._eager.run(lambda: send() if is_eager else send_further(), gather)
        except redis.TimeoutError as error:
            self._finish(batch, error)

    async def _send(self, transport: Transport, batch: _Batch, end: float) -> None:
        calls = batch.calls.copy()
        try:
            if any(calls):
                batch.route = self.route or await transport.route(end - time.monotonic())
                batch.replies = await _exchange(batch.route, calls, end)
        except Exception as error:
            # The error of a signal handler concerns only the thread that it has interrupted.
            is_shared = isinstance(error, (SeqError, *or_valkey(redis.RedisError)))
            if not is_shared and not batch.is_detached:
                raise
            return self._finish(batch, error)
        self._finish(batch)

    def _seal(self, batch: _Batch) -> None:
        """Must come BEFORE the send, or a call could get a number from before its own start."""
        with self._lock:
            batch.is_sealed = True
            if self._open is batch:
                self._open = None

    def _finish(self, batch: _Batch, error: Exception | None = None) -> None:
        """May be repeated."""
        self._seal(batch)
        if batch.replies is None and batch.error is None:
            batch.error = error or redis.ConnectionError("the sender of the batch was interrupted")
        batch.gate.open()


async def _exchange(route: Route, calls: list[bytes], end: float) -> list[Reply]:
    """Returns a list like `calls`, with None for those that were withdrawn."""
    words, left_s = ("SEQ.BATCH", b"".join(calls)), max(0, end - time.monotonic())
    try:
        items = await route.io.request(words, limit_s=left_s, block_s=0)
    except or_valkey(redis.RedisError) as error:
        if str(error).startswith("REFUSED unknown command"):
            raise ResponseError(f"this library needs nodes of 0.13.0 or later: {error}") from error
        route.note_error(error)
        raise
    replies = _replies_in(items) if isinstance(items, list) else []
    if len(replies) != len(calls) - calls.count(b""):
        raise InvalidResponse(f"unexpected reply to SEQ.BATCH: {items!r:.200}")
    if len(replies) == len(calls):
        return replies
    rest = iter(replies)
    return [next(rest) if it else None for it in calls]


def _replies_in(items: list[Reply]) -> list[Reply]:
    """Gives each call its own item. One that begins with "=" has the numbers of several calls."""
    replies: list[Reply] = []
    for item in items:
        if isinstance(item, (bytes, str)) and text_of(item[:1]) == "=":
            replies += map(int, item[1:].split())
        else:
            replies.append(item)
    return replies


async def _skip_wait(_turn: Latch[None]) -> None:
    """Lets a lone call go on if another has taken the slot at the same moment."""


def _has_room(batch: _Batch, call: bytes) -> bool:
    return len(batch.calls) < BATCH_CALLS_MAX and batch.size + len(call) <= BATCH_BYTES_MAX


def _pack(words: Words, pool: Pool) -> bytes:
    encoded = [str(it).encode() if type(it) in (str, int) else _encode(it, pool) for it in words]
    return _WORD_END.join(encoded) + _CALL_END


def _encode(word: object, pool: Pool) -> bytes:
    """Takes what redis-py takes, but lets no byte through that would end the word."""
    if isinstance(word, int | float) and not isinstance(word, bool):
        return repr(word).encode()
    if isinstance(word, bytes | str):
        return text_of(word).encode()
    raise _error(pool, redis.DataError, f"an argument must be a text or a number, got {word!r:.80}")


def _parse_error(text: str, pool: Pool) -> Exception:
    """Returns what the driver would raise for the same error in a command of its own."""
    prefix, _, rest = text.partition(" ")
    kind = _ERROR_CLASSES.get(prefix)
    return _error(pool, kind, rest) if kind else _error(pool, redis.ResponseError, text)


def _error(pool: Pool, kind: type[Exception], text: str) -> Exception:
    is_valkey = not isinstance(pool, redis.ConnectionPool | redis.asyncio.ConnectionPool)
    return or_valkey(kind)[-1 if is_valkey else 0](text)
