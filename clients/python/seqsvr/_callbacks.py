"""Ensures that a callback whose work has not run never counts as done."""

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import multiprocessing
from collections import deque
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Generator,
    Iterator,
    Reversible,
)
from itertools import chain, islice
from multiprocessing.pool import AsyncResult
from types import FunctionType
from typing import Any, TypeGuard

from ._errors import DeadlineError, RolledBack, UsageError

NESTING_MAX = 3
"""How many levels of returned lists, tuples, sets and dicts are searched for unfinished work."""
_OTHER_COLLECTIONS = (dict, deque, frozenset, type({0: 0}.values()))
"""These, and a dict's keys, are searched only for work that has started."""
END_ITEMS_MAX = 1_000
"""They may be whole tables, so they are searched only if this many items at an end include work."""
_GENERATOR_FLAGS = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR

Resolve = Callable[[object, float], Awaitable[object]]
"""Returns the value of a future or the like, and any other object unchanged."""


def check_callback(name: str, callback: object, *, can_await: bool = False) -> None:
    """Raises UsageError if calling the function would not run its body."""
    refused_flags = _GENERATOR_FLAGS | (0 if can_await else inspect.CO_COROUTINE)
    if type(callback) is FunctionType and not callback.__code__.co_flags & refused_flags:
        return  # The checks below would be a tenth of the cost of a write.
    if not callable(callback):
        raise UsageError(f"{name} must be a function, got {callback!r}")
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise UsageError(f"{name} must not be a generator function, got {callback!r}")
    if inspect.iscoroutinefunction(callback) and not can_await:
        raise UsageError(f"{name} must not be async, got {callback!r}: use seqsvr.asyncio")


async def finish(resolve: Resolve, result: object, limit_s: float) -> None:
    """Waits for all the work that a callback returned, or raises UsageError if it cannot."""
    if result is None:
        return
    errors: list[Exception] = []
    try:
        for part in _parts_of(result):
            if errors and not _has_started(part):
                continue
            try:
                if (value := await value_of(resolve, part, limit_s)) is not part:
                    await finish(resolve, value, limit_s)
                elif _is_lazy(part):
                    raise UsageError(f"a callback must do its work before it returns, got {part!r}")
            except DeadlineError, multiprocessing.TimeoutError:
                raise  # Each further future could take as long again.
            except Exception as error:
                errors.append(error)
        if errors:
            # RolledBack would cancel the number, although another failed write may still land.
            raise next((it for it in errors if not isinstance(it, RolledBack)), errors[0])
    except BaseException:
        _abandon(result)
        raise


async def value_of(resolve: Resolve, part: object, limit_s: float) -> object:
    """Waits for one returned object. Raises UsageError for a generator that has not run."""
    is_new = inspect.isgenerator(part) and inspect.getgeneratorstate(part) == inspect.GEN_CREATED
    if (is_new and not inspect.isawaitable(part)) or inspect.isasyncgen(part):
        raise UsageError(f"a callback must do its work before it returns, got {part!r}")
    return await resolve(part, limit_s)


async def resolve_blocking(part: object, limit_s: float) -> object:
    if isinstance(part, concurrent.futures.Future):
        if not part.done() and concurrent.futures.wait([part], limit_s).not_done:
            raise DeadlineError(f"a callback's future must finish within {limit_s} s")
        return part.result()
    if isinstance(part, AsyncResult):
        return part.get(limit_s)
    if is_cassandra_future(part):
        await resolve_blocking(_end_of(part), limit_s)
        part.result()
    if asyncio.isfuture(part) and part.done():
        return part.result()
    has_ended = inspect.iscoroutine(part) and not part.cr_frame
    if inspect.isawaitable(part) and not has_ended:
        raise UsageError(f"a callback must not return {part!r}: use seqsvr.asyncio")
    return part


async def resolve_async(part: object, limit_s: float) -> object:
    if isinstance(part, concurrent.futures.Future):
        return await asyncio.wrap_future(part)
    if isinstance(part, AsyncResult):
        return await asyncio.to_thread(part.get, limit_s)
    if is_cassandra_future(part):
        if not (await asyncio.wait([asyncio.wrap_future(_end_of(part))], timeout=limit_s))[0]:
            raise DeadlineError(f"a callback's future must finish within {limit_s} s")
        part.result()
    return await part if inspect.isawaitable(part) else part


def is_cassandra_future(part: object) -> TypeGuard[Any]:
    """ScyllaDB's driver has the same class. `Resolve` waits for it, and returns it unchanged."""
    kind: type = type(part)
    return _is_cassandra_class(kind)


@functools.lru_cache
def _is_cassandra_class(kind: type) -> bool:
    return any(
        it.__name__ == "ResponseFuture" and it.__module__ == "cassandra.cluster"
        for it in kind.__mro__
    )


def _end_of(response: Any) -> concurrent.futures.Future[None]:  # noqa: ANN401
    ended: concurrent.futures.Future[None] = concurrent.futures.Future()

    def end(_: object) -> None:
        # The driver calls back again for each further page.
        with contextlib.suppress(concurrent.futures.InvalidStateError):
            ended.set_result(None)

    response.add_callbacks(end, end)
    return ended


def _has_started(part: object) -> bool:
    if isinstance(part, concurrent.futures.Future) or asyncio.isfuture(part):
        return not part.cancelled()
    return isinstance(part, AsyncResult) or is_cassandra_future(part)


@functools.lru_cache
def _is_future_class(kind: type) -> bool:
    if _is_cassandra_class(kind) or issubclass(kind, concurrent.futures.Future | AsyncResult):
        return True
    return hasattr(kind, "_asyncio_future_blocking")  # This is how asyncio.isfuture knows one.


@functools.lru_cache
def _is_work_class(kind: type) -> bool:
    return _is_future_class(kind) or issubclass(kind, Awaitable | Generator | AsyncGenerator)


def _ends_of(items: Collection[object]) -> list[object]:
    if len(items) <= 2 * END_ITEMS_MAX:
        return list(items)
    # Each iterator is created inside `list`, where no other thread can change the collection.
    backwards = map(reversed, [items]) if isinstance(items, Reversible) else ()
    ends = map(islice, chain([items], backwards), 2 * [END_ITEMS_MAX], strict=False)
    return list(chain.from_iterable(ends))


def _has_futures(items: Collection[object]) -> bool:
    return any(map(_is_future_class, set(map(type, _ends_of(items)))))


def _is_table(items: Collection[object], depth: int) -> bool:
    """Whether there are many items, and those at both ends contain no work."""
    if len(items) <= 2 * END_ITEMS_MAX or not isinstance(items, Reversible):
        return False
    parts = chain.from_iterable(_parts_of(item, depth) for item in _ends_of(items))
    return not any(map(_is_work_class, set(map(type, parts))))


def _parts_of(result: object, depth: int = 0) -> Iterator[object]:
    if depth < NESTING_MAX and isinstance(result, _OTHER_COLLECTIONS) and _has_futures(result):
        yield from filter(_has_started, list(result))
    if depth < NESTING_MAX and isinstance(result, dict) and _is_table(result.values(), depth + 1):
        return
    if depth < NESTING_MAX and isinstance(result, (list, tuple, set, dict)):
        for item in list(result.values() if isinstance(result, dict) else result):
            yield from _parts_of(item, depth + 1)
    elif not isinstance(result, (str, int, type(None))):
        yield result


def _is_lazy(part: object) -> bool:
    """Whether it may hold work that runs only if it is called or iterated."""
    if inspect.isgenerator(part):
        return inspect.getgeneratorstate(part) != inspect.GEN_CLOSED
    return inspect.isroutine(part) or isinstance(part, functools.partial | map | filter | Generator)


def _abandon(result: object) -> None:
    """Keeps work that has not begun from running after its call has failed."""
    for part in _parts_of(result):
        if inspect.iscoroutine(part) and inspect.getcoroutinestate(part) == inspect.CORO_CREATED:
            part.close()
        elif isinstance(part, concurrent.futures.Future) or asyncio.isfuture(part):
            part.cancel()
