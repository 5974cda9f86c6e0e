"""The feed of the blocking client."""

import os
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import Context
from typing import Any, Self, cast

from .._callbacks import check_callback, finish, resolve_blocking
from .._context import callers_context
from .._endpoint.exchange import Access, Rules
from .._endpoint.frameworks import Endpoint
from .._errors import SeqError, log
from .._transport.blocking_io import run
from .batch_poll import BatchPoll, Cursors
from .grouped_follow import Group, GroupedFollow
from .paging import Page
from .poll import poll
from .position import Cursor
from .present import Present
from .push import Push
from .results import SyncManyResult
from .runtime import ThreadRuntime, result_of
from .table import WAIT_MAX_S, Id, Table


class Feed:
    """Answers "what is new since my cursor?". `Client.feed` makes it.

    A cursor is the `resume` of the device's last page, and 0 or None for a new device. A feed
    without early rows also takes any other number. For the others, see `resume_at`.

    A sync or follow fails with CursorAheadError if the device must start again: its cursor is
    above the counter, belongs to another id, or is behind a purge. It fails with
    INVALID_ARGUMENT for an invalid id or cursor, inside a transaction or scope, if a callback's
    result breaks its rules, and if over 10,000 rows share a number. Only the errors of an id or a
    cursor have `argument`. A row above its counter fails the read with UNAVAILABLE, which a follow
    retries.
    """

    def __init__(self, table: Table) -> None:
        self._table = table
        self._open_groups: dict[object, Group] = {}

    def sync(self, id: Id, cursor: Cursor = None, wait_s: float = 0) -> Page:
        """Returns the next page for a device that polls, without a query if nothing is new.

        It waits up to `wait_s` (0 to 600) for news. Rows behind a slow writer end the wait only
        after a second. A page that says `more` but brings the device no further takes a second too.
        Unless the feed is `shared`, `read` runs on this thread, to its end.

        Raises the errors of `Client.stable` and of the callbacks, RESOURCE_EXHAUSTED if a callback
        could not start within the feed's `timeout_s` or too many have never returned, and TIMEOUT
        if `raise_marks` or a shared read ran longer.
        """
        return run(poll(self._table, id, cursor, wait_s))

    def sync_many(self, cursors: Cursors) -> SyncManyResult:
        """Does `sync` without a wait for up to 10,000 ids, given as a mapping or as pairs.

        It makes no query for a counter that has not moved. It starts no further read once it has
        `page_size` rows or has read 100 ids, so call it again while `more` is true.

        Ids fail individually. The whole call raises INVALID_ARGUMENT for too many ids or inside a
        transaction, CLOSED, or the error of `Client.stable` if that would fail for every id.
        """
        return run(BatchPoll(self._table, callers_context()).run(cursors))

    def present(self, id: Id) -> str:
        """Returns the `resume` of a device that skips the history.

        Load the rows that it should show AFTER this call. Its first page can repeat the rows of the
        last seconds. After a crash of seqsvr, this takes the readers' wait. Raises like `sync`, and
        TIMEOUT if a writer holds the mark for a minute.
        """
        return run(Present(self._table, id, None, callers_context()).run())

    def follow(
        self,
        id: Id,
        cursor: Cursor,
        deliver: Callable[[Page], object],
        *,
        on_error: Callable[[Exception], object] = log.error,
    ) -> Follow:
        """Returns immediately, and calls `deliver` whenever there are new rows or a new cursor.

        The next read begins when `deliver` has returned, and a concurrent.futures.Future that it
        returned is done. Such a future needs no thread, while up to 1,000 calls may block at once.
        If `deliver` fails, its page comes again within 5 s.

        It outlasts outages of seqsvr and of the database. `on_error` gets the SeqError that has
        ended it. Raises TypeError for an async function, and RuntimeError if no thread starts.
        """
        check_callback("deliver", deliver)
        check_callback("on_error", on_error)
        context = callers_context()
        try:
            terms = self._table, id, cursor, context
            is_shared = self._table.shared
            device = GroupedFollow(*terms, self._open_groups) if is_shared else Push(*terms)
            run(device.check_caller())
        except SeqError as error:
            on_error(error)
            return Follow(None)
        try:
            device.listen()
            device.runtime.spawn(_deliver_pages(device, context, deliver, on_error))
        except BaseException:
            device.end()
            raise
        return Follow(device)

    def endpoint(
        self, authorize: Callable[[Any], Access | None], to_json: Callable[[Any, Access], object]
    ) -> Endpoint:
        """Returns the HTTP endpoint from which devices sync, by long polls or server-sent events.

        `authorize(request)` returns None to refuse. It runs again before rows are sent and at each
        heartbeat, so it must ask your database each time, and not a cached `request.user`.
        `to_json(row, access)` returns what the device gets, or a tombstone if this user must not
        see the row. Dates, UUIDs and decimals become strings. Pass 64-bit numbers through `str`.

        Failures go to the feed's `on_error`, and never to a device.
        """
        return Endpoint(Rules(self._table, authorize, to_json))

    def close(self) -> None:
        """Ends all running and later syncs and follows with CLOSED. The client's writes go on.

        It does not wait, and any thread or signal handler may call it, also repeatedly.
        """
        self._table.closed.set(None)


class Follow:
    """A followed device. It runs in the process that began it, until it or its client is closed."""

    def __init__(self, device: Push | None) -> None:
        self._device = device
        self._pid = os.getpid()

    def close(self) -> None:
        """Ends the follow. A callback that has been started still finishes."""
        if self._device and self._pid == os.getpid():
            self._device.end()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


async def _deliver_pages(
    device: Push,
    context: Context,
    deliver: Callable[[Page], object],
    on_error: Callable[[Exception], object],
) -> None:
    async def call(callback: Callable[[Any], object], value: object) -> object:
        async def job() -> object:
            if not isinstance(result := callback(value), Future):
                await finish(resolve_blocking, result, WAIT_MAX_S)
            return result

        return await cast(ThreadRuntime, device.runtime).deliver(job, context)

    try:
        while page := await device.next():
            while page and await device.is_ready():
                try:
                    if isinstance(sent := await call(deliver, page), Future):
                        await result_of("deliver", sent, device.wait)
                    page = None
                except Exception as error:
                    await device.fail(error)
    except Exception as error:
        await call(on_error, error)
    finally:
        if isinstance(device, GroupedFollow):
            device.leave_group()
