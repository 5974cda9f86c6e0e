"""Covers what is particular to Python. The scenarios of test/clients cover the rules of a feed."""

import asyncio
import gc
import json
import queue
import re
import signal
import threading
import weakref
from collections import namedtuple
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from decimal import Decimal
from types import SimpleNamespace
from uuid import UUID

import pytest
import redis.asyncio
from support import LIMIT_S, eventually, fail, until

import seqsvr
from seqsvr._feed.position import parse_position
from seqsvr._feed.sent_rows import SentRows
from seqsvr._feed.threads import Scheduler, Threads
from seqsvr._waiting import Latch

PAGE = {"rows": [{"seq": 1}], "cursor": "1", "resume": "r1~e8b7be43", "more": False}
tenant = ContextVar("tenant", default=None)


def read(id, after, limit):
    return [{"seq": 1}][after:]


def feed_threads():
    return {it for it in threading.enumerate() if it.name == "seqsvr-feed"}


@pytest.fixture(autouse=True)
def _stable_at_one(gateway):
    gateway.script["SEQ.STABLE"] = [[["a", 1, 1, 7, []]]] * 10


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
    with pytest.raises(ValueError, match="must") as caught:
        client.feed(lambda *_: result).sync("a")
    assert caught.value.argument is None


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
    client.feed(read, lambda batch: batches.append(json.loads(batch)) or "1,0", counter).sync(id)
    assert (gateway.got["SEQ.STABLE"][0][2:4], batches) == (
        words,
        [[[encoded, "1"], [encoded, "0"]]],
    )


@pytest.mark.parametrize(
    ("args", "argument"),
    [
        ([None], "id"),
        ([True], "id"),
        ([UUID(int=7)], None),  # The feed lacks a counter function.
        (["a", ""], "cursor"),
        (["a", 1.0], "cursor"),
        (["a", 0, 601], None),
    ],
)
def test_invalid_sync_sends_nothing(gateway, client, args, argument):
    with pytest.raises(ValueError, match="must") as caught:
        client.feed(read).sync(*args)
    assert (caught.value.argument, gateway.got) == (argument, {})


def test_follow_names_no_argument_for_a_wrong_query(client):
    errors = queue.Queue()
    client.feed(lambda *_: None).follow("a", 0, len, on_error=errors.put)
    error = errors.get(timeout=LIMIT_S)
    assert (error.code, error.argument) == ("INVALID_ARGUMENT", None)


def test_invalid_options(client):
    numbers = {"page_size": 0, "concurrency": 1001, "timeout_s": 0, "early": 1, "shared": 1}
    for name, value in {
        **numbers,
        "trust_settles": 1,
        "seq": "seq",
        "raise_marks": asyncio.sleep,
    }.items():
        with pytest.raises(seqsvr.SeqError, match=f"{name} must"):
            client.feed(read, **{name: value})


def test_lazy_read_runs_for_its_caller_and_a_raise_for_none(client):
    seen, pages, own = [], queue.Queue(), threading.current_thread()

    def note(result):
        seen.append((tenant.get(), threading.current_thread() is own))
        return result

    feed = client.feed(lambda *request: map(note, read(*request)), lambda _: note("1,0"))
    tenant.set("ada")
    feed.sync("a")
    feed.follow("a", 0, pages.put)
    pages.get(timeout=LIMIT_S)
    assert seen == [(None, False), ("ada", True), (None, False), ("ada", False)]


def test_shared_read_runs_in_neither_the_thread_nor_the_context_of_its_caller(client):
    seen, own = [], threading.current_thread()

    def note(row):
        seen.append((tenant.get(), threading.current_thread() is own))
        return row

    tenant.set("ada")
    assert client.feed(lambda *request: map(note, read(*request)), shared=True).sync("a") == PAGE
    assert seen == [(None, False)]


def test_shared_read_finds_no_thread_local_value_of_an_earlier_callback(client):
    local, seen = threading.local(), []

    def note(result):
        seen.append(vars(local).copy())
        local.session = "an old snapshot"
        return result

    feed = client.feed(lambda *request: note(read(*request)), lambda _: note("1,0"), shared=True)
    assert [feed.sync("a") for _ in range(3)] == [PAGE] * 3
    assert seen[1::2] == [{}] * 3  # Each read follows a raise.


@pytest.mark.parametrize("wrap", [lambda buffer: buffer, memoryview])
def test_shared_read_has_its_own_copy_of_a_mutable_id(client, wrap):
    id, ids = wrap(bytearray(b"ada")), []
    client.feed(lambda id, *_: ids.append(id) or [], counter=lambda _: "a", shared=True).sync(id)
    id[:] = b"bob"
    assert (ids, type(ids[0])) == ([b"ada"], type(id))


def test_message_to_the_long_polls_of_many_threads_makes_one_raise_and_one_read(gateway, client):
    gateway.script["SEQ.STABLE"], gateway.state, calls = [], "0 0", []
    feed = client.feed(
        lambda *request: calls.append("read") or read(*request),
        lambda _: calls.append("raise") or "1,0",
        shared=True,
    )
    with ThreadPoolExecutor(50) as threads:
        pages = [threads.submit(feed.sync, "a", 0, LIMIT_S) for _ in range(50)]
        until(lambda: len(feed._table.closed.wakers) == 50 and gateway.got["PING"])
        gateway.publish("1 1")
    assert ([page.result() for page in pages], calls) == ([PAGE] * 50, ["raise", "read"])


def test_sync_many_is_json_without_the_message_of_a_failure(gateway, client):
    gateway.script["SEQ.STABLE"] = [[["a", 1, 1, 7, []], ["b", 1, 1, 7, []]]]
    error = OSError("secret")
    feed = client.feed(lambda id, *rest: read(id, *rest) if id == "a" else fail(error)())
    result = feed.sync_many([("a", None), ("b", 0)])
    failure = {"id": "b", "code": "UNAVAILABLE", "argument": None}
    expected = {
        "pages": [{"id": "a", **PAGE}],
        "errors": [failure],
        "more": False,
        "partial": False,
    }
    assert (json.loads(json.dumps(result)), result.errors[0].error) == (expected, error)


@pytest.mark.parametrize("cursors", [None, "ab", ["ab"], [("a",)], [1]])
def test_sync_many_rejects_other_shapes(gateway, client, cursors):
    with pytest.raises(ValueError, match="must be a mapping") as caught:
        client.feed(read).sync_many(cursors)
    assert (caught.value.argument, gateway.got) == ("cursor", {})


def test_sync_many_keeps_malformed_counters_out_of_its_command(gateway, client):
    wrong = ["", "\ud800", -1, 2**64, None]
    result = client.feed(read).sync_many(dict.fromkeys(["a", *wrong]))
    assert {it.id: it.argument for it in result.errors} == dict.fromkeys(wrong, "id")
    assert gateway.got["SEQ.STABLE"] == [["EARLY", "WITHRECENT", "key", "a", "0", "0"]]


def test_sync_many_fails_as_a_whole_only_if_seqsvr_answers_for_no_id(gateway, client):
    denied, feed = Exception("NOPERM PERMISSION_DENIED: no"), client.feed(read)

    def reply():
        return [["7", 1, 1, 7, []]] if "uid" in gateway.got["SEQ.STABLE"][-1] else denied

    gateway.script["SEQ.STABLE"] = [reply] * 10
    result = feed.sync_many({"a": 0, 7: 0})
    assert [it.id for it in result.pages + result.errors] == [7, "a"]
    with pytest.raises(seqsvr.SeqError, match="PERMISSION_DENIED"):
        feed.sync_many({"a": 0, "b": 0})


def test_row_above_its_counter_fails_the_read_and_blames_no_argument(gateway, client):
    gateway.script["SEQ.STABLE"] = [[], [["42", Exception("REFUSED OUT_OF_RANGE: ahead")]]]
    with pytest.raises(seqsvr.SeqError, match=r"uid 42 stands at 0.* advance") as caught:
        client.feed(read).sync(42)
    assert (caught.value.code, caught.value.argument) == ("UNAVAILABLE", None)
    assert [words[-2] for words in gateway.got["SEQ.STABLE"]] == ["0", "1"]


def test_row_that_is_newer_than_the_answer_is_early(gateway, client):
    gateway.script["SEQ.STABLE"] = []
    assert client.feed(read).sync("a") == {**PAGE, "cursor": "0", "resume": "r0.0-1~e8b7be43"}


@pytest.mark.parametrize(("trust_settles", "resume"), [(False, "r1.1-2"), (True, "r4")])
def test_cursor_passes_a_recent_number_only_with_its_row(gateway, client, trust_settles, resume):
    gateway.script["SEQ.STABLE"] = [[["a", 4, 4, 7, [[1, 4, 1_000_000]]]]] * 2
    rows = [{"seq": seq} for seq in (1, 3, 4)]
    feed = client.feed(
        lambda _, after, limit: [it for it in rows if it["seq"] > after],
        trust_settles=trust_settles,
    )
    page = feed.sync("a")
    assert (page.rows, page.resume) == (rows, f"{resume}~e8b7be43")
    assert seqsvr.position_of(page.resume) == page.cursor
    assert feed.sync("a", resume).rows == []


def test_resume_takes_memory_by_its_length():
    sent = SentRows(parse_position("r0.0-5000.0-4998.1-1").early)
    assert sent.ranges == [(1, 9_998), (10_000, 10_000)]
    sent.add(9_999, 3)
    sent.drop_up_to(10)
    assert (sent.ranges, sent.count_above(9_998)) == ([(11, 10_000)], 4)


@pytest.mark.parametrize(
    "resume", ["r", "r1.", "r1.0-0", "r1\n", "r0.0-10001", f"r{2**63}", f"r{2**63 - 1}.0-1"]
)
def test_changed_resume_is_the_mistake_of_the_device(client, resume):
    with pytest.raises(ValueError, match="a resume must") as caught:
        client.feed(read).sync("a", resume)
    assert caught.value.argument == "cursor"


@pytest.mark.parametrize("rest", [[], [Exception("ERR text")], ["text"]])
def test_sync_rejects_an_answer_without_ranges(gateway, client, rest):
    gateway.script["SEQ.STABLE"] = [[["a", 1, 1, 7, *rest]]]
    with pytest.raises(seqsvr.SeqError, match="no ranges") as caught:
        client.feed(read).sync("a")
    assert (caught.value.code, caught.value.argument) == ("PROTOCOL", None)


async def test_batch_that_has_timed_out_is_not_split(async_client):
    batches = []
    feed = async_client.feed(read, lambda it: batches.append(it) or asyncio.Future(), timeout_s=0.5)
    for _ in range(2):  # The second round finds the ids free again.
        batches.clear()
        syncs = [feed.sync(id) for id in "abcde"]
        errors = await asyncio.gather(*syncs, return_exceptions=True)
        ids = [id for batch in batches for id, up_to in json.loads(batch) if up_to != "0"]
        assert "TIMEOUT" in {error.code for error in errors}
        assert re.search("raise_marks did not return.* pool", " ".join(map(str, errors)))
        assert len(ids) == len(set(ids))


def test_one_id_gets_half_of_the_raises_that_may_be_abandoned(gateway, client, monkeypatch):
    monkeypatch.setattr("seqsvr._feed.callback_queue.ABANDONED_MAX", 4)
    monkeypatch.setattr("seqsvr._feed.callback_queue.ABANDONED_PER_SLOT", 1)
    released, codes = threading.Event(), []
    feed = client.feed(read, lambda _: released.wait(LIMIT_S), timeout_s=0.2)
    for id in "aaabbc":
        with pytest.raises(seqsvr.SeqError) as caught:
            feed.sync(id)
        codes.append(caught.value.code)
    released.set()
    assert codes == ["TIMEOUT", "TIMEOUT", "RESOURCE_EXHAUSTED"] * 2


def test_waits_that_end_early_leave_no_timers_behind():
    scheduler, counts = Scheduler(), queue.Queue()

    async def wake(latch):
        latch.set(None)

    async def wait_often():
        scheduler.spawn(scheduler.wait(done := Latch(), LIMIT_S))
        for _ in range(100):
            scheduler.spawn(wake(latch := Latch()))
            await scheduler.wait(latch, 2 * LIMIT_S)
        counts.put(len(scheduler._timers))
        done.set(None)

    scheduler.spawn(wait_often())
    assert counts.get(timeout=LIMIT_S) <= 2


def test_calls_that_block_delay_no_other_and_stay_within_the_limit():
    threads, meeting = Threads(20), threading.Barrier(20, timeout=LIMIT_S)

    def meet():
        meeting.wait()
        return threading.current_thread()

    futures = [threads.submit(meet) for _ in range(60)]
    assert len({it.result(LIMIT_S) for it in futures}) == 20


def test_calls_that_follow_each_other_share_one_thread():
    threads = Threads(20)
    assert len({threads.submit(threading.current_thread).result(LIMIT_S) for _ in range(50)}) == 1


@pytest.mark.parametrize("shared", [False, True])
def test_closing_the_client_ends_follows_that_wait_for_their_devices(client, shared):
    before, feed, pages = feed_threads(), client.feed(read, shared=shared), []
    for deliver in lambda _: Future(), fail(OSError()), lambda _: None:
        feed.follow("a", 0, lambda it, deliver=deliver: pages.append(it) or deliver(it))
    until(lambda: len(pages) >= 3)
    client.close()
    until(lambda: feed_threads() <= before)


def test_shared_follows_get_their_own_pages_and_leave_nothing_behind(client):
    feed, pages = client.feed(read, shared=True), []
    follows = [feed.follow("a", 0, pages.append) for _ in range(20)]
    until(lambda: len(pages) == 20)
    assert pages == [PAGE] * 20
    assert len({id(it.rows) for it in pages}) == 20
    until(lambda: [len(it.members) for it in feed._open_groups.copy().values()] == [20])
    for follow in follows:
        follow.close()
    until(lambda: not feed._open_groups)


@pytest.mark.parametrize("shared", [False, True])
def test_follows_end_with_closed_even_if_the_client_is_closed_after_the_feed(client, shared):
    feed, pages, errors = client.feed(read, shared=shared), [], []
    for sent in None, Future():
        feed.follow("a", 0, lambda it, sent=sent: pages.append(it) or sent, on_error=errors.append)
    until(lambda: len(pages) == 2)
    feed.close()
    client.close()
    until(lambda: len(errors) == 2)
    assert [error.code for error in errors] == ["CLOSED"] * 2


def test_closing_a_feed_ends_a_sync_that_retries_in_an_outage(gateway, client):
    gateway.script["SEQ.STABLE"] = [Exception("TRYAGAIN UNAVAILABLE: no owner")] * 1000
    feed = client.feed(read)
    with ThreadPoolExecutor() as threads:
        poll = threads.submit(feed.sync, "a")
        until(lambda: gateway.got["SEQ.STABLE"])
        feed.close()
        assert poll.exception().code == "CLOSED"


async def test_signal_handler_may_close_a_feed(gateway, async_client):
    feed = async_client.feed(read)
    poll = asyncio.create_task(feed.sync("a", "r1", wait_s=600))
    await eventually(lambda: gateway.got["SUBSCRIBE"])
    previous = signal.signal(signal.SIGUSR1, lambda *_: feed.close())
    try:
        signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    with pytest.raises(seqsvr.SeqError, match="the feed is closed"):
        await poll


def test_blocked_devices_delay_no_other(client):
    feed, all_arrived, passed = client.feed(read, concurrency=1), threading.Barrier(40), []
    for _ in range(40):
        feed.follow("a", 0, lambda _: passed.append(all_arrived.wait(LIMIT_S)))
    until(lambda: len(passed) == 40)


def test_waiting_devices_share_a_thread_and_a_dropped_feed_keeps_nothing(client):
    pages, own_read = [], lambda *request: read(*request)
    feed, dropped = client.feed(own_read, lambda _: "1,0"), weakref.ref(own_read)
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
    feed, pages = client.feed(read, lambda _: "1,0"), queue.Queue()
    for _ in range(2):
        with client:
            feed.follow("a", 0, pages.put)
            assert pages.get(timeout=LIMIT_S) == PAGE
    until(lambda: not feed_threads())


def test_next_event_loop_works_after_one_has_ended_during_a_raise(async_client):
    calls = []

    async def raise_marks(batch):
        calls.append(batch)
        return await asyncio.Future() if len(calls) == 1 else "1,0"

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
        lambda _: answer("raise", "1,0"),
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


async def test_cancelled_device_does_not_cancel_a_shared_read(async_client):
    results = []

    def read_later(*request):
        results.append(asyncio.Future())
        return results[-1]

    feed = async_client.feed(read_later, shared=True)
    follows = [feed.follow("a") for _ in range(3)]
    first, *others = [asyncio.create_task(anext(it)) for it in follows]
    await eventually(lambda: results)
    first.cancel()
    await asyncio.wait([first])
    (result,) = results
    result.set_result(iter(read("a", 0, 1)))
    one, other = await asyncio.gather(*others)
    assert (one, other) == (PAGE, PAGE)
    assert one.rows is not other.rows and one.rows[0] is other.rows[0]


def test_event_loops_share_no_read(gateway, async_client):
    loops, released = [], threading.Event()

    async def read_later(id, after, limit):
        loops.append(asyncio.get_running_loop())
        await asyncio.to_thread(released.wait, LIMIT_S)
        return read(id, after, limit)

    feed = async_client.feed(read_later, shared=True, concurrency=1)
    with ThreadPoolExecutor(3) as threads:
        pages = [threads.submit(asyncio.run, feed.sync("a"))]
        until(lambda: loops)
        pages += [threads.submit(asyncio.run, feed.sync("a")) for _ in range(2)]
        try:
            until(lambda: len(feed._table.waiting_reads) == 2)
        finally:
            released.set()
    assert ([page.result() for page in pages], len(set(loops))) == ([PAGE] * 3, 3)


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
    poll = asyncio.create_task(feed.sync("a", "r1", wait_s=600))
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


@pytest.mark.parametrize("given", ["abc", "r1.x", -1])
def test_position_of_names_the_cursor_as_the_wrong_argument(given):
    with pytest.raises(seqsvr.SeqError) as caught:
        seqsvr.position_of(given)
    assert (caught.value.code, caught.value.argument) == ("INVALID_ARGUMENT", "cursor")


@pytest.mark.parametrize("id", ["123456789", 123456789, b"123456789"])
def test_resume_names_its_id_by_the_crc32_of_its_text_or_bytes(client, id):
    assert client.feed(read, counter=lambda _: "a").sync(id).resume == "r1~cbf43926"


def test_resume_at_turns_a_number_into_a_resume_and_keeps_a_resume():
    given = 42, "42", None, "r42.1-2"
    assert [seqsvr.resume_at(it) for it in given] == ["r42~v", "r42~v", "r0~v", "r42.1-2"]
