"""Checks each operation of both clients against a real cluster."""

import asyncio
import inspect
import sys
import uuid

import pytest
import redis.asyncio

import seqsvr


async def check(client: seqsvr.Client | seqsvr.asyncio.Client, uid: int) -> None:
    async def done(result: object) -> object:
        return await result if inspect.isawaitable(result) else result

    key = str(uuid.uuid4())
    assert await done(client.advance(key, 10**6)) == 10**6
    assert await done(client.next_range(key, 3)) == range(10**6 + 1, 10**6 + 4)
    assert await done(client.next(key)) == 10**6 + 4
    assert await done(client.write(uid, str)) == 1
    assert await done(client.stable(uid, 0, wait_s=60)) == 1
    first, second = await done(client.reserve(uid)), await done(client.reserve(uid))
    await done(second.settle())
    assert await done(client.stable(uid, 1)) == 1
    await done(first.cancel())
    assert await done(client.stable(uid, 1)) == second.seq == 3
    with pytest.raises(seqsvr.CursorAheadError):
        await done(client.stable(uid, 10**9))
    with pytest.raises(redis.ResponseError) as refusal:
        await done(client.write_many([uid, 2**40], pytest.fail))
    assert refusal.value.code == "INVALID_ARGUMENT"
    seq = await done(client.write(uid, str))
    assert await done(client.stable(uid, 3)) == seq, "a failed group write holds the readers"


port, first_uid = map(int, sys.argv[1:])
asyncio.run(check(seqsvr.Client(redis.Redis(host="127.0.0.1", port=port)), first_uid))
asyncio.run(
    check(seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=port)), first_uid + 1)
)
