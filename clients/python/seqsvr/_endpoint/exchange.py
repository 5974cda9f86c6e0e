"""Answers one request of a device, whatever the framework."""

import asyncio
import datetime
import inspect
import json
import re
import zlib
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from decimal import Decimal
from typing import Any
from urllib.parse import parse_qs
from uuid import UUID

from .. import _django, _flask
from .._callbacks import check_callback
from .._context import callers_context
from .._errors import ArgumentError, SeqError, UsageError, checking
from .._feed.paging import Page
from .._feed.poll import poll
from .._feed.present import Present
from .._feed.table import Id, Table, encode_id

WAIT_DEFAULT_S = 20
WAIT_MAX_S = 60
RESUME_LENGTH_MAX = 8_192
HEARTBEAT_S = 15
"""How long a stream stays quiet. Proxies commonly close a connection after 30 or 60 s."""
STREAM_OPENING = "retry: 1000\n\n"
JSON_HEADERS = {"content-type": "application/json", "cache-control": "no-store"}
STREAM_HEADERS = {
    "content-type": "text/event-stream",
    # These keep nginx and compression middleware from holding events back.
    "x-accel-buffering": "no",
    "cache-control": "no-store, no-transform",
}


@dataclass(frozen=True)
class Access:
    """Says who reads which id. A device starts again when `user`, `id` or `version` changes."""

    user: str | int | UUID
    """Who asks. It must stay the same for a person, so it is no token or session id."""
    id: Id
    """The id of the feed, as your database stores it and never as the URL spells it."""
    _: KW_ONLY
    version: str | int = ""
    """Change it after your database has lost commits, or when a user may see other rows."""
    data: Any = None
    """Is for `to_json`, for example the user's role."""


@dataclass(frozen=True)
class Rules:
    """What the application has given to `Feed.endpoint`."""

    table: Table
    authorize: Callable[[Any], object]
    to_json: Callable[[Any, Access], object]

    def __post_init__(self) -> None:
        check_callback("authorize", self.authorize, can_await=self.table.can_await)
        if inspect.iscoroutinefunction(self.to_json):
            raise UsageError("to_json must not be async: let read or authorize load what it needs")
        check_callback("to_json", self.to_json)


@dataclass(frozen=True)
class Answer:
    status: int
    headers: dict[str, str]
    body: str | None
    """None for a stream, whose text comes from `Exchange.next_event`."""


class AccessChanged(Exception):
    pass


class Exchange:
    """The blocking feed runs these coroutines without an event loop."""

    _access: Access

    def __init__(self, rules: Rules, request: object) -> None:
        self._rules = rules
        self._table = rules.table
        self._request = request
        self._id: Id | None = None
        self._is_open = False
        self._has_ended = False

    async def answer(self, method: str, query: str, header: Callable[[str], str | None]) -> Answer:
        if method != "GET":
            return _refusal(405, "the method must be GET", {"allow": "GET"})
        if rule := self._parse(query, header):
            return _refusal(400, rule, {})
        try:
            if (access := await self._authorize()) is None:
                return _refusal(403, "this request may not sync", {})
            self._access = access
            if self._is_stream:
                return Answer(200, STREAM_HEADERS, None)
            return Answer(200, JSON_HEADERS, (await self._poll())[0])
        except Exception as error:
            status = self._note_failure(error)
            if self._is_stream:  # An EventSource gives up after any status but 200.
                return Answer(200, STREAM_HEADERS, STREAM_OPENING + _failure_event(status))
            return _refusal(status, "the sync failed, so try again", {"retry-after": "1"})

    async def next_event(self) -> str:
        """Returns "" at the end of the stream."""
        if not self._is_open or self._has_ended:
            self._is_open = True
            return "" if self._has_ended else STREAM_OPENING
        try:
            page, is_news = await self._poll()
        except Exception as error:
            self._has_ended = True
            return _failure_event(self._note_failure(error))
        return f"id: {self._resume}\ndata: {page}\n\n" if is_news else "event: ping\ndata: {}\n\n"

    def _parse(self, text: str, header: Callable[[str], str | None]) -> str | None:
        """Returns the rule that the request breaks."""
        query = {name: it[0] for name, it in parse_qs(text, keep_blank_values=True).items()}
        # An EventSource reconnects to its first URL, so the header is newer.
        self._resume = header("last-event-id") or query.get("resume", "")
        self._is_stream = "text/event-stream" in (header("accept") or "")
        self._starts_at_present = "start" in query
        wait = query.get("wait", str(WAIT_DEFAULT_S))
        if len(self._resume) > RESUME_LENGTH_MAX:
            return f"resume must have at most {RESUME_LENGTH_MAX} characters"
        if not re.fullmatch("[0-9]{1,2}", wait) or int(wait) > WAIT_MAX_S:
            return f"wait must be 0 to {WAIT_MAX_S} whole seconds"
        if query.get("start", "present") != "present":
            return "start must be present, or be left out"
        self._wait_s = HEARTBEAT_S if self._is_stream else int(wait)
        return None

    async def _authorize(self) -> Access | None:
        self._table.check_open()
        try:
            access = self._rules.authorize(self._request)
            if self._table.can_await and inspect.isawaitable(access):
                access = await asyncio.wait_for(access, self._table.timeout_s)
        finally:
            await self._release_connections()
        if not access:
            return None
        if not isinstance(access, Access) or not _is_name(access.user) or access.user == "":
            raise ArgumentError(f"authorize must return an Access with a user, got {access!r:.80}")
        if not _is_name(access.version):
            raise ArgumentError(f"a version must be a str or an int, got {access.version!r:.80}")
        self._id = access.id
        return access

    async def _release_connections(self) -> None:
        if self._table.can_await:
            await _django.release_async_connections()
        else:
            _django.release_connections()
            _flask.close_session()

    async def _poll(self) -> tuple[str, bool]:
        """Returns the next page as JSON, and whether the device needs it."""
        suffix = _suffix_of(self._access)
        continued = await self._continue(suffix)
        page = continued or await self._begin()
        access = await self._authorize() if page.rows or self._is_stream else self._access
        if access is None or _suffix_of(access) != suffix:
            raise AccessChanged
        before, self._resume = self._resume, page.resume + suffix
        try:
            rows = [self._rules.to_json(row, access) for row in page.rows]
            sent = {"rows": rows, "resume": self._resume, "more": page.more, "reset": not continued}
            text = _JSON.encode(sent)
        except Exception as error:
            raise ArgumentError(f"to_json failed: {error!r}") from error
        finally:
            if not self._table.can_await:  # to_json may have loaded a relation.
                await self._release_connections()
        if any(row is None for row in rows):
            raise ArgumentError("to_json must return a value, got None")
        return text, not continued or bool(rows) or self._resume != before

    async def _continue(self, suffix: str) -> Page | None:
        """Returns None if the device must start again."""
        if not self._resume.endswith(suffix):
            return None
        resume = self._resume.removesuffix(suffix)
        try:
            return await poll(self._table, self._access.id, resume, self._wait_s)
        except SeqError as error:
            if error.argument == "cursor":
                return None
            raise

    async def _begin(self) -> Page:
        if not self._starts_at_present:
            return await poll(self._table, self._access.id, None, 0)
        resume = await Present(self._table, self._access.id, None, callers_context()).run()
        return Page(rows=[], cursor="0", resume=resume, more=False)

    def _note_failure(self, error: Exception) -> int:
        """Returns 500 for a mistake of the application, and 503 for what may pass by itself."""
        table = self._table
        if isinstance(error, AccessChanged) or table.closed.is_set:
            return 503
        if self._id is None:
            table.warn(f"authorize failed, and it must return None to refuse: {error!r}")
        else:
            runtime = table.get_runtime()
            runtime.spawn(table.report(runtime, error, self._id))
        is_mistake = isinstance(error, SeqError) and (
            error.code == "INVALID_ARGUMENT" or error.argument == "id"
        )
        return 500 if is_mistake else 503


def _suffix_of(access: Access) -> str:
    """Returns the end of a `resume`, which binds it to a user, an id and a version."""
    with checking("id"):
        id = encode_id(access.id)[1]
    user, version = (str(it).encode(errors="replace") for it in (access.user, access.version))
    return f"~u{zlib.crc32(b'\0'.join([user, id, version])):08x}"


def _is_name(value: object) -> bool:
    return isinstance(value, str | int | UUID)


def _refusal(status: int, rule: str, headers: dict[str, str]) -> Answer:
    return Answer(status, JSON_HEADERS | headers, _JSON.encode({"error": rule}))


def _failure_event(status: int) -> str:
    return f'event: failure\ndata: {{"status":{status}}}\n\n'


def _text_of(value: object) -> str:
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, UUID | Decimal):
        return str(value)
    raise TypeError(f"JSON cannot hold a {type(value).__name__}")


_JSON = json.JSONEncoder(default=_text_of, allow_nan=False, separators=(",", ":"))
