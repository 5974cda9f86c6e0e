"""Lets a cancelled task finish its rollback, although AnyIO cancels every further `await`.

The rollback must stay in its task, because `begin` may hold context variables or cancel scopes.
That rules out `asyncio.shield`, and a shielding scope of AnyIO would not nest with those.
"""

import asyncio
import time
from typing import cast

from ._transport.io import Work

DELAY_MAX_S = 5
CHECKPOINTS_MAX = 100
"""The locks of AnyIO repeat `sleep(0)` until the cancellation arrives."""


async def despite_cancellation[T](work: Work[T]) -> T:
    """Steps through `work` as a task does, but holds cancellations back up to the limits above."""
    end, checkpoint_count = time.monotonic() + DELAY_MAX_S, 0
    cancellation: asyncio.CancelledError | None = None
    try:
        future = work.send(None)
        while True:
            try:
                if future is None:
                    checkpoint_count += 1
                    await asyncio.sleep(0)
                else:
                    future._asyncio_future_blocking = False  # A task must acknowledge each future.
                    left_s = end - time.monotonic() if cancellation else None
                    await asyncio.wait([future], timeout=left_s)
            except asyncio.CancelledError as error:
                cancellation = error
            if cancellation and (time.monotonic() >= end or checkpoint_count > CHECKPOINTS_MAX):
                if future is not None:
                    future.cancel()
                future, cancellation = work.throw(cancellation), None
            elif future is None or future.done():
                future = work.send(None)
    except StopIteration as result:
        return cast(T, result.value)
