"""Covers what is particular to Python. The scenarios of test/clients cover the rules of a feed."""

import asyncio
import gc
import json
import queue
import threading
import weakref
from collections import namedtuple
from concurrent.futures import Future
from contextvars import ContextVar
from decimal import Decimal
from types import SimpleNamespace
from uuid import UUID

import pytest
import redis.asyncio
from support import LIMIT_S, eventually, fail, until

import seqsvr

PAGE = {"rows": [{"seq": 1}], "cursor": "1", "more": False}
tenant = ContextVar("tenant", default=None)


def read(id, after, limit):
    return [{"seq": 1}][after:]


def feed_threads():
    return {it for it in threading.enumerate() if it.name == "seqsvr-feed"}


@pytest.fixture(autouse=True)
def _stable_at_one(gateway):
    gateway.script["SEQ.STABLE"] = [[["a", 1]]] * 10


@pytest.fixture
def async_client(gateway):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


def test_page_is_json(client):
    assert json.loads(json.dumps(client.feed(read).sync("a", None))) == PAGE


@pytest.mark.parametrize(
    "row", [{"seq": "1"}, SimpleNamespace(seq=Decimal(1)), namedtuple("Row", "id seq")(7, 1)]
)
def test_kinds_of_rows(client, row):
    assert client.feed(lambda *_: iter([row])).sync("a").rows == [row]


@pytest.mark.parametrize("result", [None, "", {}, [(1,)], [{"seq": 1.0}], [{"seq": True}]])
def test_invalid_result(client, result):
    with pytest.raises(ValueError, match="must"):
        client.feed(lambda *_: result).sync("a")


@pytest.mark.parametrize(
    ("id", "counter", "words", "encoded"),
    [
        ("42", None, ["key", "42"], "42"),
        (42, None, ["uid", "42"], "42"),
        (b"\0\xff", bytes.hex, ["key", "00ff"], {"hex": "00ff"}),
        (UUID(int=7), lambda id: id.int, ["uid", "7"], str(UUID(int=7))),
    ],
)
def test_kinds_of_ids(gateway, client, id, counter, words, encoded):
    batches = []
    client.feed(read, lambda batch: batches.append(json.loads(batch)) or "1", counter).sync(id)
    assert (gateway.got["SEQ.STABLE"][0][2:4], batches) == (words, [[[encoded, "1"]]])


@pytest.mark.parametrize(
    "args", [[None], [True], [UUID(int=7)], ["a", ""], ["a", 1.0], ["a", 0, 601]]
)
def test_invalid_sync_sends_nothing(gateway, client, args):
    with pytest.raises(ValueError, match="must"):
        client.feed(read).sync(*args)
    assert not gateway.got


def test_invalid_options(client):
    numbers = {"page_size": 0, "concurrency": 1001, "timeout_s": 0, "early": 1}
    for name, value in {**numbers, "seq": "seq", "raise_marks": asyncio.sleep}.items():
        with pytest.raises(seqsvr.SeqError, match=f"{name} must"):
            client.feed(read, **{name: value})


def test_lazy_read_runs_for_its_caller_and_a_raise_for_none(client):
    seen, pages, own = [], queue.Queue(), threading.current_thread()

    def note(result):
        seen.append((tenant.get(), threading.current_thread() is own))
        return result

    feed = client.feed(lambda *request: map(note, read(*request)), lambda _: note("1"))
    tenant.set("ada")
    feed.sync("a")
    feed.follow("a", 0, pages.put)
    pages.get(timeout=LIMIT_S)
    assert seen == [(None, False), ("ada", True), (None, False), ("ada", False)]


def test_blocked_devices_delay_no_other(client):
    feed, all_arrived, passed = client.feed(read, concurrency=1), threading.Barrier(40), []
    for _ in range(40):
        feed.follow("a", 0, lambda _: passed.append(all_arrived.wait(LIMIT_S)))
    until(lambda: len(passed) == 40)


def test_waiting_devices_share_a_thread_and_a_dropped_feed_keeps_nothing(client):
    pages, own_read = [], lambda *request: read(*request)
    feed, dropped = client.feed(own_read, lambda _: "1"), weakref.ref(own_read)
    follows = [feed.follow("a", 0, lambda it: pages.append(it) or Future()) for _ in range(300)]
    until(lambda: len(pages) == 300 and len(feed_threads()) == 1)
    while follows:
        follows.pop().close()
    del feed, own_read
    until(lambda: not feed_threads())
    gc.collect()
    assert dropped() is None


def test_page_comes_again_after_deliver_has_failed(client):
    pages, errors = queue.Queue(), []
    steps = [pages.put, fail(SystemExit()), fail(OSError())]
    feed = client.feed(read, on_error=lambda error, id: errors.append(id))
    feed.follow("a", 0, lambda page: steps.pop()(page))
    assert (pages.get(timeout=LIMIT_S), errors) == (PAGE, ["a", "a"])


def test_feed_works_again_after_its_client_was_closed(client):
    feed, pages = client.feed(read, lambda _: "1"), queue.Queue()
    for _ in range(2):
        with client:
            feed.follow("a", 0, pages.put)
            assert pages.get(timeout=LIMIT_S) == PAGE
    until(lambda: not feed_threads())


def test_next_event_loop_works_after_one_has_ended_during_a_raise(async_client):
    calls = []

    async def raise_marks(batch):
        calls.append(batch)
        return await asyncio.Future() if len(calls) == 1 else "1"

    async def leave():
        task = asyncio.create_task(feed.sync("a"))
        await eventually(lambda: calls)
        assert not task.done()

    feed = async_client.feed(read, raise_marks)
    asyncio.run(leave())
    assert asyncio.run(feed.sync("a")) == PAGE


@pytest.mark.parametrize("stage", ["read", "raise"])
async def test_cancelled_callers_affect_no_other_and_lose_no_page(async_client, stage):
    entered, released = asyncio.Event(), asyncio.Event()

    async def answer(name, result):
        if name == stage:
            entered.set()
            await released.wait()
        return result

    feed = async_client.feed(
        lambda *request: answer("read", read(*request)),
        lambda _: answer("raise", "1"),
        concurrency=1,
    )
    follows = [feed.follow("a") for _ in range(3)]
    running, queued, other = [asyncio.create_task(anext(it)) for it in follows]
    await entered.wait()
    running.cancel()
    queued.cancel()
    await asyncio.wait([running, queued])
    released.set()
    assert [await other, await anext(follows[0]), await anext(follows[1])] == [PAGE] * 3


async def test_read_that_hangs_is_cancelled_and_frees_its_place(async_client):
    hanging = asyncio.Future()
    results = [[], hanging]
    feed = async_client.feed(lambda *_: results.pop(), concurrency=1, timeout_s=0.5)
    with pytest.raises(seqsvr.SeqError, match="read did not return"):
        await feed.sync("a")
    assert ((await feed.sync("a")).cursor, hanging.cancelled()) == ("1", True)


async def test_break_unsubscribes_and_rows_may_be_an_async_iterable(gateway, async_client):
    async def rows():
        yield {"seq": 1}

    async for page in async_client.feed(lambda *_: rows()).follow("a"):
        assert page == PAGE
        break
    await eventually(lambda: gateway.got["UNSUBSCRIBE"])


async def test_closing_the_client_ends_follows_and_long_polls(gateway, async_client):
    feed = async_client.feed(read)
    poll = asyncio.create_task(feed.sync("a", 1, wait_s=600))
    await eventually(lambda: gateway.got["SUBSCRIBE"])
    follow = feed.follow("a")
    await async_client.aclose()
    with pytest.raises(seqsvr.SeqError, match="closed"):
        await poll
    assert await anext(follow, None) is None


async def test_cancelled_read_is_not_collected_before_it_frees_its_place(async_client):
    cleanups, entered = weakref.WeakSet(), asyncio.Event()

    async def hang(*request):
        try:
            entered.set()
            await asyncio.Future()
        finally:
            cleanups.add(cleanup := asyncio.Future())  # A stream also holds its reader weakly.
            await cleanup

    reads = [read, hang]
    feed = async_client.feed(lambda *request: reads.pop()(*request), concurrency=1)
    caller = asyncio.create_task(feed.sync("a"))
    await entered.wait()
    caller.cancel()
    del caller
    await eventually(lambda: cleanups)
    gc.collect()
    cleanups.pop().set_result(None)
    assert await feed.sync("a") == PAGE
