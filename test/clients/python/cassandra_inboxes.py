"""Runs examples/databases/cassandra_log.py with the arguments and output of databases.suite.ts."""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import cassandra_log
import redis.asyncio
from cassandra import InvalidRequest
from cassandra.cluster import ResponseFuture

import seqsvr
import seqsvr.asyncio

MODE, WRITER_COUNT, SEND_COUNT, *INBOXES = sys.argv[1:]
WRITERS = range(int(WRITER_COUNT))
WAIT_S = 20

cassandra_log.select.fetch_size = 3  # Most reads then need several of the driver's pages.


def store_refused(seq: int) -> list[ResponseFuture]:
    invalid = "INSERT INTO changes (inbox, seq, missing) VALUES ('refused', %s, 1)"
    return [cassandra_log.session.execute_async(invalid, (seq,))]


def ids_of(writer: int) -> list[str]:
    return [f"m{writer}.{at}" for at in range(int(SEND_COUNT))]


class Device:
    def __init__(self, inbox: str) -> None:
        self.inbox, self.resume, self.last = inbox, "0", float("inf")

    def is_behind(self) -> bool:
        return int(seqsvr.position_of(self.resume)) < self.last

    def apply(self, page: seqsvr.Page) -> None:
        for row in page.rows:
            sys.stdout.write(f"{self.inbox} {row.id} {row.seq}\n")
            if row.id == "last":
                self.last = row.seq
        self.resume = page.resume


def run_blocking(client: seqsvr.Client) -> None:
    feed = client.feed(cassandra_log.read)

    def sync(device: Device) -> None:
        while device.is_behind():
            device.apply(feed.sync(device.inbox, device.resume, WAIT_S))

    def send(ids: list[str]) -> None:
        for id in ids:
            cassandra_log.send(client, INBOXES, id, "hello")

    threads = ThreadPoolExecutor(len(INBOXES) + len(WRITERS))
    devices = threads.map(sync, map(Device, INBOXES))
    list(threads.map(send, map(ids_of, WRITERS)))
    send(["last"])
    list(devices)
    try:
        client.write("refused", store_refused)
    except InvalidRequest:
        return
    sys.exit("a refused insert was acknowledged")


async def run_async(client: seqsvr.asyncio.Client) -> None:
    feed = client.feed(cassandra_log.read)

    async def sync(device: Device) -> None:
        while device.is_behind():
            device.apply(await feed.sync(device.inbox, device.resume, WAIT_S))

    async def send(ids: list[str]) -> None:
        for id in ids:
            await cassandra_log.send(client, INBOXES, id, "hello")

    async with client:
        devices = asyncio.gather(*map(sync, map(Device, INBOXES)))
        await asyncio.gather(*map(send, map(ids_of, WRITERS)))
        await send(["last"])
        await devices
        try:
            await client.write("refused", store_refused)
        except InvalidRequest:
            return
    sys.exit("a refused insert was acknowledged")


with cassandra_log.cluster:
    if MODE == "asyncio":
        asyncio.run(
            run_async(seqsvr.asyncio.Client(redis.asyncio.from_url(os.environ["SEQSVR_URL"])))
        )
    else:
        with seqsvr.Client(redis.from_url(os.environ["SEQSVR_URL"])) as client:
            run_blocking(client)
