"""A program written for release 0.4.0, which uses every public name of that library.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import Queue
from typing import TypeVar

import redis

from seqsvr import (
    Client,
    Counter,
    CursorAheadError,
    Follower,
    LateError,
    Range,
    Reader,
    RolledBack,
)

PORT, BROKEN_PORT, UID = map(int, sys.argv[1:])
WAIT_S = 60
Failure = TypeVar("Failure", bound=Exception)


def error_of(kind: type[Failure], call: Callable[[], object]) -> Failure:
    try:
        call()
    except kind as error:
        return error
    raise AssertionError(f"{kind.__name__} was not raised")


def raising(error: Exception) -> Callable[[object], None]:
    def store(_: object) -> None:
        raise error

    return store


def read_until(ranges: Queue[Range], seq: int) -> Range:
    while (found := ranges.get(timeout=WAIT_S)).show_up_to < seq:
        pass
    return found


def take_numbers(client: Client) -> None:
    key: Counter = str(UID)
    assert isinstance(key, Counter)
    assert [client.next(UID), client.next(counter=UID), client.next(key)] == [1, 2, 1]
    error_of(redis.ResponseError, lambda: client.next(""))
    error_of(redis.ResponseError, lambda: client.next(-1))
    error_of(redis.ResponseError, lambda: client.next(2**64 - 1))


def write_records(client: Client) -> None:
    stored: list[object] = []
    assert client.write(counter=UID + 1, store=stored.append) == 1
    assert client.write_many(counters=(UID + 1, UID + 2), store=stored.append) == [2, 1]
    assert client.write_many([f"a/{UID}", f"é/{UID}", f"a/{UID}"], stored.append) == [1, 1, 1]
    error_of(ValueError, lambda: client.write_many([], stored.append))
    error_of(ValueError, lambda: client.write_many(["a", 1], stored.append))
    error_of(ValueError, lambda: client.write_many("ab", stored.append))
    error_of(redis.ResponseError, lambda: client.write("", stored.append))
    error_of(redis.ResponseError, lambda: client.write_many(range(1001), stored.append))
    assert stored == [1, [2, 1], [1, 1, 1]], stored
    rollback, failure = RolledBack("no funds"), KeyError("no table")
    assert error_of(RolledBack, lambda: client.write(UID + 1, raising(rollback))) is rollback
    assert error_of(KeyError, lambda: client.write(UID + 2, raising(failure))) is failure


def follow(client: Client, follower: Follower) -> None:
    ranges: Queue[Range] = Queue()
    failures = [OSError("the first read fails")]

    def read(found: Range) -> None:
        if failures:
            raise failures.pop()
        ranges.put(found)

    client.write(UID + 3, str)
    reader: Reader = follower.add(counter=UID + 3, cursor=0, read=read)
    assert ranges.get(timeout=WAIT_S) == Range(after=0, up_to=1, show_up_to=1)
    client.write(UID + 3, str)
    after, up_to, show_up_to = ranges.get(timeout=WAIT_S)
    assert (after, up_to, show_up_to) == (1, 2, 2)
    assert (reader.counter, reader.read, reader.early) == (UID + 3, read, False)
    assert reader.cursor in (1, 2) and callable(reader.on_error)
    assert reader not in {Reader(UID + 3, 0, read, print, False)}
    follower.remove(reader=reader)


def follow_early(client: Client, follower: Follower) -> None:
    ranges: Queue[Range] = Queue()
    follower.add(UID + 4, 0, ranges.put, early=True)

    def store(seq: int) -> None:
        found = read_until(ranges, client.write(UID + 4, str))
        assert found.after <= found.up_to < seq < found.show_up_to, found

    client.write(UID + 4, store)


def end_readers(follower: Follower) -> None:
    errors: Queue[Exception] = Queue()
    follower.add(UID + 5, 2**40, print, on_error=errors.put)
    assert isinstance(errors.get(timeout=WAIT_S), CursorAheadError)
    follower.add("k" * 513, 0, print, on_error=errors.put)
    assert isinstance(errors.get(timeout=WAIT_S), ValueError)


def write_late(client: Client, follower: Follower) -> None:
    ranges: Queue[Range] = Queue()
    follower.add(UID + 6, 0, ranges.put)
    rollback = RolledBack()

    def store(seq: int) -> None:
        if seq > 1:
            raise rollback
        read_until(ranges, seq)

    assert (
        error_of(LateError, lambda: client.write(UID + 6, store, repeatable=True)).__cause__
        is rollback
    )


def main() -> None:
    connection = redis.Redis("127.0.0.1", PORT, socket_timeout=6)
    client = Client(connection=connection)
    assert client.redis is connection
    with ThreadPoolExecutor() as threads, Follower(client=client, workers=2) as follower:
        broken = Client(redis.Redis("127.0.0.1", BROKEN_PORT))
        outage = [threads.submit(broken.next, UID), threads.submit(broken.write, UID, str)]
        take_numbers(client)
        write_records(Client(redis.Redis("127.0.0.1", PORT, decode_responses=True)))
        follow(client, follower)
        follow_early(client, follower)
        end_readers(follower)
        write_late(client, follower)
        for call in outage:
            error_of(redis.ConnectionError, call.result)
    Follower(client).close()
    assert client.next(UID) == 3
    print("passed")


main()
