"""What `sync_many` returns. Like a page, each part is also a dict, ready for a JSON encoder."""

from typing import Any, cast

from .._errors import FeedArgument, SeqError
from .paging import Page

GivenId = Any
"""An id as the caller has passed it."""


class IdPage(Page):
    """The page of one id. It says that there is more only if its cursor has moved."""

    @property
    def id(self) -> GivenId:
        """The id as the caller has passed it."""
        return self["id"]


class IdFailure(dict[str, Any]):
    """Says why one id got no page."""

    error: Exception
    """What `sync` would have raised. JSON leaves it out, so no device sees its message."""

    @classmethod
    def _of(cls, id: object, error: Exception) -> IdFailure:
        coded = error if isinstance(error, SeqError) else None
        code, argument = (coded.code, coded.argument) if coded else ("UNAVAILABLE", None)
        failure = cls(id=id, code=code, argument=argument)
        failure.error = error
        return failure

    @property
    def id(self) -> GivenId:
        """The id as the caller has passed it."""
        return self["id"]

    @property
    def code(self) -> str:
        """The code of `error`, or "UNAVAILABLE" for a callback's own error."""
        return cast(str, self["code"])

    @property
    def argument(self) -> FeedArgument | None:
        """Is set if the device's id or cursor is wrong."""
        return cast(FeedArgument | None, self["argument"])


class SyncManyResult(dict[str, Any]):
    """The news of many ids. An id without a page keeps its cursor."""

    @property
    def pages(self) -> list[IdPage]:
        """A page for each id that has rows or a new cursor, in no particular order."""
        return cast(list[IdPage], self["pages"])

    @property
    def errors(self) -> list[IdFailure]:
        """The ids that got no page. They keep their cursors."""
        return cast(list[IdFailure], self["errors"])

    @property
    def more(self) -> bool:
        """Whether the device should save the pages, and ask again immediately with all its ids."""
        return cast(bool, self["more"])

    @property
    def partial(self) -> bool:
        """Whether rows or ids were left out, even if asking again now would bring nothing new."""
        return cast(bool, self["partial"])
