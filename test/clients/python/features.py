"""The program of test/bench/features/features.ts. Its argument is `asyncio` or `threads`."""

import asyncio
import contextlib
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import redis.asyncio

import seqsvr.asyncio

URL, COUNTER_COUNT = f"redis://{os.environ['ADDRESS']}", int(os.environ["COUNTERS"])
THREADS_MAX = 64


def nothing(_: object) -> None:
    pass


class Load:
    """What both clients share: the keys, a table with the rows of their last writes, and calls."""

    def __init__(self, client: object, feature: str, size: int, caller_count: int) -> None:
        self.client, self.feature, self.size = client, feature, size
        prefix = f"{os.environ['PREFIX']}/{feature}/{size}/{caller_count}/"
        self.keys = [f"{prefix}{at}" for at in range(COUNTER_COUNT)]
        self.channels = self.keys[:caller_count] if feature == "follow" else []
        self.lasts: dict[str, int] = {}
        self.resumes: dict[str, str] = {}

    def rows_after(self, id: str, after: int, _limit: int) -> list[dict[str, int]]:
        seq = self.lasts.get(id, 0)
        return [{"seq": seq}] * (self.size if self.feature == "sync" else 1) if seq > after else []

    def store_all(self, seqs: list[int]) -> None:
        self.lasts.update(zip(self.keys, seqs, strict=True))
        self.resumes.update({key: seqsvr.resume_at(seq) for key, seq in self.lasts.items()})

    def slice_at(self, at: int) -> list[str]:
        first = at % (COUNTER_COUNT - self.size + 1)
        return self.keys[first : first + self.size]

    def single_call(self, feed: object, store: Callable) -> Callable[[int], object]:
        client, keys, resumes = self.client, self.keys, self.resumes
        return {
            "next": lambda at: client.next(keys[at]),
            "nextRange": lambda at: client.next_range(keys[at], self.size),
            "write": lambda at: client.write(keys[at], store),
            "writeMany": lambda at: client.write_many(self.slice_at(at), store),
            "sync": lambda at: feed.sync(keys[at], 0 if self.size else resumes[keys[at]]),
            "syncMany": lambda at: feed.sync_many({id: resumes[id] for id in self.slice_at(at)}),
        }.get(self.feature)

    def check(self, result: object) -> None:
        if self.feature == "sync" and len(result.rows) != self.size:
            raise ValueError(result)
        if self.feature == "syncMany" and result["errors"]:
            raise ValueError(result)


class Channel:
    """Calls `on_delivered` whenever all of its devices have a new row."""

    def __init__(self, size: int, on_delivered: Callable[[], None]) -> None:
        self._size, self._on_delivered = size, on_delivered
        self._lasts, self._count, self._lock = [0] * size, 0, threading.Lock()

    def receive(self, device: int, page: seqsvr.Page) -> None:
        if page.rows and page.rows[0]["seq"] > self._lasts[device]:
            self._lasts[device] = page.rows[0]["seq"]
            with self._lock:
                self._count += 1
                if self._count % self._size == 0:
                    self._on_delivered()


class BlockingLoad(Load):
    def prepare(self) -> None:
        self.feed = self.client.feed(self.rows_after, shared=self.feature == "follow")
        self._single = self.single_call(self.feed, nothing)
        if self.feature.startswith("sync"):
            self.client.write_many(self.keys, self.store_all)
        self._delivered = [threading.Semaphore(0) for _ in self.channels]
        for id, delivered in zip(self.channels, self._delivered, strict=True):
            channel = Channel(self.size, delivered.release)
            for device in range(self.size):
                self.feed.follow(id, 0, partial(channel.receive, device), on_error=nothing)

    def call_until(self, end: float, caller: int) -> int:
        return len([self._call(at, caller) for at in indexes_until(end)])

    def _call(self, at: int, caller: int) -> None:
        if self._single:
            self.check(self._single(at))
        elif self.feature == "transaction":
            with self.client.transaction(contextlib.nullcontext()):
                for key in self.slice_at(at):
                    self.client.write(key, nothing)
        else:
            self.client.write(self.keys[caller], partial(self.lasts.__setitem__, self.keys[caller]))
            self._delivered[caller].acquire()


class AsyncLoad(Load):
    async def prepare(self) -> None:
        self._store = awaited(nothing)
        self.feed = self.client.feed(awaited(self.rows_after), shared=self.feature == "follow")
        self._single = self.single_call(self.feed, self._store)
        if self.feature.startswith("sync"):
            await self.client.write_many(self.keys, awaited(self.store_all))
        self._delivered = [asyncio.Semaphore(0) for _ in self.channels]
        self.tasks: list[asyncio.Task[None]] = []
        for id, delivered in zip(self.channels, self._delivered, strict=True):
            channel = Channel(self.size, delivered.release)
            follows = (self._follow(id, channel, device) for device in range(self.size))
            self.tasks.extend(map(asyncio.create_task, follows))

    async def call_until(self, end: float, caller: int) -> int:
        count = 0
        for at in indexes_until(end):
            await self._call(at, caller)
            count += 1
        return count

    async def _follow(self, id: str, channel: Channel, device: int) -> None:
        async for page in self.feed.follow(id, 0):
            channel.receive(device, page)

    async def _call(self, at: int, caller: int) -> None:
        if self._single:
            self.check(await self._single(at))
        elif self.feature == "transaction":
            async with self.client.transaction(contextlib.nullcontext()):
                for key in self.slice_at(at):
                    await self.client.write(key, self._store)
        else:
            id = self.keys[caller]
            await self.client.write(id, awaited(partial(self.lasts.__setitem__, id)))
            await self._delivered[caller].acquire()


def awaited(function: Callable) -> Callable:
    async def call(*args: object) -> object:
        return function(*args)

    return call


def requests() -> Iterator[tuple[tuple[str, int, int], float]]:
    """Yields the load of each request, and its length in seconds."""
    for line in sys.stdin:
        feature, size, caller_count, for_ms = line.split()
        yield (feature, int(size), int(caller_count)), int(for_ms) / 1000


def indexes_until(end: float) -> Iterator[int]:
    yield random.randrange(COUNTER_COUNT)
    while time.monotonic() < end:
        yield random.randrange(COUNTER_COUNT)


def run_threads() -> None:
    client, current, load = seqsvr.Client(redis.Redis.from_url(URL)), None, None
    with ThreadPoolExecutor(THREADS_MAX) as threads:
        for wanted, for_s in requests():
            if wanted != current:
                if load:
                    load.feed.close()
                current, load = wanted, BlockingLoad(client, *wanted)
                load.prepare()
            call_until = partial(load.call_until, time.monotonic() + for_s)
            print(sum(threads.map(call_until, range(wanted[2]))), flush=True)


async def run_tasks() -> None:
    client, current, load = seqsvr.asyncio.Client(redis.asyncio.Redis.from_url(URL)), None, None
    pending = requests()
    while request := await asyncio.to_thread(next, pending, None):
        wanted, for_s = request
        if wanted != current:
            for task in load.tasks if load else []:
                task.cancel()
            current, load = wanted, AsyncLoad(client, *wanted)
            await load.prepare()
        call_until = partial(load.call_until, time.monotonic() + for_s)
        print(sum(await asyncio.gather(*map(call_until, range(wanted[2])))), flush=True)


if sys.argv[1] == "asyncio":
    asyncio.run(run_tasks())
else:
    run_threads()
