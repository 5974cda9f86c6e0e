"""Covers the calls that share a batch."""

import asyncio
import functools
import random
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
import valkey.asyncio
from support import LASTS_S, LIMIT_S, SILENCE, Slow, eventually, until

import seqsvr.asyncio
from seqsvr._transport import async_io, batcher
from seqsvr._transport.commands import RESEND_EVERY_S

LOADING = Exception("LOADING UNAVAILABLE: no owner")
HANG_UP = object()


def refusal_of(name):
    return Exception(f"REFUSED INVALID_ARGUMENT: not {name}")


class Owner:
    """Answers with the uid as its number, and keeps reservations as a node does."""

    def __init__(self, gateway):
        self.fates = {}
        """Replaces the first reply for a uid. An Event delays it, and a function precedes it."""
        self.seen = []
        self.is_open = {}
        self.lost_cancel_count = 0
        """This many of the next cancels break their connection."""
        self._gateway, self._usual = gateway, gateway.answer
        self._session = threading.local()
        gateway.answer = self._answer
        finish_request = gateway.finish_request

        def serve(connection, address):
            self._session.connection, self._session.is_closed = connection, False
            finish_request(connection, address)

        gateway.finish_request = serve

    def hold(self, uid):
        self.fates[str(uid)] = released = threading.Event()
        return released

    def _answer(self, command, words):
        if not command.startswith("SEQ."):
            return self._usual(command, words)
        if command == "SEQ.CANCEL" and self.lost_cancel_count and not self._session.is_closed:
            self.lost_cancel_count -= 1
            return self._hang_up()
        if command == "SEQ.CANCEL" and self._session.is_closed:
            return SILENCE
        if command in ("SEQ.SETTLE", "SEQ.CANCEL"):
            self.is_open[words[1] if words[0] == "ID" else words[0].split(".")[0]] = False
            return [] if command == "SEQ.SETTLE" else "OK"
        if self._session.is_closed:
            return SILENCE
        uid = words[-2] if command == "SEQ.STABLE" else words[-1]
        reply = [[uid, uid]] if command == "SEQ.STABLE" else uid
        if command == "SEQ.RESERVE":
            self.is_open.setdefault(words[1], True)
            reply = [f"{words[1]}.{LASTS_S * 1000}:{uid}", uid]
        self.seen.append(int(uid) if uid.isascii() else uid)
        fate = self.fates.pop(uid, reply)
        if isinstance(fate, threading.Event):
            return fate.wait(LIMIT_S) and reply
        if callable(fate):
            fate()
            return reply
        return self._hang_up() if fate is HANG_UP else fate

    def _hang_up(self):
        self._session.connection.shutdown(socket.SHUT_WR)
        self._session.is_closed = True
        return SILENCE


@pytest.fixture
def owner(gateway):
    return Owner(gateway)


@pytest.fixture
def batches(gateway):
    """Returns a function that lists the calls of each batch by their uids."""
    return lambda: [
        [int(it[-2 if "SEQ.STABLE" in it else -1]) for it in calls] for calls in gateway.batches
    ]


@pytest.fixture
def gathering(monkeypatch):
    """Makes a batch gather calls until an earlier one ends, however slowly the test runs."""
    monkeypatch.setattr(batcher, "GATHER_S", LIMIT_S)


@pytest.fixture
def late_timers(monkeypatch):
    """Lets a batch report its own error before its callers give up, however slowly it runs."""
    monkeypatch.setattr(async_io, "TIMER_SLACK_S", LIMIT_S)


@pytest.fixture(params=[redis.asyncio.Redis, valkey.asyncio.Valkey])
def connect(request, gateway):
    return lambda count: seqsvr.asyncio.Client(
        request.param(**gateway.address, max_connections=count, socket_timeout=1000)
    )


async def started(*calls):
    """Returns the tasks once each is in a batch."""
    tasks = [asyncio.create_task(call) for call in calls]
    await asyncio.sleep(0)
    return tasks


def join_in_order(threads, client, *calls):
    """Returns the futures of blocking calls once they wait in one batch."""
    futures, lane = [], client._io.lanes()[False]
    for call in calls:
        futures.append(threads.submit(call))
        until(lambda: lane._open and len(lane._open.calls) == len(futures))
    return futures


@pytest.fixture
def crowd(gateway, owner, gathering):
    """Yields a blocking client whose first batch is held, its threads, and the release."""
    client = seqsvr.Client(redis.Redis(**gateway.address, max_connections=1, socket_timeout=1000))
    released = owner.hold(1)
    with ThreadPoolExecutor(8) as threads:
        threads.submit(client.next, 1)
        until(lambda: owner.seen)
        yield client, threads, released
        released.set()


async def test_calls_do_not_wait_for_the_replies_to_earlier_batches(connect, owner, batches):
    client, releases = connect(10), [owner.hold(uid) for uid in (1, 2)]
    held = await started(client.next(1))
    await eventually(lambda: 1 in owner.seen)
    held += await started(client.next(2))
    await eventually(lambda: 2 in owner.seen)
    assert await asyncio.gather(*map(client.next, [3, 4, 5])) == [3, 4, 5]
    assert batches() == [[1], [2], [3, 4, 5]]
    for released in releases:
        released.set()
    assert await asyncio.gather(*held) == [1, 2]


async def test_batch_gives_each_caller_its_own_reply_or_error(connect, owner):
    client = connect(1)
    owner.fates |= {"2": refusal_of(2), "3": LOADING, "\ufffd": refusal_of("a uid")}
    tasks = await started(*map(client.next, [1, 2, 3, None, 5, b"\xff"]))
    first, refused, resent, unsent, fifth, binary = await asyncio.gather(
        *tasks, return_exceptions=True
    )
    assert [first, resent, fifth] == [1, 3, 5]
    assert str(refused).endswith("not 2") and str(binary).endswith("not a uid")
    driver = valkey if isinstance(client._io.pool(), valkey.asyncio.ConnectionPool) else redis
    assert isinstance(refused, driver.ResponseError) and refused.code == "INVALID_ARGUMENT"
    assert isinstance(unsent, driver.DataError)


def test_threads_share_a_batch_and_each_gets_its_own_reply_or_error(crowd, owner, batches):
    client, threads, released = crowd
    owner.fates["2"] = refusal_of(2)
    calls = [functools.partial(client.next, uid) for uid in (2, 3, 4)]
    refused, *others = join_in_order(threads, client, *calls)
    released.set()
    assert [it.result() for it in others] == [3, 4]
    assert str(refused.exception()).endswith("not 2")
    assert batches() == [[1], [2, 3, 4]]


def test_batch_outlasts_the_deadline_of_the_thread_that_began_it(crowd, owner):
    (client, threads, released), slow = crowd, owner.hold(2)
    hasty, patient = join_in_order(
        threads, client, lambda: client.next(2, timeout_s=2), lambda: client.next(3)
    )
    released.set()
    assert isinstance(hasty.exception(), redis.TimeoutError)
    slow.set()
    assert (patient.result(), owner.seen) == (3, [1, 2, 3])


def test_calls_are_resent_if_the_thread_that_sends_them_is_interrupted(crowd, monkeypatch):
    client, threads, released = crowd
    first, second = join_in_order(threads, client, lambda: client.next(2), lambda: client.next(3))
    route, errors = client._io.route, [OverflowError("a soft time limit")]

    def interrupted_once(limit_s):
        if errors:
            raise errors.pop()
        return route(limit_s)

    monkeypatch.setattr(client._io, "route", interrupted_once)
    released.set()
    assert isinstance(first.exception(), OverflowError)
    assert second.result() == 3


async def test_slow_owner_delays_only_its_own_call_which_is_not_repeated(connect, owner, batches):
    client, owner.fates["2"] = connect(1), (slow := Slow("2"))
    first, held, third = await started(*map(client.next, [1, 2, 3]))
    assert [await first, await third, await client.next(4)] == [1, 3, 4]
    await eventually(lambda: batches().count([2]) > 1)
    assert not held.done()
    slow.is_ready.set()
    assert (await held, owner.seen) == (2, [1, 2, 3, 4])


def test_receipt_goes_to_its_own_node_after_the_client_has_chosen_another(start_gateway):
    former, chosen, slow = start_gateway(), start_gateway(), Slow("7")
    former.script["SEQ.NEXT"], former.info = [slow], former.info + "seqsvr_primary:1\r\n"
    nodes = ["{host}:{port}".format(**it.address) for it in (former, chosen)]
    with seqsvr.Client(redis.Redis(), nodes=nodes) as client, ThreadPoolExecutor() as threads:
        held = threads.submit(client.next, "a")
        until(lambda: former.got["SEQ.NEXT"])
        former.info, chosen.info = chosen.info, former.info
        until(lambda: client.next("b") and chosen.got["SEQ.NEXT"])
        slow.is_ready.set()
        assert held.result() == 7


async def test_calls_are_resent_if_the_task_of_their_batch_is_cancelled_at_once(connect, owner):
    client, before = connect(1), asyncio.all_tasks()
    calls = await started(*map(client.next, [1, 2, 3]))
    for task in asyncio.all_tasks() - before - set(calls):
        if task.get_coro().__name__ == "_send_in_turn":
            task.cancel()
            break
    else:
        pytest.fail("the batch has no task")
    assert await asyncio.gather(*calls) == [1, 2, 3]


async def test_calls_of_a_broken_batch_are_resent(connect, owner, batches):
    client = connect(1)
    owner.fates["4"] = HANG_UP
    assert await asyncio.gather(*map(client.next, range(1, 6))) == list(range(1, 6))
    assert sorted(owner.seen) == [1, 2, 2, 3, 3, 4, 4, 5]
    assert batches()[:2] == [[1], [2, 3, 4, 5]]


async def test_calls_of_a_failed_batch_share_the_timer_before_their_resend(
    connect, owner, monkeypatch
):
    monkeypatch.setattr(batcher, "PAUSE_SHARE", 1)
    client, loop, pauses_s = connect(1), asyncio.get_running_loop(), []
    call_later = loop.call_later

    def noting_pauses(delay_s, *args, **options):
        if RESEND_EVERY_S / 2 < delay_s < 2 * RESEND_EVERY_S:
            pauses_s.append(delay_s)
        return call_later(delay_s, *args, **options)

    await client.next(1)
    monkeypatch.setattr(loop, "call_later", noting_pauses)
    owner.fates.update({str(uid): LOADING for uid in range(2, 50)})
    assert await asyncio.gather(*map(client.next, range(1, 50))) == list(range(1, 50))
    assert len(pauses_s) <= 1 < owner.seen.count(49)


async def test_one_item_of_a_reply_can_have_the_numbers_of_several_calls(connect, gateway):
    gateway.script["SEQ.BATCH"] = [["=1"], ["=2 3", "4", "=5"]]
    assert await asyncio.gather(*map(connect(1).next, "abcde")) == [1, 2, 3, 4, 5]


async def test_batch_is_limited_in_calls_and_bytes(connect, gateway):
    for key, count_max in ("a", batcher.BATCH_CALLS_MAX), ("a" * 512, 30):
        gateway.batches.clear()
        await asyncio.gather(*map(connect(1).next, [key] * (count_max + 10)))
        assert sorted(map(len, gateway.batches)) == [1, 9, count_max]


@pytest.mark.parametrize(
    ("reply", "text"),
    [(Exception("REFUSED unknown command 'SEQ.BATCH'"), "nodes of 0.13.0"), ([], "unexpected")],
)
def test_older_node_or_a_short_reply_fails_a_call_at_once(gateway, client, reply, text):
    gateway.script["SEQ.BATCH"] = [reply]
    with pytest.raises(seqsvr.SeqError, match=text) as caught:
        client.next("a")
    assert caught.value.code == "PROTOCOL"


@pytest.mark.usefixtures("gathering", "late_timers")
async def test_caller_that_leaves_ends_only_its_own_call(connect, gateway, owner):
    client, released = connect(1), owner.hold(2)
    _, sent, waiting, patient = await started(*map(client.next, [1, 2, 3, 4]))
    waiting.cancel()
    await eventually(lambda: 2 in owner.seen)
    sent.cancel()
    with pytest.raises(redis.TimeoutError, match="all max_connections stayed in use"):
        await client.next(5, timeout_s=0.05)
    released.set()
    assert await patient == 4
    assert await client.next(6) == 6
    assert (owner.seen, len(gateway.sessions)) == ([1, 2, 4, 6], 1)


async def test_cancels_of_callers_that_left_are_resent_after_a_broken_batch(connect, owner):
    client, released, owner.lost_cancel_count = connect(1), owner.hold(9), 1
    await started(client.next(1))
    writes = await started(*(client.write(uid, str) for uid in range(2, 10)))
    await eventually(lambda: 9 in owner.seen)
    for write in writes:
        write.cancel()
    released.set()
    await asyncio.wait(writes)
    await eventually(lambda: not any(owner.is_open.copy().values()))
    assert owner.lost_cancel_count == 0


def test_blocking_client_resends_the_cancel_of_a_failed_reserve(client, owner):
    owner.fates["1"], owner.lost_cancel_count = refusal_of(1), 1
    with pytest.raises(seqsvr.SeqError, match="not 1"):
        client.write(1, str)
    assert list(owner.is_open.values()) == [False]


def test_reservations_are_marked_as_independent(client, owner):
    client.write(1, str)
    assert [it[:10] for it in owner.is_open] == ["unordered-"]


async def test_batch_outlasts_the_deadline_of_its_first_caller(connect, owner):
    client, released = connect(1), owner.hold(2)
    await client.next(1)
    _, hasty, patient = await started(client.next(1), client.next(2, timeout_s=1), client.next(3))
    with pytest.raises(redis.TimeoutError):
        await hasty
    released.set()
    assert await patient == 3
    assert owner.seen.count(3) == 1


async def test_batch_answers_nobody_once_its_cluster_is_refused(connect, owner):
    client, released = connect(1), owner.hold(2)
    _, *tasks = await started(*(client.next(uid, timeout_s=1) for uid in (1, 2, 3)))
    await eventually(lambda: 2 in owner.seen or tasks[0].done())
    guard = client._commands.guard
    guard.conflict, guard.count_votes = "UNAVAILABLE: different clusters", lambda: None
    released.set()
    errors = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(it, redis.RedisError) for it in errors)


async def test_readers_leave_a_connection_to_writers_who_pass_their_queue(connect, owner):
    client, releases, polls = connect(4), [owner.hold(uid) for uid in (1, 2, 3)], []
    for uid in 1, 2, 3:
        polls += await started(client.stable(uid, 0))
        await eventually(lambda uid=uid: uid in owner.seen)
    polls += await started(client.stable(4, 0), client.stable(5, 0))
    for uid in range(10, 30):
        assert await client.next(uid) == uid
    assert 4 not in owner.seen
    for released in releases:
        released.set()
    assert await asyncio.gather(*polls) == [1, 2, 3, 4, 5]


async def test_rush_of_polls_has_few_batches_in_flight(connect, owner):
    client, uids = connect(20), range(1, 5_001)
    released = threading.Event()
    owner.fates = dict.fromkeys(map(str, uids), released)
    polls = await started(*(client.stable(uid, 0) for uid in uids))
    await eventually(lambda: len(owner.seen) > batcher.LARGE_BATCHES_MAX)
    for uid in range(9_000, 9_020):
        assert await client.next(uid) == uid
    assert len([it for it in owner.seen if it in uids]) == 1 + batcher.LARGE_BATCHES_MAX
    released.set()
    assert await asyncio.gather(*polls) == list(uids)


async def test_readers_and_writers_share_no_batch(connect, owner, batches):
    client, uids = connect(1), range(1, 10)
    await asyncio.gather(*(it for uid in uids for it in (client.stable(uid, 0), client.next(-uid))))
    assert sorted(batches()) == [list(range(-2, -10, -1)), [-1], [1], list(range(2, 10))]


def test_blocking_readers_leave_a_connection_to_writers(gateway, owner):
    client = seqsvr.Client(redis.Redis(**gateway.address, max_connections=4, socket_timeout=1000))
    releases = [owner.hold(uid) for uid in range(1, 9)]
    with ThreadPoolExecutor(8) as threads:
        polls = []
        for uid in range(1, 9):
            polls.append(threads.submit(client.stable, uid, 0))
            until(lambda uid=uid: len(owner.seen) >= min(uid, 3))
        assert [client.next(uid) for uid in range(10, 30)] == list(range(10, 30))
        assert len(owner.seen) == 3 + 20
        for released in releases:
            released.set()
        assert [it.result() for it in polls] == list(range(1, 9))


@pytest.mark.parametrize("seed", range(3))
async def test_under_random_faults_each_caller_gets_its_own_reply_and_no_reservation_stays_open(
    connect, gateway, owner, seed
):
    client, chance, loop = connect(4), random.Random(seed), asyncio.get_running_loop()
    calls = [client.next, lambda uid: client.stable(uid, 0), lambda uid: client.write(uid, str)]
    tasks, leaving = {}, set()
    for uid in range(1, 301):
        tasks[uid] = task = asyncio.create_task(chance.choice(calls)(uid))
        fault = chance.randrange(40)
        if fault < 5:
            owner.fates[str(uid)] = [HANG_UP, LOADING, LOADING, *[refusal_of(uid)] * 2][fault]
        elif fault < 9:
            leaving.add(uid)
            loop.call_later(chance.uniform(0, 0.05), task.cancel)
        elif fault < 13:
            leaving.add(uid)
            owner.fates[str(uid)] = functools.partial(loop.call_soon_threadsafe, task.cancel)
    await asyncio.wait(tasks.values())
    for uid, task in tasks.items():
        if task.cancelled():
            assert uid in leaving
        elif error := task.exception():
            assert str(error).endswith(f"not {uid}")
        else:
            assert task.result() == uid
    await eventually(lambda: not any(owner.is_open.copy().values()))
    assert max(map(len, gateway.batches)) > 16
