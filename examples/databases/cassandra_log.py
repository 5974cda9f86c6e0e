"""Writes a message to several inboxes in Cassandra, and reads an inbox for a feed.

Create the table with cassandra.cql, and the feed with `client.feed(read)`. The callbacks return the
driver's futures, for which the library waits, so they suit both the blocking client and asyncio.
"""

import os
from collections.abc import Awaitable

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile, ResponseFuture

import seqsvr
import seqsvr.asyncio

# In one data centre, a write's quorum and a read's quorum share a replica, so the read sees the
# write. With the driver's default, LOCAL_ONE, a cursor can pass rows that a replica has missed.
profile = ExecutionProfile(consistency_level=ConsistencyLevel.LOCAL_QUORUM)
hosts = os.environ["CASSANDRA_HOSTS"].split(",")
cluster = Cluster(hosts, execution_profiles={EXEC_PROFILE_DEFAULT: profile})
session = cluster.connect("chat")
insert = session.prepare(
    "INSERT INTO changes (inbox, seq, id, kind, body) VALUES (?, ?, ?, 'send', ?)"
)
select = session.prepare(
    "SELECT seq, id, kind, body FROM changes WHERE inbox = ? AND seq > ? LIMIT ?"
)


def send(
    client: seqsvr.Client | seqsvr.asyncio.Client, inboxes: list[str], message_id: str, body: str
) -> list[int] | Awaitable[list[int]]:
    """Returns the message's number in each inbox. With asyncio, await the result.

    If this fails, repeat it with the same id until it succeeds. An insert that timed out can still
    land behind the cursors, and only the repeat gives the message a new number.
    """

    def store(seqs: list[int]) -> list[ResponseFuture]:
        # If you use execute_concurrent_async instead, give it raise_on_first_error=True, because
        # its future otherwise succeeds after a failed insert.
        keys = zip(inboxes, seqs, strict=True)
        return [session.execute_async(insert, (*key, message_id, body)) for key in keys]

    return client.write_many(inboxes, store, repeatable=True)


def read(inbox: str, after: int, limit: int) -> ResponseFuture:
    """The feed fetches all of the driver's pages from this future."""
    return session.execute_async(select, (inbox, after, limit))
