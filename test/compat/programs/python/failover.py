"""A program written for release 0.5.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, CursorAheadError, LateError, Range, Reservation, SeqError, UsageError

PORT, BROKEN_PORT, UID = map(int, sys.argv[1:])
NODES = [f"127.0.0.1:{BROKEN_PORT}", f"127.0.0.1:{PORT}"]
WAIT_S = 60


@contextmanager
def raises(kind: type[Exception], *codes: str) -> Iterator[None]:
    try:
        yield
    except SeqError as error:
        assert isinstance(error, kind) and error.code in codes, repr(error)
    else:
        raise AssertionError(f"{kind.__name__} was not raised")


def take_numbers(client: Client) -> None:
    assert client.next_range(counter=UID, count=5, timeout_s=WAIT_S) == range(1, 6)
    assert client.advance(counter=UID, to=100, timeout_s=WAIT_S) == 100
    assert client.advance(UID, 50) == 100
    assert client.next(UID, timeout_s=WAIT_S) == 101


def write_records(client: Client) -> None:
    held = client.reserve_many(counters=[UID + 1, UID + 2], timeout_s=WAIT_S)
    assert isinstance(held, Reservation)
    assert (held.seq, held.seqs) == (1, [1, 1]) and held.remaining_s > 0
    assert client.stable(UID + 1, 0) == 0
    held.settle(independent=True)
    client.reserve(counter=UID + 1, timeout_s=WAIT_S).cancel()
    assert client.stable(counter=UID + 1, after=1, wait_s=WAIT_S, timeout_s=WAIT_S) == 2
    assert client.write(UID + 1, str, independent=True, timeout_s=WAIT_S) == 3
    assert client.write_many([UID + 1], str, independent=True, timeout_s=WAIT_S) == [4]
    with ThreadPoolExecutor() as threads:
        assert client.write(UID + 1, lambda seq: threads.submit(str, seq)) == 5


def fail(client: Client) -> None:
    with raises(redis.ResponseError, "INVALID_ARGUMENT"):
        client.next("")
    with raises(CursorAheadError, "OUT_OF_RANGE"):
        client.stable(UID + 1, 2**40)
    with raises(UsageError, "INVALID_ARGUMENT"):
        client.write(UID + 1, asyncio.sleep)
    with raises(ValueError, "INVALID_ARGUMENT"):
        Client(client.redis, nodes=[])
    with raises(redis.RedisError, "UNAVAILABLE", "TIMEOUT"):
        Client(redis.Redis("127.0.0.1", BROKEN_PORT), timeout_s=1).next(UID)
    late = client.reserve(UID + 3)
    assert client.stable(UID + 3, 0, wait_s=WAIT_S) == 1
    with raises(LateError, "TIMEOUT"):
        late.settle()


async def take_numbers_async(client: seqsvr.asyncio.Client) -> None:
    assert await client.next(counter=UID + 4, timeout_s=WAIT_S) == 1
    assert await client.next_range(counter=UID + 4, count=2, timeout_s=WAIT_S) == range(2, 4)
    assert await client.advance(counter=UID + 4, to=100, timeout_s=WAIT_S) == 100


async def write_records_async(client: seqsvr.asyncio.Client) -> None:
    uid = UID + 5
    stored: asyncio.Queue[object] = asyncio.Queue()
    assert await client.write(counter=uid, store=stored.put, independent=True, timeout_s=30) == 1
    seqs = await client.write_many(counters=[uid], store=str, independent=True, timeout_s=30)
    assert (stored.get_nowait(), seqs) == (1, [2])
    held = await client.reserve_many(counters=[uid, UID + 6], timeout_s=WAIT_S)
    assert isinstance(held, seqsvr.asyncio.Reservation)
    assert (held.seq, held.seqs) == (3, [3, 1]) and held.remaining_s > 0
    await held.cancel()
    assert await client.stable(counter=uid, after=2, wait_s=WAIT_S, timeout_s=WAIT_S) == 3


async def follow_async(client: seqsvr.asyncio.Client) -> None:
    held = await client.reserve(counter=UID + 7, timeout_s=WAIT_S)
    await client.write(UID + 7, str)
    early = client.follow(counter=UID + 7, cursor=0, early=True)
    assert isinstance(early, seqsvr.asyncio.Reader)
    assert await anext(early) == Range(0, 0, 2)
    await early.aclose()
    assert [found async for found in early] == []
    await held.settle(independent=True)
    assert await anext(client.follow(UID + 7, 1)) == Range(1, 2, 2)
    with raises(CursorAheadError, "OUT_OF_RANGE"):
        await anext(client.follow(UID + 8, 2**40))


async def main_async() -> None:
    settings = redis.asyncio.Redis(host="127.0.0.1", port=PORT)
    single = seqsvr.asyncio.Client(connection=settings)
    await take_numbers_async(single)
    await single.aclose()
    async with seqsvr.asyncio.Client(settings, nodes=",".join(NODES), timeout_s=WAIT_S) as client:
        await write_records_async(client)
        await follow_async(client)


def main() -> None:
    with Client(redis.Redis("127.0.0.1", BROKEN_PORT), nodes=NODES, timeout_s=WAIT_S) as client:
        take_numbers(client)
        client.close()  # A later call starts again.
        write_records(client)
        fail(client)
    asyncio.run(main_async())
    print("passed")


main()
