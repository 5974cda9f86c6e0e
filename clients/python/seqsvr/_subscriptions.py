"""Keeps the channels of many readers subscribed on one connection, and computes their ranges."""

import math
import numbers
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from typing import NamedTuple

import redis

from ._answer import Answer, parse_answer
from ._errors import (
    RETRYABLE_CODES,
    ArgumentError,
    ClosedError,
    CursorAheadError,
    SeqError,
    WrongClusterError,
    log,
    with_code,
)
from ._transport.commands import RESEND_EVERY_S, Commands, Counter, kind_of, name_of
from ._transport.guard import RefusalTimer
from ._transport.io import Link, Moved, read_info, text_of

PING_EVERY_S = 1
SILENCE_MAX_S = 5
CHANNELS_PER_COMMAND = 1000
PROBES_MAX = 16
"""How many refused channels each tick retries, so a full port costs the same however many wait."""
RETRIES_PER_ADMISSION = 2
"""Once there is room, the retries double with each round trip."""
WARN_OF_ROOM_EVERY_S = 60
KEY_MAX_BYTES = 512
SEQ_MAX = 2**63 - 1


class Range(NamedTuple):
    """Read the records in (after, show_up_to] from your primary, and save `up_to` as the cursor.

    The two ends are equal, except for an early reader, which gets the records between them again.
    """

    after: int
    up_to: int
    show_up_to: int


@dataclass(eq=False)
class Subscriber:
    counter: Counter
    wake: Callable[[], object]
    """Announces a new state or the end. It runs under the lock, so it must not block."""
    wants_recent: bool = False
    has_ended: bool = False
    error: SeqError | None = None
    is_checked: bool = False

    @property
    def channel(self) -> str:
        """An early channel also tells the stable number, and bounds a cursor at once."""
        form = "early+recent" if self.wants_recent else "early"
        return f"{form}:{kind_of(self.counter)}:{name_of(self.counter)}"


@dataclass
class _Channel:
    subscribers: set[Subscriber] = field(default_factory=set)
    state: Answer | None = None
    is_retried: bool = False
    """Holds from a retry until the next state."""


class Subscriptions:
    """Safe for many threads. It has a connection only while it has subscribers."""

    def __init__(self, commands: Commands) -> None:
        self.lock = threading.RLock()
        self._commands = commands.within(SILENCE_MAX_S)
        self._io = commands.io
        self._refusal_timer = RefusalTimer(commands.guard)
        self._channels: dict[str, _Channel] = {}
        self._changed: set[str] = set()  # To subscribe to, or to unsubscribe from.
        # The channels that wait for a retry, oldest first, each with the node's reason.
        self._refused: OrderedDict[str, str] = OrderedDict()
        self._warned_at = -math.inf
        self._failed: set[Subscriber] = set()  # To wake with the next tick.
        self._link: Link | None = None
        self._is_running = False
        self._is_closing = False

    def add(self, subscriber: Subscriber, cursor: int) -> None:
        """Raises RuntimeError if no thread can be started. Bad input ends the subscriber."""
        with self.lock:
            if error := input_error(subscriber.counter, cursor):
                self.end(subscriber, error)
                return
            if not self._is_running:
                self._io.spawn(self._run())
            if not self._channels:
                self._refusal_timer.reset()
            self._is_running, self._is_closing = True, False
            name = subscriber.channel
            if name not in self._channels:
                self._channels[name] = _Channel()
                self._change(name)
            self._channels[name].subscribers.add(subscriber)
            if self._channels[name].state is not None:
                subscriber.wake()

    def end(self, subscriber: Subscriber, error: SeqError | None = None) -> None:
        with self.lock:
            if subscriber.has_ended:
                return
            subscriber.error, subscriber.has_ended = error, True
            if channel := self._channels.get(subscriber.channel):
                channel.subscribers.discard(subscriber)
                if not channel.subscribers:
                    del self._channels[subscriber.channel]
                    self._change(subscriber.channel)
                    if self._refused.pop(subscriber.channel, None) is None:
                        self._resubscribe(1)  # The channel has left room for another.
            subscriber.wake()

    def end_all(self, error: SeqError | None = None) -> None:
        with self.lock:
            self._is_closing = True
            for channel in list(self._channels.values()):
                for subscriber in list(channel.subscribers):
                    self.end(subscriber, error)
            if self._link:
                self._link.interrupt()

    def wake_later(self, subscriber: Subscriber) -> None:
        with self.lock:
            self._failed.add(subscriber)

    def answer_of(self, subscriber: Subscriber) -> Answer | None:
        """Returns the last message of its channel, which names recent numbers only if wanted."""
        with self.lock:
            return None if subscriber.has_ended else self._channels[subscriber.channel].state

    async def range_of(self, subscriber: Subscriber, cursor: int, *, early: bool) -> Range | None:
        """Returns what the subscriber may read now. After None, it must wait for `wake`."""
        if (state := self.answer_of(subscriber)) is None:
            return None
        up_to, show_up_to = state.up_to, max(state.up_to, state.latest)
        if not subscriber.is_checked and cursor > show_up_to:
            # The node may lag, so only the owner can reject the cursor.
            try:
                await self._commands.stable(subscriber.counter, int(cursor))
            except SeqError as error:
                if error.code in RETRYABLE_CODES:
                    log.warning("the cursor of %a is checked again: %s", subscriber.counter, error)
                    self.wake_later(subscriber)
                else:
                    self.end(subscriber, error)
                return None
        subscriber.is_checked = True
        up_to = max(cursor, up_to)
        show_up_to = max(cursor, show_up_to) if early else up_to
        return Range(cursor, up_to, show_up_to) if show_up_to > cursor else None

    def _change(self, name: str) -> None:
        self._changed.add(name)
        if self._link:
            self._link.interrupt()

    async def _run(self) -> None:
        try:
            while self._keeps_running():
                try:
                    await self._connect_and_serve()
                except Moved:
                    continue
                except Exception as cause:
                    error = with_code(cause)
                    if error.code not in RETRYABLE_CODES or self._refusal_timer.is_final(error):
                        self.end_all(error)
                        continue
                    if self._channels and not isinstance(error, WrongClusterError):
                        log.warning("the follower has no connection, and will retry: %s", error)
                    await self._io.sleep(RESEND_EVERY_S)
        except BaseException as cause:
            with self.lock:
                self._is_running = False
                self.end_all(ClosedError(f"the follower was stopped by {cause!r}"))
            raise

    def _keeps_running(self) -> bool:
        with self.lock:
            self._is_running = bool(self._channels)
            return self._is_running

    async def _connect_and_serve(self) -> None:
        self._retry()
        link = await self._commands.transport.open_link(SILENCE_MAX_S)
        try:
            self._commands.guard.admit(link, link.address, await read_info(link, SILENCE_MAX_S))
            self._refusal_timer.reset()
            with self.lock:
                self._link, self._changed = link, set(self._channels)
                self._refused.clear()
            await self._serve(link)
        finally:
            with self.lock:
                self._link = None
            await link.close()

    async def _serve(self, link: Link) -> None:
        """Uses one connection until it fails, falls silent or is no longer needed."""
        tick_at = time.monotonic() + PING_EVERY_S
        # Counting pings keeps a pause of this process from looking like a silent node.
        unanswered_count = 0
        while not self._is_closing:
            if time.monotonic() >= tick_at:
                tick_at = time.monotonic() + PING_EVERY_S
                self._retry()
                if not self._channels:
                    return
                unanswered_count += 1
                if unanswered_count * PING_EVERY_S >= SILENCE_MAX_S:
                    raise redis.TimeoutError(f"no answer for {SILENCE_MAX_S} s")
                await link.send(["PING"])
            await self._send_changes(link)
            reply = await link.receive(tick_at - time.monotonic())
            self._commands.guard.confirm(link)
            if reply is not None:
                unanswered_count = 0
                if isinstance(reply, list) and text_of(reply[0]) == "message":
                    self._receive(text_of(reply[1]), text_of(reply[2]))

    async def _send_changes(self, link: Link) -> None:
        with self.lock:
            count = min(len(self._changed), CHANNELS_PER_COMMAND)
            changed = {self._changed.pop() for _ in range(count)}
            added = {name for name in changed if name in self._channels}
        for command, names in ("UNSUBSCRIBE", changed - added), ("SUBSCRIBE", added):
            if names:
                await link.send([command, *names])

    def _retry(self) -> None:
        with self.lock:
            if self._refused and time.monotonic() - self._warned_at >= WARN_OF_ROOM_EVERY_S:
                self._warned_at = time.monotonic()
                log.warning(
                    "%d channels wait for room: spread the followers over more gateways, "
                    "or raise the quota if the cause names one: %s",
                    len(self._refused),
                    next(reversed(self._refused.values())),
                )
            self._resubscribe(PROBES_MAX)
            for subscriber in self._failed:
                subscriber.wake()
            self._failed = set()

    def _resubscribe(self, count: int) -> None:
        """Retries the channels that have waited longest. Needs the lock."""
        for _ in range(min(count, len(self._refused))):
            name, _reason = self._refused.popitem(last=False)
            self._channels[name].is_retried = True
            self._changed.add(name)

    def _receive(self, name: str, text: str) -> None:
        first, second, *rest = text.split(" ")
        with self.lock:
            channel = self._channels.get(name)
            if channel is None:
                return
            if first != "error":
                ranges = (rest[at : at + 3] for at in range(0, len(rest), 3))
                channel.state = parse_answer(int(first), int(second), ranges)
                self._refused.pop(name, None)
                if channel.is_retried:
                    channel.is_retried = False
                    self._resubscribe(RETRIES_PER_ADMISSION)
                # An equal message is news to an early reader.
                for subscriber in list(channel.subscribers):
                    subscriber.wake()
            elif second == "UNAVAILABLE":
                log.warning("%a waits: %s", name, text)
            elif second in RETRYABLE_CODES:
                self._refused[name] = text
            else:
                for subscriber in list(channel.subscribers):
                    error = ArgumentError(f"{name}: {text}")
                    error.code = second
                    self.end(subscriber, error)


def input_error(counter: Counter, cursor: object) -> SeqError | None:
    """Finds input that would break the shared connection, or fail every read."""
    name = name_of(counter)
    encoded = name.encode(errors="replace")
    if not 1 <= len(encoded) <= KEY_MAX_BYTES or encoded.decode() != name:
        return ArgumentError(
            f"INVALID_ARGUMENT: a key must have 1 to {KEY_MAX_BYTES} bytes of UTF-8, "
            f"got {name[:40]!r} with {len(encoded)} bytes"
        )
    # A database driver may return a saved cursor as a Decimal.
    if not isinstance(cursor, (int, numbers.Real, Decimal)) or cursor != cursor:
        return ArgumentError(f"INVALID_ARGUMENT: a cursor must be an integer, got {cursor!r}")
    if not cursor <= SEQ_MAX:
        return CursorAheadError(f"OUT_OF_RANGE: a cursor must be at most {SEQ_MAX}, got {cursor}")
    return None
