"""Lets the follows of a shared feed at one cursor use one reader."""

import math
from collections.abc import Awaitable
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from .._errors import SeqError
from .._waiting import Latch
from .paging import Page
from .position import Cursor, parse_position
from .push import Push
from .runtime import Outcome
from .table import Id, Table


@dataclass
class Group:
    """The follows that have taken the same pages from one reader."""

    reader: Push
    members: set[GroupedFollow] = field(default_factory=set)
    request: Outcome[Page | None] | None = None
    """Is set while the next page is being read or waited for."""
    place: object = None
    """Its key among the open groups, which wait at a cursor without early rows."""


class GroupedFollow(Push):
    """A page is made once for the whole group, and this reader itself is never started.

    A follow that is still busy when its group gets the next page drops out, and continues from its
    own resume. Groups belong to the runtime's thread or loop.
    """

    def __init__(
        self, table: Table, id: Id, cursor: Cursor, context: Context, groups: dict[object, Group]
    ) -> None:
        super().__init__(table, id, cursor, context)
        self._open_groups = groups
        self._resume = cursor
        self._group: Group | None = None
        self._request: Outcome[Page | None] | None = None  # It outlasts a cancelled call.
        self._left: Latch[None] = Latch()

    def listen(self) -> None:
        if not self.is_shared:  # A test of Django reads in its own context.
            super().listen()

    async def next(self) -> Page | None:
        if not self.is_shared or self._left.is_set:
            return await super().next()
        self._request = request = self._request or self._ask()
        await self.runtime.wait(request, math.inf, self._left)
        if self._left.is_set or not (page := request.result()):
            return None
        self._request, self._resume = None, page.resume
        return Page(page, rows=page.rows.copy())

    def end(self, error: SeqError | None = None) -> None:
        super().end(error)
        self._left.set(None)
        if self._table.can_await:  # Any thread may end a blocking follow, which then leaves itself.
            self.leave_group()

    def _is_running(self) -> bool:
        """The closing of a client ends only the readers that listen."""
        if self.runtime.is_closed:
            self.end()
        return super()._is_running()

    def _wait_any(self, limit_s: float, *latches: Latch[Any]) -> Awaitable[None]:
        return super()._wait_any(limit_s, self.runtime.closed, *latches)

    def _ask(self) -> Outcome[Page | None]:
        """Joins a group that already waits for the same page, or lets its own group read it."""
        if self._group and self._group.request:
            return self._group.request
        position = parse_position(self._resume)
        identity = self.runtime, type(self.id), self._key, self._counter
        purged = position.purged if position.resume else None
        place = None if position.early else (*identity, position.cursor, purged)
        if group := self._open_groups.get(place):
            self.leave_group()
        else:
            terms = self._table, self.id, self._resume, self._context
            group = self._group or Group(self._context.run(Push, *terms))
        self._group = group
        group.members.add(self)
        if not group.request:
            group.request, group.place = Outcome(), place
            if place:
                self._open_groups[place] = group
            self.runtime.spawn(self._serve(group, group.request))
        return group.request

    async def _serve(self, group: Group, request: Outcome[Page | None]) -> None:
        try:
            await request.capture(partial(_next_page, group.reader))
        finally:
            self._close(group)
        for member in [it for it in group.members if it._request is not request]:
            member.leave_group()

    def leave_group(self) -> None:
        if group := self._group:
            self._group = None
            group.members.discard(self)
            if not group.members:
                self._close(group)
                group.reader.end()

    def _close(self, group: Group) -> None:
        """Ends the group's request, so that no further follow joins it."""
        self._open_groups.pop(group.place, None)
        group.request = group.place = None


async def _next_page(reader: Push) -> Page | None:
    reader.listen()
    return await reader.next()
