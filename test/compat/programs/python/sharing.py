"""A program written for release 0.9.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from queue import Queue
from typing import Any

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, Page, SeqError

PORT, _, UID = map(int, sys.argv[1:])
WAIT_S = 60
DEVICE_COUNT = 50
Row = dict[str, int]
table: defaultdict[object, list[int]] = defaultdict(list)
reads: list[object] = []
caller: ContextVar[int | None] = ContextVar("caller", default=None)


def read(inbox: object, after: int, limit: int) -> list[Row]:
    reads.append(inbox)
    return [{"seq": seq} for seq in table[inbox] if seq > after][:limit]


def brief(page: Page) -> tuple[list[int], str, bool]:
    return [row["seq"] for row in page.rows], page.cursor, page.more


def error_of(call: Callable[[], object]) -> SeqError:
    try:
        call()
    except SeqError as error:
        return error
    raise AssertionError("nothing was raised")


def share(client: Client, pool: ThreadPoolExecutor) -> None:
    def read_slowly(inbox: int, after: int, limit: int) -> list[Row]:
        assert caller.get() is None
        time.sleep(0.2)
        return read(inbox, after, limit)

    def visit(user: int) -> None:
        caller.set(user)
        page = feed.sync(UID)
        assert brief(page) == ([1], "1", False)
        page.rows.clear()

    feed = client.feed(read_slowly, shared=True)
    client.write(UID, table[UID].append)
    list(pool.map(visit, range(DEVICE_COUNT)))
    assert reads.count(UID) < DEVICE_COUNT


def poll_while_idle(client: Client) -> None:
    inbox, feed = UID + 1, client.feed(read)
    client.write(inbox, table[inbox].append)
    for _ in range(5):
        assert brief(feed.sync(inbox, "1")) == ([], "1", False)
    assert reads.count(inbox) == 1


def read_cut_answers(client: Client) -> None:
    inbox, feed = UID + 2, client.feed(lambda id, after, _: read(id, after, 1), trust_settles=True)
    for _ in range(3):
        client.write(inbox, table[inbox].append)
    assert brief(feed.sync(inbox)) == ([1, 2, 3], "3", False)


def name_arguments(client: Client) -> None:
    feed = client.feed(read)
    assert error_of(lambda: feed.sync(UID + 3, "x")).argument == "cursor"
    assert error_of(lambda: feed.sync("")).argument == "id"
    error = error_of(lambda: client.feed(lambda *_: [{"seq": 2}, {"seq": 1}]).sync(UID + 3))
    assert (error.code, error.argument) == ("INVALID_ARGUMENT", None)


def close(client: Client, pool: ThreadPoolExecutor) -> None:
    inbox, feed = UID + 4, client.feed(read, shared=True)
    events: Queue[Any] = Queue()
    client.write(inbox, table[inbox].append)
    waiting = pool.submit(error_of, lambda: feed.sync(inbox, "1", WAIT_S))
    feed.follow(inbox, None, events.put, on_error=events.put)
    assert brief(events.get(timeout=WAIT_S)) == ([1], "1", False)
    for _ in range(2):
        feed.close()
    errors = waiting.result(), events.get(timeout=WAIT_S), error_of(lambda: feed.sync(inbox))
    assert [error.code for error in errors] == 3 * ["CLOSED"]
    client.write(inbox, table[inbox].append)
    assert brief(client.feed(read).sync(inbox, "1")) == ([2], "2", False)


async def share_and_close_async(client: seqsvr.asyncio.Client) -> None:
    async def read_slowly(inbox: int, after: int, limit: int) -> list[Row]:
        assert caller.get() is None
        await asyncio.sleep(0.2)
        return read(inbox, after, limit)

    async def visit(user: int) -> None:
        caller.set(user)
        page = await feed.sync(inbox)
        assert brief(page) == ([1], "1", False)
        page.rows.clear()

    inbox, feed = UID + 5, client.feed(read_slowly, shared=True)
    await client.write(inbox, table[inbox].append)
    await asyncio.gather(*map(visit, range(DEVICE_COUNT)))
    assert reads.count(inbox) < DEVICE_COUNT

    waiting, following = asyncio.create_task(feed.sync(inbox, "1", WAIT_S)), feed.follow(inbox)
    assert brief(await anext(following)) == ([1], "1", False)
    feed.close()
    calls = waiting, anext(following), feed.sync(inbox)
    errors = await asyncio.gather(*calls, return_exceptions=True)
    assert [error.code for error in errors if isinstance(error, SeqError)] == 3 * ["CLOSED"], errors
    assert await client.write(inbox, table[inbox].append) == 2


async def main_async() -> None:
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=PORT)) as client:
        await share_and_close_async(client)


def main() -> None:
    with Client(redis.Redis("127.0.0.1", PORT)) as client, ThreadPoolExecutor(DEVICE_COUNT) as pool:
        share(client, pool)
        poll_while_idle(client)
        read_cut_answers(client)
        name_arguments(client)
        close(client, pool)
    asyncio.run(main_async())
    print("passed")


main()
