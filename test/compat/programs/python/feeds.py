"""A program written for release 0.8.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import json
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from queue import Queue
from threading import get_ident
from typing import Any
from uuid import UUID

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, CursorAheadError, Feed, Follow, Page, SeqError

PORT, _, UID = map(int, sys.argv[1:])
WAIT_S = 60
USERS = [f"user-{at}" for at in range(20)]
Row = dict[str, Any]
table: defaultdict[object, list[int]] = defaultdict(list)
caller: ContextVar[str] = ContextVar("caller")


def read(inbox: object, after: int, limit: int) -> list[Row]:
    return [{"seq": seq, "readers": []} for seq in table[inbox] if seq > after][:limit]


def read_for_caller(inbox: object, after: int, limit: int) -> list[Row]:
    rows = read(inbox, after, limit)
    for row in rows:
        row["readers"].append(caller.get())
    return rows


def raise_all(batch: str) -> str:
    return ",".join(entry[1] for entry in json.loads(batch))


def send(client: Client | seqsvr.asyncio.Client, inbox: str | int) -> int | Awaitable[int]:
    return client.write(inbox, table[inbox].append)


def brief(page: Page) -> tuple[list[int], str, bool]:
    return [row["seq"] for row in page.rows], page.cursor, page.more


def error_of(call: Callable[[], object]) -> Exception:
    try:
        call()
    except Exception as error:
        return error
    raise AssertionError("nothing was raised")


def page_and_wait(client: Client, pool: ThreadPoolExecutor) -> None:
    inbox = f"paged/{UID}"
    feed = client.feed(read=read, page_size=2, concurrency=4, trust_settles=True, timeout_s=20)
    assert isinstance(feed, Feed)
    assert json.loads(json.dumps(feed.sync(inbox))) == {
        "rows": [],
        "cursor": "0",
        "resume": "r0",
        "more": False,
    }
    for _ in range(3):
        send(client, inbox)
    for cursor in None, 0, "0":
        assert brief(feed.sync(inbox, cursor)) == ([1, 2], "2", True)
    assert brief(feed.sync(id=inbox, cursor="2", wait_s=WAIT_S)) == ([3], "3", False)
    for wait_s in 0, 0, 0.05:
        assert brief(feed.sync(inbox, "3", wait_s)) == ([], "3", False)
    waiting = pool.submit(client.feed(read, early=False).sync, inbox, "3", WAIT_S)
    send(client, inbox)
    assert brief(waiting.result()) == ([4], "4", False)
    client.write(inbox, str)
    assert brief(feed.sync(inbox, 4)) == ([], "5", False)

    assert isinstance(error_of(lambda: feed.sync(inbox, "99")), CursorAheadError)
    assert error_of(lambda: feed.sync(inbox, "")).code == "INVALID_ARGUMENT"
    with client.scope():
        assert error_of(lambda: feed.sync(inbox)).code == "INVALID_ARGUMENT"
    assert isinstance(error_of(lambda: client.feed(lambda *_: 1 / 0).sync(inbox)), ArithmeticError)


def follow(client: Client) -> None:
    inbox, failures = f"followed/{UID}", []
    events: Queue[Any] = Queue()

    def read_after_outage(id: str, after: int, limit: int) -> list[Row]:
        if not failures:
            raise OSError("no database")
        return read(id, after, limit)

    def deliver(page: Page) -> None:
        events.put(brief(page))
        if len(failures) == 1:
            raise BrokenPipeError

    feed = client.feed(
        read_after_outage, early=False, on_error=lambda error, id: failures.append((error, id))
    )
    send(client, inbox)
    with feed.follow(inbox, None, deliver) as following:
        assert isinstance(following, Follow)
        # The page comes again, because its first delivery fails.
        for _ in range(2):
            assert events.get(timeout=WAIT_S) == ([1], "1", False)
        send(client, inbox)
        assert events.get(timeout=WAIT_S) == ([2], "2", False)
    assert [(type(error), id) for error, id in failures] == [
        (OSError, inbox),
        (BrokenPipeError, inbox),
    ]
    following = feed.follow(id=inbox, cursor="99", deliver=deliver, on_error=events.put)
    assert isinstance(events.get(timeout=WAIT_S), CursorAheadError)
    following.close()


def read_early_rows(client: Client) -> None:
    slow = client.reserve(UID)
    send(client, UID)
    assert brief(client.feed(read).sync(UID)) == ([2], "0", False)
    assert brief(client.feed(read, early=False).sync(UID)) == ([], "0", False)
    slow.cancel()
    assert brief(client.feed(read).sync(UID, 0, WAIT_S)) == ([2], "2", False)


def raise_marks(client: Client) -> None:
    steps: list[object] = []

    def read_positions(id: object, after: int, limit: int) -> list[tuple[int]]:
        steps.append(id)
        return [(row["seq"],) for row in read(UID + 1, after, limit)]

    def record(batch: str) -> str:
        steps.append(json.loads(batch))
        return raise_all(batch)

    feed = client.feed(read_positions, record, lambda _: UID + 1, seq=lambda row: row[0])
    send(client, UID + 1)
    uuid = UUID(int=1)
    for id, encoded in ("ada", "ada"), (7, "7"), (b"\xff", {"hex": "ff"}), (uuid, str(uuid)):
        steps.clear()
        assert feed.sync(id) == {"rows": [(1,)], "cursor": "1", "resume": "r1", "more": False}
        assert steps == [[[encoded, "1"]], id]
    send(client, UID + 1)
    behind = client.feed(read, raise_marks=lambda _: "1", counter=int)
    assert brief(behind.sync(UID + 1)) == ([1, 2], "1", False)


def read_for_each_user(client: Client, pool: ThreadPoolExecutor) -> None:
    """Each read is for one caller, although all ask for the same rows at once."""
    personal, plain = client.feed(read_for_caller), client.feed(read)
    threaded = client.feed(lambda *it: [{**row, "thread": get_ident()} for row in read(*it)])
    send(client, UID + 2)

    def pages_of(user: str) -> list[Page]:
        caller.set(user)
        assert threaded.sync(UID + 2).rows[0]["thread"] == get_ident()
        edited = plain.sync(UID + 2)
        edited.rows[0]["readers"].append(user)
        pages: Queue[Page] = Queue()
        with personal.follow(UID + 2, 0, pages.put):
            return [edited, personal.sync(UID + 2), pages.get(timeout=WAIT_S)]

    for user, pages in zip(USERS, list(pool.map(pages_of, USERS)), strict=True):
        assert [page.rows for page in pages] == 3 * [[{"seq": 1, "readers": [user]}]]


async def page_and_follow_async(client: seqsvr.asyncio.Client) -> None:
    async def read_lazily(id: int, after: int, limit: int) -> AsyncIterator[Row]:
        for row in read(id, after, limit):
            yield row

    async def raise_async(batch: str) -> str:
        return raise_all(batch)

    inbox = UID + 4
    feed = client.feed(lambda *it: read_lazily(*it), raise_async, int, page_size=2, early=False)
    assert isinstance(feed, seqsvr.asyncio.Feed)
    for _ in range(3):
        await send(client, inbox)
    assert brief(await feed.sync(inbox)) == ([1, 2], "2", True)
    assert brief(await feed.sync(id=inbox, cursor="3", wait_s=0.05)) == ([], "3", False)
    page, _ = await asyncio.gather(feed.sync(inbox, "3", WAIT_S), send(client, inbox))
    assert brief(page) == ([4], "4", False)

    following, pages = feed.follow(id=inbox, cursor="2"), []
    assert isinstance(following, seqsvr.asyncio.Follow)
    async for page in following:
        pages.append(brief(page))
        await (send(client, inbox) if page.cursor == "4" else following.aclose())
    assert pages == [([3, 4], "4", False), ([5], "5", False)]

    silent = client.feed(lambda *_: asyncio.Event().wait(), timeout_s=0.05)
    calls = anext(feed.follow(inbox, 99)), feed.sync(inbox, ""), silent.sync(inbox)
    errors = await asyncio.gather(*calls, return_exceptions=True)
    codes = [error.code for error in errors if isinstance(error, SeqError)]
    assert codes == ["OUT_OF_RANGE", "INVALID_ARGUMENT", "TIMEOUT"], errors


async def read_for_each_user_async(client: seqsvr.asyncio.Client) -> None:
    personal, plain = client.feed(read_for_caller), client.feed(read)
    await send(client, UID + 5)

    async def pages_of(user: str) -> list[Page]:
        caller.set(user)
        edited = await plain.sync(UID + 5)
        edited.rows[0]["readers"].append(user)
        return [edited, await personal.sync(UID + 5), await anext(personal.follow(UID + 5))]

    for user, pages in zip(USERS, await asyncio.gather(*map(pages_of, USERS)), strict=True):
        assert [page.rows for page in pages] == 3 * [[{"seq": 1, "readers": [user]}]]


async def main_async() -> None:
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=PORT)) as client:
        await page_and_follow_async(client)
        await read_for_each_user_async(client)


def main() -> None:
    with Client(redis.Redis("127.0.0.1", PORT)) as client, ThreadPoolExecutor(len(USERS)) as pool:
        page_and_wait(client, pool)
        follow(client)
        read_early_rows(client)
        raise_marks(client)
        read_for_each_user(client, pool)
    asyncio.run(main_async())
    print("passed")


main()
