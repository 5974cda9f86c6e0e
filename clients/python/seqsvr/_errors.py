"""Each error has a code, and is also an instance of the matching class of redis-py or Python."""

import contextlib
import copy
import functools
import logging
import re
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Literal

import redis.exceptions

log = logging.getLogger("seqsvr")

RETRYABLE_CODES = ("UNAVAILABLE", "TIMEOUT", "RESOURCE_EXHAUSTED")
NOT_SEQSVR = "UNAVAILABLE: {} is not a seqsvr node: use the address of a node's Redis port"
_CODE = re.compile(r"(?:[A-Z]+ )?([A-Z_]+): ")
_UNSUPPORTED = re.compile("not supported|unsupported|not implemented|unknown command", re.I)
_UNKNOWN_TO_REDIS = re.compile("unknown command .INFO., with args")

FeedArgument = Literal["id", "cursor"]


class RolledBack(Exception):
    """Raise it in `store` or a scope after your ROLLBACK succeeded, never for a failed COMMIT."""


class SeqError(Exception):
    """The base of this library's errors. `code` is one of seqsvr's, such as "UNAVAILABLE"."""

    code = "PROTOCOL"
    argument: FeedArgument | None = None
    """Is set if a feed has rejected this argument of `sync` or `follow`, which deserves a 4xx.

    An INVALID_ARGUMENT without it is the application's own mistake, such as a wrong query.
    """

    @property
    def retryable(self) -> bool:
        """Whether the call may be repeated. It is false after a transaction has committed."""
        is_committed = isinstance(self, LateCommitError | NotVisibleError)
        return self.code in RETRYABLE_CODES and not is_committed


class LateError(SeqError):
    """Readers may have passed a saved record. Write it again, or in a scope, roll back."""

    code = "TIMEOUT"


class ExpiredError(LateError):
    """The transaction was too slow to commit in time. It did not commit, so it may be repeated."""


class LateCommitError(LateError):
    """The write or transaction has committed, so do NOT repeat it. Renumber its late records."""

    late: Sequence[tuple[str | int, int]] = ()
    """The counter and the number of each late record."""
    result: Any = None
    """The number or numbers of the write, or what the function given to `scope` returned."""


class NotVisibleError(SeqError):
    """`is_visible` denied a record, failed or timed out, so nothing was settled."""

    code = "INVALID_ARGUMENT"


class CursorAheadError(SeqError):
    """A reader would skip records, so it must discard its rows and start from 0.

    Its cursor is above its counter. In a feed, it may also be of another id, or behind a purge.
    """

    code = "OUT_OF_RANGE"


class AbortedError(SeqError):
    code = "ABORTED"


class ClosedError(SeqError):
    code = "CLOSED"


class ArgumentError(SeqError, ValueError):
    code = "INVALID_ARGUMENT"


class UsageError(SeqError, TypeError):
    code = "INVALID_ARGUMENT"


class DataError(SeqError, redis.DataError):
    code = "INVALID_ARGUMENT"


class AuthenticationError(SeqError, redis.AuthenticationError):
    code = "UNAUTHENTICATED"


class NoPermissionError(SeqError, redis.exceptions.NoPermissionError):
    code = "PERMISSION_DENIED"


class BusyLoadingError(SeqError, redis.BusyLoadingError):
    code = "UNAVAILABLE"


class UnreachableError(SeqError, redis.ConnectionError):
    code = "UNAVAILABLE"


class WrongClusterError(UnreachableError):
    """The server is not a node of the client's cluster."""


class DeadlineError(SeqError, redis.TimeoutError):
    code = "TIMEOUT"


class TryAgainError(SeqError, redis.exceptions.TryAgainError):
    code = "RESOURCE_EXHAUSTED"


class ResponseError(SeqError, redis.ResponseError):
    code = "PROTOCOL"


class InvalidResponse(SeqError, redis.InvalidResponse):
    code = "PROTOCOL"


_CLASSES: dict[type[Exception], type[SeqError]] = {
    redis.DataError: DataError,
    redis.AuthenticationError: AuthenticationError,
    redis.exceptions.NoPermissionError: NoPermissionError,
    redis.BusyLoadingError: BusyLoadingError,
    redis.ConnectionError: UnreachableError,
    OSError: UnreachableError,
    redis.TimeoutError: DeadlineError,
    redis.exceptions.TryAgainError: TryAgainError,
    redis.ResponseError: ResponseError,
    Exception: InvalidResponse,
}


def or_valkey[T](*classes: type[T]) -> tuple[type[T], ...]:
    """Adds the matching classes of valkey-py, a fork of redis-py, if the application uses it."""
    return classes + tuple(
        getattr(module, it.__name__.replace("Redis", "Valkey"))
        for it in classes
        if (module := sys.modules.get(it.__module__.replace("redis", "valkey")))
    )


def is_connection_failure(error: BaseException) -> bool:
    """Excludes the subclasses, which stand for replies."""
    return type(error) in or_valkey(redis.ConnectionError, redis.TimeoutError)


def is_unsupported(error: Exception) -> bool:
    """Recognises a test double that has no INFO."""
    text = str(error)
    is_real = _CODE.match(text) or _UNKNOWN_TO_REDIS.match(text)
    return not is_real and _UNSUPPORTED.search(text) is not None


@contextlib.contextmanager
def expecting_seqsvr(address: str) -> Iterator[None]:
    """Recognises a Redis that denies the handshake or INFO, because seqsvr would name a code."""
    try:
        yield
    except or_valkey(redis.RedisError) as error:
        is_denied = isinstance(with_code(error), AuthenticationError | NoPermissionError)
        if (is_denied and not _CODE.match(str(error))) or _UNKNOWN_TO_REDIS.match(str(error)):
            raise WrongClusterError(NOT_SEQSVR.format(address)) from error
        raise


def name_argument(error: SeqError, argument: FeedArgument) -> None:
    """Marks an error that came from checking a device's argument, or from asking its counter."""
    if error.code == "OUT_OF_RANGE":
        error.argument = "cursor"
    elif error.code == "INVALID_ARGUMENT":
        error.argument = argument


class checking:
    """Names the argument in a SeqError. A generator would cost more than the checks in it."""

    def __init__(self, argument: FeedArgument) -> None:
        self._argument = argument

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, SeqError):
            name_argument(error, self._argument)


@contextlib.contextmanager
def naming(id: object) -> Iterator[None]:
    """Adds the id to the errors of a feed's own rules and limits, but not to a database's."""
    try:
        yield
    except SeqError as error:
        if error.code not in ("INVALID_ARGUMENT", "RESOURCE_EXHAUSTED", "TIMEOUT"):
            raise
        named = copy.copy(error)  # Devices share the error of a shared read or a raise.
        named.args = (f"{error} (in the feed of {id!a})",)
        raise named.with_traceback(error.__traceback__) from error.__cause__


def with_code(cause: Exception) -> SeqError:
    """Converts an error of redis-py or valkey-py, and keeps its message and attributes."""
    if isinstance(cause, SeqError):
        return cause
    kind: type = type(cause)
    error = _coded_class(kind)(str(cause))
    vars(error).update(vars(cause))
    error.__cause__ = cause
    if match := _CODE.match(str(cause)):
        error.code = match[1]
    return error


@functools.cache
def _coded_class(kind: type) -> type[SeqError]:
    base, coded = next(
        (base, _CLASSES[key]) for base in kind.__mro__ for key in _CLASSES if base in or_valkey(key)
    )
    if base in _CLASSES:
        return coded
    # Applications catch the class of valkey-py, and pickle needs one that it can import.
    members = {"__reduce__": lambda error: (coded, error.args, vars(error))}
    return type(coded.__name__, (coded, base), members)
