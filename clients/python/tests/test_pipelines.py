"""Covers the calls that wait for a connection."""

import asyncio
import functools
import random
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
import valkey.asyncio
from support import LASTS_S, LIMIT_S, SILENCE, eventually, until

import seqsvr.asyncio
from seqsvr._transport.async_io import AsyncIo
from seqsvr._transport.send_queue import PIPELINE_COMMANDS_MAX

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
        self.seen.append(int(uid))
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
def pipelines(monkeypatch):
    """Lists the commands of each pipeline by their uids."""
    sent, send = [], AsyncIo._send_pipeline

    def record(io, state, commands):
        sent.append([it.words[-2 if it.words[0] == "SEQ.STABLE" else -1] for it in commands])
        return send(io, state, commands)

    monkeypatch.setattr(AsyncIo, "_send_pipeline", record)
    return sent


@pytest.fixture(params=[redis.asyncio.Redis, valkey.asyncio.Valkey])
def connect(request, gateway):
    return lambda count: seqsvr.asyncio.Client(
        request.param(**gateway.address, max_connections=count, socket_timeout=1000)
    )


async def started(*calls):
    """Returns the tasks once each has a connection or waits for one."""
    tasks = [asyncio.create_task(call) for call in calls]
    await asyncio.sleep(0)
    return tasks


async def test_only_calls_that_would_wait_for_a_connection_share_one(connect, owner, pipelines):
    client, released, last = connect(2), owner.hold(1), PIPELINE_COMMANDS_MAX + 4
    first, *others = await started(*map(client.next, range(1, last + 1)))
    assert await asyncio.gather(*others) == list(range(2, last + 1))
    assert pipelines == [list(range(3, last - 1)), [last - 1, last]]
    released.set()
    assert await first == 1


async def test_pipeline_gives_each_caller_its_reply_or_error_as_it_is_read(
    connect, owner, pipelines
):
    client, released = connect(1), owner.hold(6)
    owner.fates |= {"2": refusal_of(2), "3": LOADING}
    tasks = await started(*map(client.next, [1, 2, 3, None, 5, 6]))
    with pytest.raises(redis.ResponseError, match="not 2"):
        await tasks[1]
    with pytest.raises(redis.DataError):
        await tasks[3]
    assert await tasks[4] == 5
    assert not tasks[5].done()
    released.set()
    assert [await tasks[2], await tasks[5]] == [3, 6]
    assert owner.seen == [1, 2, 3, 5, 6, 3]
    assert pipelines[0] == [2, 3, None, 5, 6]


async def test_broken_pipeline_keeps_its_replies_and_resends_the_other_commands_alone(
    connect, owner, pipelines
):
    client = connect(1)
    owner.fates["4"] = HANG_UP
    assert await asyncio.gather(*map(client.next, range(1, 8))) == list(range(1, 8))
    assert sorted(owner.seen) == [1, 2, 3, 4, 4, 5, 6, 7]
    assert pipelines[0] == [2, 3, 4, 5, 6, 7]
    assert {len(it) for it in pipelines[1:]} == {1}


async def test_caller_that_leaves_ends_only_its_own_command(connect, gateway, owner):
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


async def test_cancels_of_callers_that_left_are_resent_after_a_broken_pipeline(connect, owner):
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


async def test_pipeline_outlasts_the_deadline_of_its_first_caller(connect, owner):
    client, released = connect(1), owner.hold(2)
    await client.next(1)
    _, hasty, patient = await started(client.next(1), client.next(2, timeout_s=1), client.next(3))
    with pytest.raises(redis.TimeoutError):
        await hasty
    released.set()
    assert await patient == 3
    assert owner.seen.count(3) == 1


async def test_pipeline_answers_nobody_once_its_cluster_is_refused(connect, owner):
    client, released = connect(1), owner.hold(2)
    _, *tasks = await started(*(client.next(uid, timeout_s=1) for uid in (1, 2, 3)))
    await eventually(lambda: 2 in owner.seen or tasks[0].done())
    guard = client._commands.guard
    guard.conflict, guard.count_votes = "UNAVAILABLE: different clusters", lambda: None
    released.set()
    errors = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(it, redis.RedisError) for it in errors)


async def test_readers_leave_a_connection_to_writers_who_pass_their_queue(
    connect, owner, pipelines
):
    client, releases = connect(4), [owner.hold(uid) for uid in (1, 2, 3)]
    polls = await started(*(client.stable(uid, 0) for uid in range(1, 6)))
    assert await asyncio.gather(*map(client.next, [6, 7, 8])) == [6, 7, 8]
    assert pipelines == [[7, 8]]
    for released in releases:
        released.set()
    assert await asyncio.gather(*polls) == [1, 2, 3, 4, 5]
    assert pipelines == [[7, 8], ["4", "5"]]


async def test_readers_and_writers_take_turns_on_one_connection(connect, owner, pipelines):
    client, count = connect(1), 2 * PIPELINE_COMMANDS_MAX
    polls = [client.stable(uid, 0) for uid in range(100, 100 + count)]
    await asyncio.gather(client.next(1), *polls, *map(client.next, range(200, 200 + count)))
    assert [{int(uid) // 100 for uid in it} for it in pipelines] == [{1}, {2}, {1}, {2}]


def test_blocking_readers_leave_a_connection_to_writers(gateway, owner):
    client = seqsvr.Client(redis.Redis(**gateway.address, max_connections=4, socket_timeout=1000))
    releases = [owner.hold(uid) for uid in range(1, 9)]
    with ThreadPoolExecutor(8) as threads:
        polls = threads.map(lambda uid: client.stable(uid, 0), range(1, 9))
        until(lambda: len(owner.seen) >= 3)
        assert [client.next(uid) for uid in range(10, 30)] == list(range(10, 30))
        assert len(owner.seen) == 3 + 20
        for released in releases:
            released.set()
        assert list(polls) == list(range(1, 9))


@pytest.mark.parametrize("seed", range(3))
async def test_under_random_faults_each_caller_gets_its_own_reply_and_no_reservation_stays_open(
    connect, owner, pipelines, seed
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
    assert max(map(len, pipelines)) == PIPELINE_COMMANDS_MAX
