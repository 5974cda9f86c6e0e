"""Runs the background work and the callbacks of one client's feeds, in tasks or in threads."""

import asyncio
import concurrent.futures
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from types import TracebackType
from typing import Any, cast

from .. import _django
from .._context import start_task
from .._errors import AbortedError, DeadlineError
from .._subscriptions import Subscriptions
from .._transport.blocking_io import run
from .._transport.commands import Commands
from .._transport.io import Work
from .._waiting import Latch
from .threads import Scheduler, Threads, call_on_new_thread

THREADS_MAX = 1_000
"""Further calls wait. Only slow calls of `deliver` or `on_error` need this many threads."""
COMMAND_THREADS_MAX = 8
POOL_ADVICE = (
    "give its query a timeout, and check that waiting requests hold no connections of its pool"
)

Wait = Callable[[Latch[Any], float], Awaitable[None]]
Future = asyncio.Future[Any] | concurrent.futures.Future[Any]
type Job[T] = Callable[[], Work[T]]


class Runtime(ABC):
    wait: Callable[..., Awaitable[None]]
    """Does `Io.wait` in spawned work."""

    def __init__(self, commands: Commands) -> None:
        self.io = commands.io
        self.subscriptions = Subscriptions(commands)
        self.closed: Latch[None] = Latch()

    @property
    def is_closed(self) -> bool:
        return self.closed.is_set

    @abstractmethod
    def spawn(self, work: Work[None]) -> None:
        """Starts work that never blocks, outside the caller's context."""

    @abstractmethod
    def start(self, job: Job[object], *, owns_connection: bool) -> Future:
        """Starts a job that calls the application, in a copy of the current context.

        With `owns_connection`, it is a query whose Django connection no request will release.
        """

    def start_shared(self, job: Job[object]) -> Future:
        """Starts a shared read from spawned work, in a task or thread that runs nothing else."""
        return self.start(job, owns_connection=True)

    async def send[T](self, job: Job[T]) -> T:
        """Runs a job that sends commands, from spawned work."""
        return await job()

    def close(self) -> None:
        self.closed.set(None)
        self.subscriptions.end_all()


class LoopRuntime(Runtime):
    """Belongs to one event loop, as the application's database connections do."""

    def __init__(self, commands: Commands) -> None:
        super().__init__(commands)
        self.wait = commands.io.wait
        self._tasks: set[asyncio.Task[Any]] = set()
        self._loop = asyncio.get_running_loop()

    @property
    def is_closed(self) -> bool:
        return self.closed.is_set or self._loop.is_closed()

    def spawn(self, work: Work[None]) -> None:
        self._start_task(work, Context())

    def start(self, job: Job[object], *, owns_connection: bool) -> Future:
        async def work() -> object:
            try:
                return await job()
            finally:
                if owns_connection:
                    await _django.release_async_connections()

        return self._start_task(work())

    def _start_task(self, work: Work[object], context: Context | None = None) -> Future:
        """A loop holds tasks weakly, and a read that is collected would never free its slot."""
        task = start_task(work, context)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


class ThreadRuntime(Runtime):
    """Queries have their own threads, so a slow device holds neither these nor a connection."""

    def __init__(self, commands: Commands) -> None:
        super().__init__(commands)
        self._scheduler = Scheduler()
        self.wait = self._scheduler.wait
        self._queries = Threads(math.inf)  # Each feed limits its running and abandoned calls.
        self._deliveries = Threads(THREADS_MAX)
        self._commands = Threads(COMMAND_THREADS_MAX)

    def spawn(self, work: Work[None]) -> None:
        self._scheduler.spawn(work)

    def start(self, job: Job[object], *, owns_connection: bool) -> Future:
        threads = self._queries if owns_connection else self._deliveries
        context = copy_context()
        return threads.submit(lambda: context.run(run, job()))

    def start_shared(self, job: Job[object]) -> Future:
        return self._queries.submit(lambda: call_on_new_thread(lambda: run(job())))

    async def deliver(self, job: Job[object], context: Context) -> object:
        """Runs a job that calls the application, in a copy of this context, from spawned work."""
        outcome: Outcome[object] = Outcome()
        own = context.copy()

        def fail(error: BaseException) -> None:
            outcome.fail(_as_exception("a callback", error))

        self._deliveries.start(lambda: own.run(run, job()), outcome.set, fail)
        await self.wait(outcome, math.inf)
        return outcome.result()

    async def send[T](self, job: Job[T]) -> T:
        future = self._commands.submit(lambda: run(job()))
        return cast(T, await result_of("a command", future, self.wait))


class Outcome[T](Latch[T]):
    """The result or the error of work that any number of callers wait for."""

    _failure: tuple[Exception, TracebackType | None] | None = None

    async def capture(self, job: Job[T]) -> None:
        try:
            self.set(await job())
        except Exception as error:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        self._failure = error, error.__traceback__
        self.set(cast(T, None))

    def result(self) -> T:
        if self._failure:
            error, traceback = self._failure
            raise error.with_traceback(traceback)  # Otherwise every caller would lengthen it.
        return self.value


async def result_of(name: str, future: Future, wait: Wait, limit_s: float = math.inf) -> object:
    """Cancels a task if its caller stops waiting. A thread cannot be cancelled, and runs on."""
    try:
        await wait(end_of(future), limit_s)
        if not future.done():
            raise DeadlineError(timeout_text(name, limit_s))
    finally:
        if asyncio.isfuture(future):
            future.cancel()
    error = asyncio.CancelledError() if future.cancelled() else future.exception()
    if not isinstance(error, Exception | None):
        raise _as_exception(name, error)
    return future.result()


def _as_exception(name: str, error: BaseException) -> Exception:
    """A callback's CancelledError or SystemExit must not end work that other callers share."""
    if isinstance(error, Exception):
        return error
    aborted = AbortedError(f"{name} was stopped by {error!r}")
    aborted.__cause__ = error
    return aborted


def timeout_text(name: str, limit_s: float) -> str:
    advice = f": {POOL_ADVICE}" if name in ("read", "raise_marks") else ""
    return f"{name} did not return within {limit_s} s{advice}"


def end_of(future: Future) -> Latch[object]:
    """Also retrieves the error, which asyncio would log if the caller has left."""
    ended: Latch[object] = Latch()
    future.add_done_callback(lambda _: ended.set(future.cancelled() or bool(future.exception())))
    return ended
