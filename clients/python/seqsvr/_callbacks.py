"""Ensures that a callback whose work has not run never counts as done."""

import asyncio
import concurrent.futures
import inspect
from collections.abc import Iterator
from multiprocessing.pool import AsyncResult

from ._errors import DeadlineError, UsageError

NESTING_MAX = 3
"""How many levels of returned lists, tuples, sets and dicts are searched for unfinished work."""


def check_callback(name: str, callback: object, *, can_await: bool = False) -> None:
    """Raises UsageError if calling the function would not run its body."""
    if not callable(callback):
        raise UsageError(f"{name} must be a function, got {callback!r}")
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise UsageError(f"{name} must not be a generator function, got {callback!r}")
    if inspect.iscoroutinefunction(callback) and not can_await:
        raise UsageError(f"{name} must not be async, got {callback!r}: use seqsvr.asyncio")


def finish_blocking(result: object, limit_s: float) -> None:
    """Waits up to `limit_s` for each future of a thread, and refuses work that nothing runs."""
    try:
        for part in _parts_of(result):
            if isinstance(part, concurrent.futures.Future):
                if not part.done() and concurrent.futures.wait([part], limit_s).not_done:
                    raise DeadlineError(f"a callback's future must finish within {limit_s} s")
                finish_blocking(part.result(), limit_s)
            elif isinstance(part, AsyncResult):
                finish_blocking(part.get(limit_s), limit_s)
            elif asyncio.isfuture(part) and part.done():
                finish_blocking(part.result(), limit_s)
            elif inspect.isawaitable(part):
                raise UsageError(f"a callback must not return {part!r}: use seqsvr.asyncio")
            else:
                _refuse_lazy(part)
    except BaseException:
        _abandon(result)
        raise


async def finish_async(result: object, limit_s: float) -> None:
    """Awaits whatever can be awaited, and refuses generators."""
    try:
        for part in _parts_of(result):
            if isinstance(part, concurrent.futures.Future):
                await finish_async(asyncio.wrap_future(part), limit_s)
            elif isinstance(part, AsyncResult):
                await finish_async(asyncio.to_thread(part.get, limit_s), limit_s)
            elif not inspect.isawaitable(part):
                _refuse_lazy(part)
            # Awaiting a model of some ORMs returns that model again.
            elif (value := await part) is not part:
                await finish_async(value, limit_s)
    except BaseException:
        _abandon(result)
        raise


def _parts_of(result: object, depth: int = 0) -> Iterator[object]:
    if depth < NESTING_MAX and isinstance(result, list | tuple | set | dict):
        for item in list(result.values() if isinstance(result, dict) else result):
            yield from _parts_of(item, depth + 1)
    elif not isinstance(result, str | int | None):
        yield result


def _refuse_lazy(part: object) -> None:
    is_generator = inspect.isgenerator(part) and part.gi_frame is not None
    if is_generator or inspect.isasyncgen(part) or isinstance(part, map | filter):
        raise UsageError(f"a callback must do its work before it returns, got {part!r}")


def _abandon(result: object) -> None:
    """Keeps work that has not begun from running after its call has failed."""
    for part in _parts_of(result):
        if inspect.iscoroutine(part) and inspect.getcoroutinestate(part) == inspect.CORO_CREATED:
            part.close()
        elif isinstance(part, concurrent.futures.Future) or asyncio.isfuture(part):
            part.cancel()
