"""The driver of burst.ts, with threads, or with tasks if its first argument is "asyncio"."""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable
from types import ModuleType

import redis.asyncio

import seqsvr.asyncio

ADDRESS, FOLDER, CLIENT = (os.environ[name] for name in ("ADDRESS", "TLS_FOLDER", "CLIENT"))
KEYS = [f"burst/{at}" for at in range(int(os.environ["CALLERS"]))]
PAUSE_AFTER_ERROR_S = 0.2
succeeded, failed = dict.fromkeys(KEYS, 0), dict.fromkeys(KEYS, 0)


def connect(driver: ModuleType, library: ModuleType) -> Callable:
    url = f"rediss://{ADDRESS}"
    files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
    tls = {option: f"{FOLDER}/{name}" for option, name in files.items()}
    if CLIENT == "plain":  # The default pool rejects callers beyond its limit.
        return driver.Redis(connection_pool=driver.BlockingConnectionPool.from_url(url, **tls)).incr
    return library.Client(driver.Redis.from_url(url, **tls), nodes=ADDRESS).next


def report() -> None:
    for _ in sys.stdin:
        print(sum(succeeded.values()), sum(failed.values()), flush=True)
    os._exit(0)


def run_threads() -> None:
    take, start = connect(redis, seqsvr), threading.Event()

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
    report()


async def run_tasks() -> None:
    take = connect(redis.asyncio, seqsvr.asyncio)

    async def call(key: str) -> None:
        while True:
            try:
                await take(key)
                succeeded[key] += 1
            except redis.RedisError:
                failed[key] += 1
                await asyncio.sleep(PAUSE_AFTER_ERROR_S)

    await take("first")
    await asyncio.gather(asyncio.to_thread(report), *map(call, KEYS))


if sys.argv[1:] == ["asyncio"]:
    asyncio.run(run_tasks())
else:
    run_threads()
