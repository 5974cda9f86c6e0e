"""Answers the requests of feed-cost.suite.ts. With the argument `asyncio`, it uses that client."""

import asyncio
import gc
import itertools
import os
import statistics
import sys
import threading
import time
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis.asyncio
from psycopg.rows import namedtuple_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool

import seqsvr

URL = os.environ["SEQSVR_URL"]
POOL = {"min_size": 10, "kwargs": {"autocommit": True, "row_factory": namedtuple_row}}
# Tracing memory slows the reads down so much that the last of 10,000 would time out.
FEED = {"shared": True, "timeout_s": 600}
SELECT = "SELECT seq, sent FROM messages WHERE inbox = %s AND seq > %s ORDER BY seq LIMIT %s"
RAISE = "CALL seqsvr_mark.try_raise_inboxes(%s)"
THREAD_COUNT = 8
TASK_COUNT = 64
RUSH_THREAD_COUNT = 200
IDLE_S = 1
IDLE_CPU_MAX_S = 0.05

# Threads can append to a list without a lock.
statements: list[None] = []
delays_ms: list[float] = []
pages: list[seqsvr.Page] = []


class Device:
    last = 0

    def receive(self, page: seqsvr.Page) -> None:
        for seq, sent in page.rows:
            if seq > self.last:
                delays_ms.append(1000 * time.time() - sent)
                self.last = seq


class Polls:
    """Hands out inboxes and their last pages to any number of callers, until the time is over."""

    def __init__(self, prefix: str, for_ms: int) -> None:
        statements.clear()
        self._prefix = prefix
        self._started_at = time.monotonic()
        self._end = self._started_at + for_ms / 1000
        self._numbers = itertools.count()

    def __iter__(self) -> Iterator[tuple[str, seqsvr.Page]]:
        while time.monotonic() < self._end:
            at = next(self._numbers) % len(pages)
            yield f"{self._prefix}{at}", pages[at]

    def result(self) -> list[float]:
        return [next(self._numbers), len(statements), 1000 * (time.monotonic() - self._started_at)]


class Blocking:
    def __init__(self) -> None:
        self._pool = ConnectionPool(open=True, **POOL)
        self._client = seqsvr.Client(redis.Redis.from_url(URL))
        self._feed = self._client.feed(self._read, self._raise_marks, **FEED)

    def follow(self, inbox: str) -> None:
        self._feed.follow(inbox, 0, Device().receive)

    def poll(self, way: str, prefix: str, inbox_count: int, for_ms: int) -> list[float]:
        def poll_in_turn(_: int) -> None:
            for inbox, page in polls:
                if way == "feed":
                    self._feed.sync(inbox, page.resume)
                else:
                    self._read(inbox, int(page.cursor), 500)

        with ThreadPoolExecutor(THREAD_COUNT) as threads:
            inboxes = [f"{prefix}{at}" for at in range(len(pages), inbox_count)]
            pages.extend(threads.map(self._feed.sync, inboxes))
            polls = Polls(prefix, for_ms)
            list(threads.map(poll_in_turn, range(THREAD_COUNT)))
        return polls.result()

    def rush(self, prefix: str, sync_count: int) -> list[float]:
        def sync(at: int) -> float:
            begin.wait()
            self._feed.sync(f"{prefix}{at}", pages[at].resume)
            return time.monotonic()

        begin = threading.Event()
        with ThreadPoolExecutor(RUSH_THREAD_COUNT) as threads:
            ends = threads.map(sync, [count % len(pages) for count in range(sync_count)])
            begin.set()
            first = next(ends)
            started_at = time.monotonic()
            self._client.write("other", lambda _: None)
            return rush_result(started_at, time.monotonic(), [first, *ends])

    def _read(self, inbox: str, after: int, limit: int) -> list[Any]:
        return self._query(SELECT, inbox, after, limit)

    def _raise_marks(self, batch: str) -> str:
        return self._query(RAISE, batch)[0].marks

    def _query(self, text: str, *values: object) -> list[Any]:
        statements.append(None)
        with self._pool.connection() as connection:
            return connection.execute(text, values).fetchall()


class Async:
    def __init__(self, pool: AsyncConnectionPool) -> None:
        self._pool = pool
        self._client = seqsvr.asyncio.Client(redis.asyncio.Redis.from_url(URL))
        self._feed = self._client.feed(self._read, self._raise_marks, **FEED)
        self._tasks: list[asyncio.Task[None]] = []

    def follow(self, inbox: str) -> None:
        self._tasks.append(asyncio.create_task(self._follow(inbox)))

    async def poll(self, way: str, prefix: str, inbox_count: int, for_ms: int) -> list[float]:
        async def poll_in_turn() -> None:
            for inbox, page in polls:
                if way == "feed":
                    await self._feed.sync(inbox, page.resume)
                else:
                    await self._read(inbox, int(page.cursor), 500)

        for first in range(len(pages), inbox_count, TASK_COUNT):
            numbers = range(first, min(first + TASK_COUNT, inbox_count))
            syncs = [self._feed.sync(f"{prefix}{at}") for at in numbers]
            pages.extend(await asyncio.gather(*syncs))
        polls = Polls(prefix, for_ms)
        await asyncio.gather(*(poll_in_turn() for _ in range(TASK_COUNT)))
        return polls.result()

    async def rush(self, prefix: str, sync_count: int) -> list[float]:
        async def sync(at: int) -> float:
            await self._feed.sync(f"{prefix}{at}", pages[at].resume)
            return time.monotonic()

        ends = asyncio.gather(*(sync(count % len(pages)) for count in range(sync_count)))
        await asyncio.sleep(0)  # Each sync begins now.
        started_at = time.monotonic()
        await self._client.write("other", lambda _: asyncio.sleep(0))
        return rush_result(started_at, time.monotonic(), await ends)

    async def _follow(self, inbox: str) -> None:
        device = Device()
        async for page in self._feed.follow(inbox):
            device.receive(page)

    async def _read(self, inbox: str, after: int, limit: int) -> list[Any]:
        return await self._query(SELECT, inbox, after, limit)

    async def _raise_marks(self, batch: str) -> str:
        return (await self._query(RAISE, batch))[0].marks

    async def _query(self, text: str, *values: object) -> list[Any]:
        statements.append(None)
        async with self._pool.connection() as connection:
            return await (await connection.execute(text, values)).fetchall()


def rush_result(started_at: float, sent_at: float, ends: list[float]) -> list[float]:
    return [1000 * (end - started_at) for end in (sent_at, statistics.median(ends))]


async def collect(count: int) -> list[float]:
    while len(delays_ms) < count:
        await asyncio.sleep(0.01)
    delays_ms.sort()
    result = [len(statements), delays_ms[count // 2], delays_ms[int(0.99 * count)]]
    statements.clear()
    delays_ms.clear()
    return result


async def until_idle() -> None:
    """Devices that got their last row early may still be reading it again, with its cursor."""
    while True:
        before = time.process_time()
        await asyncio.sleep(IDLE_S)
        if time.process_time() - before < IDLE_CPU_MAX_S:
            return


async def answer(service: Blocking | Async, verb: str, *args: str) -> list[float]:
    if verb == "collect":
        return await collect(int(args[0]))
    if verb == "poll":
        result = service.poll(args[0], args[1], int(args[2]), int(args[3]))
        return result if isinstance(result, list) else await result
    if verb == "rush":
        result = service.rush(args[0], int(args[1]))
        return result if isinstance(result, list) else await result
    if verb == "memory":
        tracemalloc.start()  # Tracing is slow, so the other measurements run without it.
        await until_idle()
        gc.collect()
        return [tracemalloc.get_traced_memory()[0]]
    for at in range(int(args[1])):
        service.follow(f"{args[0]}{at % int(args[2])}")
    return [0]


async def serve(service: Blocking | Async) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(*await answer(service, *line.split()), flush=True)


async def main() -> None:
    if sys.argv[1:] != ["asyncio"]:
        return await serve(Blocking())
    async with AsyncConnectionPool(open=False, **POOL) as pool:
        await serve(Async(pool))


asyncio.run(main())
