"""A program written for release 0.10.0, which uses every public name that this release added.

It stands for users' programs, so never adapt it to a later release.
Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
"""

import asyncio
import json
import sys
from collections import defaultdict

import redis
import redis.asyncio

import seqsvr.asyncio
from seqsvr import Client, IdFailure, IdPage, SyncManyResult

PORT, _, UID = map(int, sys.argv[1:])
NEWS, IDLE, EMPTY, WRONG, BROKEN = range(UID, UID + 5)
CURSORS = {NEWS: None, IDLE: "1", EMPTY: "0", WRONG: "x", BROKEN: 0}
table: defaultdict[int, list[int]] = defaultdict(list)


def read(inbox: int, after: int, limit: int) -> list[dict[str, int]]:
    if inbox == BROKEN:
        raise OSError("a private message of the database")
    return [{"seq": seq} for seq in table[inbox] if seq > after][:limit]


async def read_async(inbox: int, after: int, limit: int) -> list[dict[str, int]]:
    return read(inbox, after, limit)


def check(result: SyncManyResult) -> None:
    page: IdPage = result["pages"][0]
    assert result["pages"] == [page]
    assert page == {"id": NEWS, "rows": [{"seq": 1}], "cursor": "1", "resume": "r1", "more": False}
    errors: dict[object, IdFailure] = {it["id"]: it for it in result["errors"]}
    assert {id: (it["code"], it["argument"]) for id, it in errors.items()} == {
        WRONG: ("INVALID_ARGUMENT", "cursor"),
        BROKEN: ("UNAVAILABLE", None),
    }
    assert "private" in str(errors[BROKEN].error)
    assert "private" not in json.dumps(result)
    assert result["more"] is False


def page_through(client: Client) -> None:
    inboxes, received = range(UID + 5, UID + 8), []
    for inbox in 3 * list(inboxes):
        client.write(inbox, table[inbox].append)
    feed, cursors, more = client.feed(read, page_size=2), dict.fromkeys(inboxes, "0"), True
    while more:
        result = feed.sync_many(cursors)
        for page in result["pages"]:
            cursors[page["id"]] = page["cursor"]
            received += [(page["id"], row["seq"]) for row in page["rows"]]
        more = result["more"]
    assert set(received) == {(inbox, seq) for inbox in inboxes for seq in (1, 2, 3)}


async def main_async() -> None:
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=PORT)) as client:
        check(await client.feed(read_async).sync_many(CURSORS))


def main() -> None:
    with Client(redis.Redis("127.0.0.1", PORT)) as client:
        for inbox in NEWS, IDLE, BROKEN:
            client.write(inbox, table[inbox].append)
        check(client.feed(read).sync_many(CURSORS))
        page_through(client)
    asyncio.run(main_async())
    print("passed")


main()
