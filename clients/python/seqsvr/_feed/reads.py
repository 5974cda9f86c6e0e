"""Calls a feed's `read` in a free slot: on the caller's thread, in its context, or for many."""

import asyncio
import math
import time
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import cast

from .. import _flask, _sqlalchemy
from .._callbacks import is_cassandra_future
from .._errors import AbortedError, ArgumentError, UsageError
from .._waiting import Latch
from .runtime import Future, Outcome, Runtime, Wait, result_of, timeout_text
from .scan import Groups, group, seq_of
from .table import Id, Table

OPEN_SESSION = (
    "a feed must not read while Flask-SQLAlchemy's db.session has a transaction open, whose "
    "snapshot can hide rows: give read a session of its own, and call db.session.close() before "
    "sync or follow"
)
LEFT_OPEN = (
    "a shared read has left a transaction of SQLAlchemy open, which keeps its connection, and "
    "whose snapshot can hide rows from later reads: close the session before read returns"
)


@dataclass
class Read:
    table: Table
    runtime: Runtime
    id: Id
    key: str
    after: int
    limit: int

    async def run_inline(self, wait: Wait) -> Groups:
        """It has no time limit, but loses its slot at the timeout, and warns when it ends."""
        queue, claim = self.table.reads.get(), Latch[float]()
        try:
            self._note_wait(await queue.take(self.key, claim, wait))
            return await self.query()
        finally:
            queue.leave(self.key, claim)
            if claim.is_set and time.monotonic() >= claim.value:
                self.table.warn(timeout_text("read", self.table.timeout_s))

    def _note_wait(self, waited_s: float) -> None:
        self.table.commands.delays.note_slot_wait(self.id, waited_s)

    async def run(self, start: Callable[[], Future], wait: Wait) -> Groups:
        """`start` must begin `query` in a task or thread."""
        queue, claim = self.table.reads.get(), Latch[float]()
        future = None
        try:
            self._note_wait(await queue.take(self.key, claim, wait))
            future = start()
            return cast(Groups, await result_of("read", future, wait, self.table.timeout_s))
        finally:
            if future and not future.done():  # The database may still be working on it.
                future.add_done_callback(lambda _: queue.leave(self.key, claim))
            else:
                queue.leave(self.key, claim)

    async def share(self, wait: Wait) -> Groups:
        """Joins an equal read that still waits. It must run on the runtime's thread or loop."""
        sharing_key = (self.runtime, type(self.id), self.key, self.after, self.limit)
        if not (outcome := self.table.waiting_reads.get(sharing_key)):
            outcome = self.table.waiting_reads[sharing_key] = Outcome()
            self.runtime.spawn(outcome.capture(partial(self._serve, sharing_key, outcome)))
        await wait(outcome, math.inf)
        return outcome.result()

    async def query(self) -> Groups:
        """A lazy result or row runs its query only when it is used, so that happens here too."""
        table = self.table
        if _flask.is_in_transaction():  # A shared read has no application context.
            raise UsageError(OPEN_SESSION)
        result = table.read(self.id, self.after, self.limit)
        rows = await self.runtime.io.resolve(result, table.timeout_s)
        if is_cassandra_future(rows):  # Iterating blocks while it fetches further pages.
            rows = islice(rows.result(), self.limit + 1)
            rows = await asyncio.to_thread(list, rows) if table.can_await else rows
        if table.can_await and isinstance(rows, AsyncIterable):
            rows = [row async for row in rows]
        if not isinstance(rows, Iterable) or isinstance(rows, str | bytes | Mapping):
            raise ArgumentError(f"read must return an iterable of rows, got {type(rows)}")
        if len(rows := list(islice(rows, self.limit + 1))) > self.limit:
            raise ArgumentError(f"read must return at most its limit of {self.limit} rows")
        return group(rows, table.seq or seq_of)

    async def _query_shared(self) -> Groups:
        """No request ends a scoped session here, and a dropped one keeps its connection."""
        _sqlalchemy.record_transactions()
        if self.table.can_await:  # The session may belong to a thread of the application.
            left_open = self.table.left_open
            was_open = left_open.has_any()
            try:
                groups = await self.query()
            finally:
                left_open.add_from_context()
            if was_open or left_open.has_any():
                raise UsageError(LEFT_OPEN)
            return groups
        try:
            return await self.query()
        finally:
            for transaction in _sqlalchemy.open_transactions():
                transaction.close()  # Unlike a rollback, this leaves the rows loaded.

    async def _serve(self, sharing_key: object, outcome: Outcome[Groups]) -> Groups:
        waiting = self.table.waiting_reads

        def start() -> Future:
            # It leaves BEFORE it begins, or it could be older than a device's stable number.
            del waiting[sharing_key]
            self.table.check_open()
            if not outcome.wakers:
                raise AbortedError("all devices have left before their read began")
            return self.runtime.start_shared(self._query_shared)

        try:
            await self.runtime.wait(Latch(), 0)  # The devices that woke together join first.
            return await self.run(start, self.runtime.wait)
        finally:
            if waiting.get(sharing_key) is outcome:
                del waiting[sharing_key]
