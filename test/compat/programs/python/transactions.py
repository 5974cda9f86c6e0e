"""A program written for release 0.7.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, ExpiredError, LateError, Transaction

PORT, _, UID = map(int, sys.argv[1:])
WAIT_S = 60
steps: list[str] = []


class Session:
    def flush(self) -> None:
        steps.append("flush")


@contextmanager
def begin() -> Iterator[Session]:
    try:
        yield Session()
    except Exception:
        steps.append("rollback")
        raise
    steps.append("commit")


def commit_and_roll_back(client: Client) -> None:
    transaction = client.transaction(begin())
    assert isinstance(transaction, Transaction)
    with transaction as session:
        assert isinstance(session, Session)
        assert client.write(UID, str) == 1
        with client.transaction(begin=nullcontext(), independent=True):
            client.write(UID + 1, str)
        assert (client.stable(UID, 0), client.stable(UID + 1, 0)) == (0, 1)
    assert client.stable(UID, 0) == 1
    with suppress(KeyError), client.transaction(begin()):
        client.write(UID, str)
        raise KeyError("duplicate")
    assert client.stable(UID, 0) == 2
    assert steps == ["flush", "commit", "rollback"]


def expire(client: Client) -> ExpiredError:
    try:
        with client.transaction(begin()):
            client.write(UID + 2, str)
            client.stable(UID + 2, 0, wait_s=WAIT_S)
    except ExpiredError as error:
        return error
    raise AssertionError("nothing was raised")


async def commit_async() -> None:
    uid = UID + 3
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=PORT)) as client:
        transaction = client.transaction(nullcontext("session"), independent=True)
        assert isinstance(transaction, seqsvr.asyncio.Transaction)
        async with transaction as session:
            assert session == "session"
            assert await client.write(uid, str) == 1
            assert await client.stable(uid, 0) == 0
        assert await client.stable(uid, 0) == 1


def main() -> None:
    with Client(redis.Redis("127.0.0.1", PORT)) as client:
        commit_and_roll_back(client)
        expired = expire(client)
    assert isinstance(expired, LateError)
    assert (expired.code, expired.retryable, steps[-1]) == ("TIMEOUT", True, "rollback")
    asyncio.run(commit_async())
    print("passed")


main()
