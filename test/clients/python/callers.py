"""The program of test/bench/callers.ts. Its argument is `asyncio`, `threads` or `gevent`."""

import sys

if sys.argv[1] == "gevent":
    from gevent import monkey

    monkey.patch_all()

import asyncio
import importlib
import os
import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import redis.asyncio

import seqsvr.asyncio

URL, LOAD = f"redis://{os.environ['ADDRESS']}", os.environ["LOAD"]
KEYS = [f"{os.environ['PREFIX']}{at}" for at in range(int(os.environ["COUNTERS"]))]


def requests() -> Iterator[tuple[int, float]]:
    """Yields the number of callers of each request, and the time at which they stop."""
    for line in sys.stdin:
        caller_count, for_ms = map(int, line.split())
        yield caller_count, time.monotonic() + for_ms / 1000


def indexes_until(end: float) -> Iterator[int]:
    yield random.randrange(len(KEYS))
    while time.monotonic() < end:
        yield random.randrange(len(KEYS))


def call_of(client: object, plain: object, cursors: list[int], nothing: Callable) -> Callable:
    # The previous release's library runs this too, so each resume has no suffix.
    resumes = [os.environ["RESUME_START"] + str(cursor) for cursor in cursors]
    feed = client.feed(nothing)
    return {
        "next": lambda at: client.next(KEYS[at]),
        "write": lambda at: client.write(KEYS[at], nothing),
        "poll": lambda at: feed.sync(KEYS[at], resumes[at]),
        "redis-py": lambda at: plain.incr(KEYS[at]),
        "valkey-glide": lambda at: plain.incr(KEYS[at]),
    }[LOAD]


def create_glide(module: str) -> object:
    """Its default timeouts of 250 ms would fail calls on a busy machine."""
    glide, (host, port) = importlib.import_module(module), os.environ["ADDRESS"].split(":")
    advanced = glide.AdvancedGlideClientConfiguration(connection_timeout=10_000)
    addresses = [glide.NodeAddress(host, int(port))]
    return glide.GlideClient.create(
        glide.GlideClientConfiguration(addresses, request_timeout=10_000, advanced_config=advanced)
    )


def run_threads() -> None:
    def nothing(*_: object) -> list[object]:
        return []

    def call_until(end: float) -> int:
        return sum(1 for _ in map(call, indexes_until(end)))

    client = seqsvr.Client(redis.Redis.from_url(URL))
    # The default pool rejects callers beyond its limit.
    plain = redis.Redis(connection_pool=redis.BlockingConnectionPool.from_url(URL))
    if LOAD == "valkey-glide":
        plain = create_glide("glide_sync")
    cursors = [client.write(key, nothing) for key in KEYS if LOAD == "poll"]
    call = call_of(client, plain, cursors, nothing)
    with ThreadPoolExecutor(1000) as threads:
        for caller_count, end in requests():
            print(sum(threads.map(call_until, [end] * caller_count)), flush=True)


async def run_tasks() -> None:
    async def nothing(*_: object) -> list[object]:
        return []

    async def call_until(end: float) -> int:
        count = 0
        for at in indexes_until(end):
            await call(at)
            count += 1
        return count

    client = seqsvr.asyncio.Client(redis.asyncio.Redis.from_url(URL))
    plain = redis.asyncio.Redis(connection_pool=redis.asyncio.BlockingConnectionPool.from_url(URL))
    if LOAD == "valkey-glide":
        plain = await create_glide("glide")
    cursors = [await client.write(key, nothing) for key in KEYS if LOAD == "poll"]
    call = call_of(client, plain, cursors, nothing)
    pending = requests()
    while request := await asyncio.to_thread(next, pending, None):
        caller_count, end = request
        print(sum(await asyncio.gather(*map(call_until, [end] * caller_count))), flush=True)


if sys.argv[1] == "asyncio":
    asyncio.run(run_tasks())
else:
    run_threads()
