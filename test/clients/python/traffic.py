"""The program of batches.suite.ts."""

import asyncio
import bisect
import inspect
import json
import os
import sys
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import redis.asyncio

import seqsvr.asyncio

WRITERS_PER_INBOX = 3
POLL_EVERY_S = 0.02

client = seqsvr.asyncio.Client(redis.asyncio.Redis(), nodes=os.environ["SEQSVR_NODES"])
# The older library has no such option, and always repeats a late write.
options: dict[str, Any] = (
    {"repeatable": True} if "repeatable" in inspect.signature(client.write).parameters else {}
)
counts: Counter[str] = Counter()
over = asyncio.Event()


class Inbox:
    """The rows of one counter, and the numbers that its callers got."""

    def __init__(self, uid: int) -> None:
        self.uid = uid
        self.cursor = 0
        self.numbers: dict[str, list[int]] = {
            name: [] for name in ("Stored", "Written", "Received", "Taken")
        }

    async def serve(self) -> None:
        callers = asyncio.gather(
            *(self.repeat("Written", self.write) for _ in range(WRITERS_PER_INBOX)),
            self.repeat("Taken", lambda: client.next(self.uid + 1)),
        )
        while not callers.done() or self.cursor < max(self.numbers["Written"]):
            if page := await result_of(feed.sync(self.uid, self.cursor)):
                self.numbers["Received"] += [row["seq"] for row in page.rows]
                self.cursor = int(page.cursor)
            await asyncio.sleep(POLL_EVERY_S)
        await callers

    async def repeat(self, name: str, call: Callable[[], Awaitable[int]]) -> None:
        while not over.is_set():
            if seq := await result_of(call()):
                self.numbers[name].append(seq)

    async def write(self) -> int:
        async def store(seq: int) -> None:
            bisect.insort(self.numbers["Stored"], seq)

        return await client.write(self.uid, store, **options)


async def read(uid: int, after: int, limit: int) -> list[dict[str, int]]:
    stored = inboxes[uid].numbers["Stored"]
    first = bisect.bisect_right(stored, after)
    return [{"seq": seq} for seq in stored[first : first + limit]]


async def result_of[Result](call: Awaitable[Result]) -> Result | None:
    """Returns None if the call fails."""
    try:
        result = await call
    except redis.RedisError as error:
        print(repr(error), file=sys.stderr)
        counts["failed"] += 1
        return None
    counts["succeeded"] += 1
    return result


async def main() -> None:
    callers = asyncio.gather(*(inbox.serve() for inbox in inboxes.values()))
    while await asyncio.to_thread(sys.stdin.readline) not in ("end\n", ""):
        print(counts["succeeded"], flush=True)
    over.set()
    await callers
    numbers = [inbox.numbers for inbox in inboxes.values()]
    print(json.dumps({"FailedCount": counts["failed"], "Inboxes": numbers}), flush=True)


inboxes = {int(uid): Inbox(int(uid)) for uid in os.environ["UIDS"].split(",")}
feed = client.feed(read, early=False)
asyncio.run(main())
