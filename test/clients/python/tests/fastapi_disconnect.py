"""Leaves a long poll of the FastAPI example, and fails unless its sync is cancelled."""

import asyncio
import uuid

import main

LIMIT_S = 30


async def leave_long_poll():
    has_begun, is_cancelled, sync = asyncio.Event(), asyncio.Event(), main.feed.sync

    async def observed_sync(*args):
        has_begun.set()
        try:
            return await sync(*args)
        except asyncio.CancelledError:
            is_cancelled.set()
            raise

    async def receive():
        await has_begun.wait()
        return {"type": "http.disconnect"}

    main.feed.sync = observed_sync
    path = f"/inboxes/{uuid.uuid4()}/messages"
    scope = {"type": "http", "method": "GET", "path": path, "query_string": b"wait=60"}
    async with main.lifespan(main.app):
        await main.app({**scope, "headers": []}, receive, asyncio.Queue().put)
        await is_cancelled.wait()


asyncio.run(asyncio.wait_for(leave_long_poll(), LIMIT_S))
