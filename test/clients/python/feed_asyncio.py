"""Runs the requests of feed/driver.ts with the client for asyncio."""

import asyncio
import json
import os
import sys
from contextlib import closing, nullcontext

import redis.asyncio
from feed import caller, cursors_of, options_of, parse_answer, say, say_error, say_page, warnings

import seqsvr

client = seqsvr.asyncio.Client(redis.asyncio.Redis.from_url(os.environ["SEQSVR_URL"]))
feeds: dict[str, seqsvr.asyncio.Feed] = {}
replies: dict[str, asyncio.Event] = {}


async def ask(port: int, request: str) -> str | list[str]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(f"{request}\n".encode())
        answer = asyncio.create_task(reader.read())
        try:
            return parse_answer(request, await asyncio.shield(answer))
        finally:
            await answer  # The table cannot cancel a query, so the callback lasts as long as it.


async def run(call_id: str, verb: str, args: list[str]) -> None:
    feed = feeds[args[0]]
    caller.set(args[3])
    try:
        if verb == "sync":
            async with client.transaction(nullcontext()) if args[5] == "true" else nullcontext():
                say_page(call_id, await feed.sync(args[1], args[2], int(args[4]) / 1000))
        elif verb == "present":
            say(call_id, "result", await feed.present(args[1]))
        elif verb == "syncMany":
            async with client.transaction(nullcontext()) if args[5] == "true" else nullcontext():
                say(call_id, "result", json.dumps(await feed.sync_many(cursors_of(args))))
        else:
            async for page in feed.follow(args[1], args[2]):
                replies[call_id] = asyncio.Event()
                say_page(call_id, page)
                await replies[call_id].wait()
    except (OSError, seqsvr.SeqError) as error:
        say_error(call_id, error)


async def main() -> None:
    tasks = {}
    while line := await asyncio.to_thread(sys.stdin.readline):
        call_id, verb, *args = line.split()
        if verb == "feed":
            feeds[call_id] = client.feed(**options_of(call_id, args, ask))
            warnings.call_id = call_id
            say(call_id, "ok")
        elif verb == "close":
            feeds[args[0]].close()
            await client.write("other", str)
            say(call_id, "ok")
        elif verb == "reply":
            replies[call_id].set()
        elif verb == "hangUp":
            tasks.pop(call_id).cancel()
        else:
            tasks[call_id] = asyncio.create_task(run(call_id, verb, args))


asyncio.run(main())
