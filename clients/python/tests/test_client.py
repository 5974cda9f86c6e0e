import asyncio
import pickle
import socket
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
import redis
from support import LIMIT_S, SILENCE, fail, until

import seqsvr

INVALID = Exception("REFUSED INVALID_ARGUMENT: no such uid")
LOADING = Exception("LOADING UNAVAILABLE: no owner")


@pytest.mark.parametrize(
    ("reply", "kind"),
    [
        ("REFUSED INVALID_ARGUMENT", redis.ResponseError),
        ("NOAUTH UNAUTHENTICATED", redis.AuthenticationError),
        ("NOPERM PERMISSION_DENIED", redis.exceptions.NoPermissionError),
    ],
)
def test_error_has_a_code_and_the_class_of_redis_py(gateway, client, reply, kind):
    gateway.script["SEQ.NEXT"] = [Exception(f"{reply}: text")]
    with pytest.raises(kind) as caught:
        client.next("a")
    assert isinstance(caught.value, seqsvr.SeqError)
    assert pickle.loads(pickle.dumps(caught.value)).code == reply.split()[1]


def test_next_resends_after_retryable_errors(gateway, client):
    gateway.script["SEQ.NEXT"] = [
        gateway.hang_up,
        LOADING,
        Exception("TRYAGAIN RESOURCE_EXHAUSTED: x"),
    ]
    assert client.next("a") == 1


@pytest.mark.parametrize("is_connected", [False, True])
def test_next_times_out_at_a_frozen_node_without_retries_of_redis_py(gateway, is_connected):
    client = seqsvr.Client(redis.Redis(**gateway.address, socket_timeout=None))
    if is_connected:
        client.next("a")
    gateway.is_frozen = True
    with pytest.raises(redis.TimeoutError) as caught:
        client.next("a", timeout_s=0.1)
    assert caught.value.code == "TIMEOUT"
    assert len(gateway.sessions) <= 2


def test_next_times_out_while_a_reply_trickles_in(gateway, client):
    ended = threading.Event()

    def trickle():
        until(lambda: ended.is_set() or gateway.sessions[0].request.sendall(b"+"))
        return SILENCE

    client.next("a")
    gateway.script["SEQ.NEXT"] = [trickle]
    with pytest.raises(redis.TimeoutError):
        client.next("a", timeout_s=0.5)
    ended.set()


def test_next_times_out_while_dns_hangs(client, monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: released.wait(LIMIT_S) and [])
    with pytest.raises(redis.TimeoutError):
        client.next("a", timeout_s=0.1)
    released.set()


@pytest.mark.parametrize("timeout_s", [0, -1, float("nan"), float("inf"), "1"])
def test_next_rejects_an_invalid_timeout(client, timeout_s):
    with pytest.raises(ValueError, match="timeout_s must"):
        client.next("a", timeout_s=timeout_s)


def test_clients_share_a_connection_and_use_a_subclass_of_redis(gateway):
    traced = []

    class Traced(redis.Redis):
        def execute_command(self, *words):
            traced.append(words[0])
            return super().execute_command(*words)

    connection = Traced(**gateway.address, protocol=3, decode_responses=True)
    assert [seqsvr.Client(connection).next("a") for _ in range(2)] == [1, 2]
    assert (traced, len(gateway.sessions)) == (["SEQ.BATCH"] * 2, 1)


def test_next_waits_for_a_connection_at_max_connections(gateway):
    pool = redis.BlockingConnectionPool(**gateway.address, max_connections=1)
    client = seqsvr.Client(redis.Redis(connection_pool=pool))
    gateway.script["SEQ.NEXT"] = [SILENCE]
    with ThreadPoolExecutor(20) as threads:
        first = threads.submit(client.next, "a")
        until(lambda: gateway.got["SEQ.NEXT"])
        others = [threads.submit(client.next, "a") for _ in range(19)]
        with pytest.raises(redis.TimeoutError, match="max_connections"):
            client.next("a", timeout_s=0.1)
        gateway.sessions[0].send([100])
        assert sorted(it.result() for it in [first, *others]) == [*range(1, 20), 100]
    assert len(gateway.sessions) == 1


def test_stable_never_goes_back_and_rejects_a_cursor_ahead(gateway, client):
    ahead = Exception("REFUSED OUT_OF_RANGE: ahead")
    gateway.script["SEQ.STABLE"] = [[["a", 9]], [], [["a", ahead]]]
    assert [client.stable("a", 5), client.stable("a", 5)] == [9, 5]
    with pytest.raises(seqsvr.CursorAheadError):
        client.stable("a", 5)


def test_write_saves_once_and_reports_a_late_commit_with_its_numbers(gateway, client):
    gateway.script["SEQ.SETTLE"], rounds = [["b"], ["7"]], []
    with pytest.raises(seqsvr.LateCommitError, match="do not repeat the write") as many:
        client.write_many(["a", "b"], rounds.append)
    with pytest.raises(seqsvr.LateCommitError) as one:
        client.write(7, rounds.append)
    assert rounds == [[1, 1], 2]
    assert (many.value.late, many.value.result) == ([("b", 1)], [1, 1])
    assert (one.value.late, one.value.result, one.value.retryable) == ([(7, 2)], 2, False)


def test_repeatable_write_renumbers_only_late_counters(gateway, client):
    gateway.script["SEQ.SETTLE"], rounds = [["b"]], []
    assert client.write_many(["a", "b"], rounds.append, repeatable=True) == [1, 2]
    assert rounds == [[1, 1], [1, 2]]


def test_write_logs_a_late_record_at_most_once_a_minute(gateway, client, caplog):
    client.write("a", str)
    assert caplog.messages == []
    for timeout_s in None, 5:
        gateway.script["SEQ.SETTLE"] = [["b"]]
        client.write_many(["a", "b"], str, repeatable=True, timeout_s=timeout_s)
    (message,) = caplog.messages
    assert message.startswith("a record of 'b' was late, so it is stored again")


@pytest.mark.parametrize("error", [seqsvr.RolledBack(), OSError(), StopIteration()])
def test_write_raises_the_error_of_save_and_cancels_only_a_rollback(gateway, client, error):
    with pytest.raises(type(error)) as caught:
        client.write("a", fail(error))
    assert caught.value is error
    assert len(gateway.got["SEQ.CANCEL"]) == isinstance(error, seqsvr.RolledBack)
    assert gateway.got["SEQ.SETTLE"] == []


@pytest.mark.parametrize(
    "save",
    [
        asyncio.sleep,
        lambda seq: (yield),
        lambda seq: asyncio.sleep(0),
        lambda seq: [asyncio.sleep(0)],
        lambda seq: (it for it in [seq]),
    ],
)
def test_write_rejects_a_save_that_has_not_run(gateway, client, save):
    with pytest.raises(TypeError, match="must"):
        client.write("a", save)
    assert gateway.got["SEQ.SETTLE"] == []


class AwaitableModel:
    def __await__(self):
        yield


def started_generator():
    rows = (row for row in [1, 2])
    next(rows)
    return rows


@pytest.mark.parametrize("result", [print, map(str, [1]), AwaitableModel(), started_generator()])
def test_write_rejects_a_result_whose_work_may_not_have_run(gateway, client, result):
    with pytest.raises(TypeError, match="a callback must"):
        client.write("a", lambda seq: result)
    assert gateway.ended() == {}


def test_reservation_without_time_is_replaced(gateway, client):
    gateway.script["SEQ.RESERVE"] = [["id.0:9", 9]]
    assert client.reserve("a").seq == 1
    assert gateway.ended() == {9: "cancelled"}


def test_write_raises_the_error_of_a_returned_future(client):
    with ThreadPoolExecutor() as pool, pytest.raises(KeyError):
        client.write("a", lambda seq: pool.submit(fail(KeyError())))


def test_write_cancels_a_future_that_never_starts(gateway, client):
    future = Future()
    with pytest.raises(seqsvr.SeqError, match="must finish"):
        client.write("a", lambda seq: future, timeout_s=2)
    assert future.cancelled()


def test_failed_group_write_cancels_by_its_id(gateway, client):
    gateway.script["SEQ.RESERVE"] = [INVALID]
    with pytest.raises(redis.ResponseError, match="no such uid"):
        client.write_many([7, 2**40], pytest.fail)
    assert gateway.got["SEQ.CANCEL"] == gateway.got["SEQ.RESERVE"]


def test_reserve_that_timed_out_is_cancelled_in_the_background(gateway, client):
    gateway.script["SEQ.RESERVE"] = [SILENCE] * 2
    with pytest.raises(redis.TimeoutError):
        client.reserve("a", timeout_s=0.1)
    until(lambda: gateway.got["SEQ.CANCEL"])


@pytest.mark.parametrize("cancel_reply", ["OK", INVALID])
def test_group_write_takes_a_new_id_after_a_cancel(gateway, client, cancel_reply):
    gateway.script.update({"SEQ.RESERVE": [LOADING], "SEQ.CANCEL": [cancel_reply]})
    client.write_many([7, 8], len)
    assert len({words[1] for words in gateway.got["SEQ.RESERVE"]}) == 2


def test_late_reservation_raises_and_is_not_cancelled_afterwards(gateway, client, expire):
    reservation = client.reserve("a")
    expire()
    with pytest.raises(seqsvr.LateError):
        reservation.settle()
    reservation.cancel()
    assert (reservation.remaining_s, gateway.got["SEQ.CANCEL"]) == (0, [])


def test_cancelled_reservation_cannot_be_settled(client):
    reservation = client.reserve("a")
    reservation.cancel()
    with pytest.raises(ValueError, match="cancelled"):
        reservation.settle()


def test_write_decides_lateness_by_its_own_clock_if_settle_fails(gateway, client, expire):
    gateway.script["SEQ.SETTLE"] = [LOADING] * 100
    assert client.write("a", str, timeout_s=2) == 1
    with pytest.raises(seqsvr.LateCommitError) as caught:
        client.write("a", expire, timeout_s=2)
    assert isinstance(caught.value.__cause__, redis.BusyLoadingError)
