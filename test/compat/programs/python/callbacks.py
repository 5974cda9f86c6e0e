"""A program written for release 0.4.0, whose callbacks commit and then return something lazy.

It stands for users' programs, so never adapt it to a later release.
Arguments: as for program.py.
"""

import sys
from collections.abc import Iterator

import redis

from seqsvr import Client

PORT, _, UID = map(int, sys.argv[1:])


class AwaitableModel:
    def __await__(self) -> Iterator[None]:
        yield


rows: list[int] = []
results = [rows.clear, {"ids": map(str, rows)}, filter(None, rows), AwaitableModel()]


def store(seq: int) -> None:
    rows.append(seq)
    results.pop()


client = Client(redis.Redis("127.0.0.1", PORT))
assert [client.write(UID, store) for _ in range(4)] == rows == [1, 2, 3, 4]
print("passed")
