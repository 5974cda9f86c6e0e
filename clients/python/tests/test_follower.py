import asyncio
import multiprocessing
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import Queue

import pytest
from support import LIMIT_S, SILENCE, fail, until

import seqsvr


@pytest.fixture
def follower(client):
    with seqsvr.Follower(client, workers=1) as follower:
        yield follower


def listen(follower, counter="a", cursor=0, read=None):
    """Returns a function that waits for the reader's next range or error."""
    news = Queue()
    follower.add(counter, cursor, read or news.put, on_error=news.put)
    return lambda: news.get(timeout=LIMIT_S)


def test_devices_follow_one_counter_with_their_own_cursors(gateway, follower):
    gateway.state = "5 5"
    phone, laptop = listen(follower, cursor=0), listen(follower, cursor=3)
    tablet = follower.add("a", 4, len)
    assert (phone(), laptop()) == ((0, 5, 5), (3, 5, 5))
    follower.remove(tablet)
    gateway.publish("6 6")
    assert phone() == laptop() == (5, 6, 6)
    assert gateway.got["UNSUBSCRIBE"] == []


def test_follower_subscribes_again_after_a_disconnect(gateway, follower, caplog):
    take = listen(follower)
    assert take() == (0, 1, 1)
    gateway.state = "2 2"
    gateway.hang_up()
    assert take() == (1, 2, 2)
    assert "the follower has no connection, and will retry" in caplog.text


def test_closed_follower_does_not_warn_of_a_lost_connection(gateway, follower, caplog):
    gateway.script["INFO"] = [SILENCE]
    earlier_threads = set(threading.enumerate())
    listen(follower)
    until(lambda: gateway.got["INFO"])
    follower.close()
    gateway.hang_up()
    until(lambda: set(threading.enumerate()) <= earlier_threads)
    assert caplog.messages == []


def test_full_port_gets_few_retries_and_all_channels_resume_with_room(gateway, follower, caplog):
    gateway.state = "error RESOURCE_EXHAUSTED the port is full"
    takes = [listen(follower, uid) for uid in range(2000)]
    until(lambda: len(gateway.got["PING"]) >= 2)
    asked_count = sum(map(len, gateway.got["SUBSCRIBE"]))
    assert asked_count <= len(takes) + 16 * len(gateway.got["PING"])
    gateway.state = "1 1"
    until(lambda: sum(map(len, gateway.got["SUBSCRIBE"])) >= 2 * len(takes))
    assert {take() for take in takes} == {(0, 1, 1)}
    assert caplog.text.count("channels wait for room") == len(caplog.records) == 1


def test_room_of_an_ended_channel_goes_to_the_oldest_that_waits(gateway, follower, monkeypatch):
    monkeypatch.setattr("seqsvr._subscriptions.PING_EVERY_S", 10 * LIMIT_S)
    readers = {name: follower.add(name, 0, len) for name in "abcd"}
    until(lambda: all(reader.cursor == 1 for reader in readers.values()))
    session = next(session for session in gateway.sessions if session.channels)
    for name in "bcd":
        session.send(["message", f"early:key:{name}", "error RESOURCE_EXHAUSTED the port is full"])
    session.send(["message", "early:key:a", "2 2"])
    until(lambda: readers["a"].cursor == 2)
    gateway.got["SUBSCRIBE"].clear()
    follower.remove(readers["b"])
    follower.remove(readers["a"])
    until(lambda: gateway.got["SUBSCRIBE"])
    assert gateway.got["SUBSCRIBE"][0] == ["early:key:c"]


@pytest.mark.parametrize(
    ("counter", "cursor", "code"),
    [
        ("\ud800", 0, "INVALID_ARGUMENT"),
        ("k" * 513, 0, "INVALID_ARGUMENT"),
        ("a", "5", "INVALID_ARGUMENT"),
        ("a", None, "INVALID_ARGUMENT"),
        ("a", 2**63, "OUT_OF_RANGE"),
    ],
)
def test_bad_input_ends_only_its_reader(follower, counter, cursor, code):
    assert listen(follower, counter, cursor)().code == code
    assert listen(follower)() == (0, 1, 1)


@pytest.mark.parametrize("error", [OSError(), SystemExit(), asyncio.CancelledError()])
def test_read_is_repeated_after_any_error(follower, error):
    ranges = []
    reads = [ranges.append, fail(error)]
    follower.add("", 0, print, on_error=fail(error))
    follower.add("a", 0, lambda new: reads.pop()(new))
    until(lambda: ranges == [(0, 1, 1)])


def test_read_is_repeated_after_its_future_has_failed(follower):
    ranges = []
    reads = [ranges.append, fail(OSError())]
    with ThreadPoolExecutor() as pool:
        follower.add("a", 0, lambda new: pool.submit(reads.pop(), new))
        until(lambda: ranges == [(0, 1, 1)])


def test_async_read_is_an_error(follower):
    with pytest.raises(TypeError, match="must not be async"):
        follower.add("a", 0, asyncio.sleep)
    assert isinstance(listen(follower, read=lambda new: asyncio.sleep(0))(), TypeError)


def test_refused_token_is_reported_and_a_later_reader_works(gateway, follower):
    gateway.script["SUBSCRIBE"] = [Exception("NOAUTH UNAUTHENTICATED: no token")]
    assert listen(follower)().code == "UNAUTHENTICATED"
    assert listen(follower)() == (0, 1, 1)


def test_readers_continue_when_no_further_thread_starts(client, monkeypatch):
    with seqsvr.Follower(client) as follower:
        started, released = threading.Event(), threading.Event()
        follower.add("a", 0, lambda new: started.set() or released.wait(LIMIT_S))
        assert started.wait(LIMIT_S)
        monkeypatch.setattr(threading.Thread, "start", fail(RuntimeError("no thread")))
        takes = [listen(follower) for _ in range(20)]
        released.set()
        assert [take() for take in takes] == [(0, 1, 1)] * 20


def test_reader_added_after_close_gets_an_error(follower):
    follower.close()
    assert listen(follower)().code == "CLOSED"


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_serves_new_readers_and_ends_inherited_ones(gateway, client, follower):
    errors = Queue()
    reader = follower.add("a", 0, len, on_error=errors.put)
    until(lambda: reader.cursor == 1)
    client.next("a")

    def in_child():
        assert errors.get(timeout=LIMIT_S).code == "CLOSED"
        assert listen(follower)() == (0, 1, 1)
        assert client.next("a") == 2

    child = multiprocessing.get_context("fork").Process(target=in_child, daemon=True)
    child.start()
    child.join(LIMIT_S)
    assert (child.exitcode, len(gateway.sessions)) == (0, 4)
    gateway.publish("2 2")
    until(lambda: reader.cursor == 2)
