import asyncio
import contextvars
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
from support import LIMIT_S, eventually, fail, until

import seqsvr
from seqsvr._transport.blocking_io import BlockingIo
from seqsvr._visibility import RUNNING_MAX


def blocking(gateway, is_visible, **options):
    return seqsvr.Client(redis.Redis(**gateway.address), is_visible=is_visible, **options)


def asynchronous(gateway, is_visible):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address), is_visible=is_visible)


@pytest.mark.parametrize(
    "write",
    [
        lambda client: client.write(8, str),
        lambda client: client.write_many([7, 8], str),
        lambda client: client.reserve(8).settle(),
        lambda client: client.scope(lambda _: [client.write(uid, str) for uid in (7, 8)]),
    ],
)
def test_invisible_record_raises_and_nothing_is_settled(gateway, write):
    with pytest.raises(seqsvr.NotVisibleError, match=r"number \d of 8 .* outside client"):
        write(blocking(gateway, lambda counter, seq: counter == 7))
    assert gateway.ended() == {}


@pytest.mark.parametrize(
    ("check", "code"), [(fail(OSError()), "UNAVAILABLE"), (lambda *_: object(), "INVALID_ARGUMENT")]
)
def test_check_that_fails_or_returns_no_boolean_settles_nothing(gateway, check, code):
    with pytest.raises(seqsvr.NotVisibleError) as caught:
        blocking(gateway, check).write("a", str)
    assert (caught.value.code, gateway.ended()) == (code, {})


def test_duration_of_the_check_makes_no_record_late(gateway, expire):
    client = blocking(gateway, lambda *_: expire() or True)
    assert [client.write("a", str), client.scope(lambda _: client.write("a", str))] == [1, 2]


def test_hung_checks_time_out_and_occupy_a_limited_number_of_threads(gateway, monkeypatch):
    monkeypatch.setattr("seqsvr._visibility.CHECK_MAX_S", 0.2)
    released = threading.Event()
    client = blocking(gateway, lambda *_: released.wait(LIMIT_S), timeout_s=0.1)
    for text in ["no answer"] * RUNNING_MAX + ["still running"]:
        with pytest.raises(seqsvr.NotVisibleError, match=text):
            client.write("a", str, timeout_s=LIMIT_S)
    released.set()
    assert gateway.ended() == {}


def test_only_the_first_writer_in_the_queue_polls_for_a_free_slot(gateway, monkeypatch):
    released, sleepers, sleep = threading.Event(), [], BlockingIo.sleep

    def note_sleep(io, seconds):
        sleepers.append(threading.current_thread())
        return sleep(io, seconds)

    monkeypatch.setattr("seqsvr._visibility.CHECK_MAX_S", LIMIT_S)
    monkeypatch.setattr(BlockingIo, "sleep", note_sleep)
    client, count = blocking(gateway, lambda *_: released.wait(LIMIT_S)), 3 * RUNNING_MAX
    with ThreadPoolExecutor(count) as threads:
        writes = [threads.submit(client.write, uid, str) for uid in range(count)]
        until(lambda: len(gateway.got["SEQ.RESERVE"]) == count and len(sleepers) > 100)
        pollers = set(sleepers)
        released.set()
    assert len(pollers) == 1
    assert len([write.result() for write in writes]) == len(gateway.ended()) == count


async def test_hung_async_check_is_cancelled(gateway, monkeypatch):
    monkeypatch.setattr("seqsvr._visibility.CHECK_MAX_S", 0.05)
    query = asyncio.Future()
    with pytest.raises(seqsvr.NotVisibleError, match="no answer"):
        await asynchronous(gateway, lambda *_: query).write("a", str)
    await eventually(query.cancelled)


async def test_many_checks_take_turns_outside_the_context_of_the_writer(gateway):
    connection = contextvars.ContextVar("connection", default="other")
    connection.set("writer")

    async def is_visible(counter, seq):
        return connection.get() == "other"

    client = asynchronous(gateway, is_visible)
    await asyncio.gather(*(client.write("a", str) for _ in range(3 * RUNNING_MAX)))
    assert len(gateway.got["SEQ.SETTLE"]) == 3 * RUNNING_MAX
