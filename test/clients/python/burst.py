"""The driver of burst.ts, with threads, or with tasks if its first argument is "asyncio"."""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from types import ModuleType

import redis.asyncio

import seqsvr.asyncio

Client = seqsvr.Client | seqsvr.asyncio.Client
ADDRESS, FOLDER, CLIENT = (os.environ[name] for name in ("ADDRESS", "TLS_FOLDER", "CLIENT"))
KEYS = [f"burst/{at}" for at in range(int(os.environ["CALLERS"]))]
PAUSE_AFTER_ERROR_S = 0.2
CROWD_MAX = 1000
succeeded, failed = dict.fromkeys(KEYS, 0), dict.fromkeys(KEYS, 0)


def connect(driver: ModuleType, library: ModuleType) -> tuple[Client | None, Callable]:
    url = f"rediss://{ADDRESS}" if FOLDER else f"redis://{ADDRESS}"
    files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
    tls = {option: f"{FOLDER}/{name}" for option, name in files.items() if FOLDER}
    if CLIENT == "plain":  # The default pool rejects callers beyond its limit.
        pool = driver.BlockingConnectionPool.from_url(url, **tls)
        return None, driver.Redis(connection_pool=pool).incr
    client = library.Client(driver.Redis.from_url(url, **tls), nodes=ADDRESS)
    return client, client.next


def report(client: Client, start_caller: Callable) -> None:
    for line in sys.stdin:
        if line.strip():
            print(run_crowd(client, start_caller, line), flush=True)
        else:
            print(sum(succeeded.values()), sum(failed.values()), flush=True)
    os._exit(0)


def run_crowd(client: Client, start_caller: Callable, line: str) -> int:
    """`start_caller` runs the calls of a generator in turn, and returns a future."""
    verb, prefix, caller_count, call_count, timeout_ms = line.split()
    timeout_s = int(timeout_ms) / 1000

    def calls(key: str) -> Iterator:
        for _ in range(int(call_count)):
            if verb == "next":
                yield client.next(key, timeout_s=timeout_s)
            else:
                yield client.stable(key, 0, wait_s=timeout_s, timeout_s=timeout_s)

    callers = [start_caller(calls(f"{prefix}{at}")) for at in range(int(caller_count))]
    errors = [it.exception() for it in callers if it.exception()]
    for error in errors:
        print(repr(error), file=sys.stderr)
    return len(errors)


def run_threads() -> None:
    client, take = connect(redis, seqsvr)
    start, threads = threading.Event(), ThreadPoolExecutor(CROWD_MAX)

    def call(key: str) -> None:
        start.wait()
        while True:
            try:
                take(key)
                succeeded[key] += 1
            except redis.RedisError:
                failed[key] += 1
                time.sleep(PAUSE_AFTER_ERROR_S)

    take("first")
    for key in KEYS:
        threading.Thread(target=call, args=[key], daemon=True).start()
    start.set()
    report(client, lambda calls: threads.submit(list, calls))


async def run_tasks() -> None:
    client, take = connect(redis.asyncio, seqsvr.asyncio)
    loop = asyncio.get_running_loop()

    async def await_each(calls: Iterator) -> None:
        for it in calls:
            await it

    def start_caller(calls: Iterator) -> Future:
        return asyncio.run_coroutine_threadsafe(await_each(calls), loop)

    async def call(key: str) -> None:
        while True:
            try:
                await take(key)
                succeeded[key] += 1
            except redis.RedisError:
                failed[key] += 1
                await asyncio.sleep(PAUSE_AFTER_ERROR_S)

    await take("first")
    await asyncio.gather(asyncio.to_thread(report, client, start_caller), *map(call, KEYS))


if sys.argv[1:] == ["asyncio"]:
    asyncio.run(run_tasks())
else:
    run_threads()
