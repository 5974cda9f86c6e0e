"""Starts threads and tasks in the same way, however the application has set Python up.

A task factory can run a task before its creator has finished, and with `thread_inherit_context`, a
thread keeps the context of the request that happened to start it.
"""

import asyncio
import sys
import threading
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from typing import Any

_variables: list[ContextVar[Any]] = []
_probe: ContextVar[bool] = ContextVar("seqsvr_probe")
_thread_state = threading.local()


def start_thread(name: str, run: Callable[..., object], *args: object) -> threading.Thread:
    """Starts a daemon in an empty context. Raises RuntimeError if no thread can be started."""
    thread = threading.Thread(target=run, args=args, name=name, daemon=True, context=Context())
    thread.start()
    return thread


def start_task[T](work: Coroutine[Any, Any, T], context: Context | None = None) -> asyncio.Task[T]:
    """The task begins in a later step of the loop, by default in a copy of the current context."""
    return asyncio.Task(work, loop=asyncio.get_running_loop(), context=context)


def task_variable[T](name: str) -> ContextVar[T | None]:
    """Returns a variable that tasks and explicit copies of a context inherit, but no thread.

    Each call of the application must run `drop_inherited` before it reads or sets that variable.
    """
    variable: ContextVar[T | None] = ContextVar(name, default=None)
    _variables.append(variable)
    return variable


def callers_context() -> Context:
    """Returns a copy of the current context, without what this thread got from its creator."""
    drop_inherited()
    return copy_context()


def drop_inherited() -> None:
    """Clears the task variables that this thread got from its creator.

    A context that was passed on purpose, as by `asyncio.to_thread`, keeps its values.
    """
    if (inherited := _inherited_context()) is None:
        return
    # Python has no function that returns the current context.
    with _probe.set(True):
        is_current = _probe in inherited
    if is_current:
        _thread_state.has_dropped = True
    for variable in _variables:
        # `asyncio.run` gives its task a copy of the thread's context.
        if is_current or (variable.get() is inherited.get(variable) and _is_in_task()):
            variable.set(None)


def _is_in_task() -> bool:
    try:
        return asyncio.current_task() is not None
    except RuntimeError:  # This thread runs no event loop.
        return False


def _inherited_context() -> Context | None:
    if not sys.flags.thread_inherit_context or hasattr(_thread_state, "has_dropped"):
        return None
    return getattr(threading.current_thread(), "_context", None)
