"""A program written for release 0.6.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, LateCommitError, LateError, NotVisibleError, RolledBack, Scope, SeqError

PORT, _, UID = map(int, sys.argv[1:])
HIDDEN = UID + 3
WAIT_S = 60


def error_of(call: Callable[[], object]) -> Exception:
    try:
        call()
    except (SeqError, RolledBack) as error:
        return error
    raise AssertionError("nothing was raised")


def is_visible(counter: int | str, seq: int) -> bool:
    return counter != HIDDEN and seq > 0


def commit(client: Client) -> None:
    with client.scope() as scope, ThreadPoolExecutor() as threads:
        assert isinstance(scope, Scope)
        assert threads.submit(client.write, UID, str, scope=scope).result() == 1
        assert client.write_many([UID], str, scope=scope) == [2]
        assert client.write(UID + 1, str, independent=True) == 1
        assert (client.stable(UID, 0), client.stable(UID + 1, 0)) == (0, 1)
    assert client.stable(UID, 0) == 2
    assert client.scope(work=lambda _: client.write(UID, str)) == 3


def fail(client: Client) -> None:
    def roll_back(_: Scope) -> None:
        client.write(UID, str)
        raise RolledBack

    def commit_late(_: Scope) -> str:
        client.write(UID + 2, str)
        client.stable(UID + 2, 0, wait_s=WAIT_S)
        return "committed"

    assert isinstance(error_of(lambda: client.scope(roll_back)), RolledBack)
    assert client.stable(UID, 0) == 4
    late = error_of(lambda: client.scope(commit_late))
    assert isinstance(late, LateCommitError) and isinstance(late, LateError)
    assert (list(late.late), late.result) == ([(UID + 2, 1)], "committed")
    assert isinstance(error_of(lambda: client.write(HIDDEN, str)), NotVisibleError)


async def commit_async(cluster: str) -> None:
    uid = UID + 4
    connection = redis.asyncio.Redis(host="127.0.0.1", port=PORT)
    async with seqsvr.asyncio.Client(connection, cluster=cluster, is_visible=is_visible) as client:
        async with client.scope() as scope:
            assert isinstance(scope, seqsvr.asyncio.Scope)
            assert await client.write(uid, str, scope=scope) == 1
            assert await client.write_many([uid], str, scope=scope) == [2]
            assert await client.stable(uid, 0) == 0
        assert await client.scope(work=lambda _: client.write(uid, str)) == 3
        assert await client.stable(uid, 0) == 3


def main() -> None:
    connection = redis.Redis("127.0.0.1", PORT)
    cluster = connection.info()["seqsvr_cluster"]
    with Client(connection, cluster=cluster, is_visible=is_visible) as client:
        commit(client)
        fail(client)
    asyncio.run(commit_async(cluster))
    print("passed")


main()
