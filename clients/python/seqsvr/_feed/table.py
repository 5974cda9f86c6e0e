"""Holds the options of a feed, and what its devices share."""

import json
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any
from uuid import UUID

from .. import _sqlalchemy
from .._callbacks import check_callback, finish
from .._errors import ArgumentError, ClosedError, checking, log
from .._transport.commands import Commands, Counter, plain
from .._transport.io import PerProcess
from .._waiting import Latch
from .callback_queue import CallbackQueue
from .counter_check import CounterCheck
from .gaps import Gaps
from .marks import Marks
from .owners import Owners
from .paging import ROWS_PER_NUMBER_MAX
from .position import Cursor, Position, checksum_of, parse_device_position
from .raises import Raises
from .runtime import Outcome, Runtime, result_of
from .scan import Groups, Row

DEFAULT_PAGE_SIZE = 500
DEFAULT_CONCURRENCY = 8
DEFAULT_CALLBACK_TIMEOUT_S = 10
CONCURRENCY_MAX = 1_000
WAIT_MAX_S = 600
WARN_EVERY_S = 1
"""One outage can fail thousands of devices, so a feed warns at most this often."""
_JSON = json.JSONEncoder(ensure_ascii=False)

Id = str | int | bytes | UUID


@dataclass(eq=False, kw_only=True)
class Table:
    commands: Commands
    get_runtime: Callable[[], Runtime]
    can_await: bool
    read: Callable[[Any, int, int], object]
    raise_marks: Callable[[str], object] | None
    counter: Callable[[Any], Counter] | None
    seq: Callable[[Row], object] | None
    page_size: int
    early: bool
    shared: bool
    trust_settles: bool
    concurrency: int
    timeout_s: float
    on_error: Callable[[Exception, Any], object] | None

    def __post_init__(self) -> None:
        check_callback("read", self.read, can_await=self.can_await)
        for name in "raise_marks", "on_error", "counter", "seq":
            if (callback := getattr(self, name)) is not None:
                can_await = self.can_await and name not in ("counter", "seq")
                check_callback(name, callback, can_await=can_await)
        for name, most in ("page_size", ROWS_PER_NUMBER_MAX), ("concurrency", CONCURRENCY_MAX):
            if type(value := getattr(self, name)) is not int or not 1 <= value <= most:
                raise ArgumentError(f"{name} must be an integer in [1, {most}], got {value!r}")
        check_seconds("timeout_s", self.timeout_s, least=0.001)
        for name in "early", "shared", "trust_settles":
            if not isinstance(value := getattr(self, name), bool):
                raise ArgumentError(f"{name} must be True or False, got {value!r}")
        if self.shared:
            _sqlalchemy.listen()
        self.closed: Latch[None] = Latch()
        self.owners = Owners(self.commands, self.check_open)
        self.check = CounterCheck()
        self.gaps = PerProcess(Gaps)
        self.reads = PerProcess(lambda: CallbackQueue(self.concurrency, self.timeout_s))
        self.waiting_reads: dict[object, Outcome[Groups]] = {}  # Only shared ones.
        self.left_open = _sqlalchemy.LeftOpen()
        self._marks: dict[Runtime, Marks] = {}
        self._warned_at = -math.inf

    def check_open(self) -> None:
        if self.closed.is_set:
            raise ClosedError("the feed is closed")

    def parse(self, id: Id, cursor: Cursor) -> tuple[str, Counter, Position]:
        """Returns the id as JSON, its counter and the position. Raises for a bad id or cursor."""
        with checking("id"):
            key, data = encode_id(id)
        counter = self._counter_of(id)
        with checking("id"):
            self.commands.check_spelling(counter)
        with checking("cursor"):
            return key, counter, parse_device_position(cursor, checksum_of(data), early=self.early)

    def _counter_of(self, id: Id) -> Counter:
        given: Any = self.counter(id) if self.counter else id
        counter = plain(given)
        if type(counter) not in (str, int):
            rule = "a counter must be a str or an int, so the feed needs a counter function"
            raise ArgumentError(f"{rule} that returns one, got {given!r:.80}")
        return counter

    def marks_on(self, runtime: Runtime) -> Marks | None:
        marks = self._marks.get(runtime)
        if marks or not self.raise_marks:
            return marks
        for old in self._marks.copy():
            if old.is_closed:
                self._marks.pop(old, None)
        make = partial(Raises, runtime, self.raise_marks, self.closed)
        marks = Marks(runtime, make, self.timeout_s, self.report, self.commands.delays)
        return self._marks.setdefault(runtime, marks)

    async def report(self, runtime: Runtime, error: Exception, id: object) -> None:
        """Reports a failure that the feed retries."""
        if runtime.is_closed or self.closed.is_set:
            return
        if (on_error := self.on_error) is None:
            return self.warn(f"the feed of {id!a} is retrying after: {error!r}")

        async def job() -> None:
            await finish(runtime.io.resolve, on_error(error, id), self.timeout_s)

        try:
            future = runtime.start(job, owns_connection=False)
            await result_of("on_error", future, runtime.wait, self.timeout_s)
        except Exception as failure:
            self.warn(f"the on_error of a feed failed: {failure!r}")

    def warn(self, text: str) -> None:
        if time.monotonic() - self._warned_at >= WARN_EVERY_S:
            self._warned_at = time.monotonic()
            log.warning("%s", text)


def check_seconds(name: str, value: object, *, least: float) -> None:
    if not isinstance(value, (int, float)) or not least <= value <= WAIT_MAX_S:
        raise ArgumentError(f"{name} must be {least} to {WAIT_MAX_S}, got {value!r}")


def copy_id(id: Id) -> Id:
    """A shared read can outlast the caller that began it, which may then reuse its buffer."""
    if isinstance(id, memoryview):
        return memoryview(bytes(id))
    return bytearray(id) if isinstance(id, bytearray) else id


def encode_id(id: Id) -> tuple[str, bytes]:
    """Returns an id as the JSON that the mark's procedure reads, and as bytes."""
    if isinstance(id, (bytes, bytearray, memoryview)):
        return f'{{"hex":"{id.hex()}"}}', bytes(id)
    value = str(id) if isinstance(id, UUID) else plain(id)
    if type(value) not in (str, int):
        raise ArgumentError(f"an id must be a str, an int, bytes or a UUID, got {id!r:.80}")
    return _JSON.encode(str(value)), str(value).encode(errors="replace")
