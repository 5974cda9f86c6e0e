"""The blocking and the asyncio scope share their logic, so most rules are tested on one of them."""

import asyncio
import contextvars
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import redis.asyncio
from support import fail

import seqsvr
from seqsvr import LateCommitError, LateError, RolledBack
from seqsvr._limiter import Limiter


@pytest.fixture
def async_client(gateway):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


def test_outermost_scope_settles_writes_groups_and_reservations(gateway, client):
    with client.scope():
        client.write("a", str)
        assert client.scope(lambda _: client.write_many([7, 8], str)) == [2, 2]
        client.reserve("a").settle()
        client.write("a", str, independent=True)
        assert gateway.ended() == {4: "settled"}
    client.write("a", str)
    assert gateway.ended() == dict.fromkeys(range(1, 6), "settled")


def test_caught_error_leaves_the_numbers_of_its_save_or_scope_to_expire(gateway, client):
    with client.scope():
        with suppress(OSError):
            client.write("a", fail(OSError()))
        with suppress(OSError), client.scope():
            client.write("a", str)
            raise OSError
        client.write("a", str)
    assert gateway.ended() == {3: "settled"}


def test_rollback_cancels_a_failed_save_but_not_a_failed_inner_scope(gateway, client):
    with pytest.raises(RolledBack), client.scope():
        client.write("a", str)
        with suppress(KeyError):
            client.write("a", fail(KeyError()))
        with suppress(OSError), client.scope():
            client.write("a", str)
            raise OSError
        raise RolledBack
    assert gateway.ended() == {1: "cancelled", 2: "cancelled"}


@pytest.mark.parametrize("is_commit_known", [True, False])
def test_inner_rollback_cancels_only_after_the_outermost_commit(gateway, client, is_commit_known):
    with suppress(OSError), client.scope():
        with suppress(RolledBack):
            client.write("a", fail(RolledBack()))
        with suppress(RolledBack), client.scope():
            client.write("a", str)
            raise RolledBack
        assert gateway.ended() == {}
        if not is_commit_known:
            raise OSError
    assert gateway.ended() == ({1: "cancelled", 2: "cancelled"} if is_commit_known else {})


@pytest.mark.parametrize("independent", [False, True])
def test_rollback_cancels_only_where_it_was_first_raised(gateway, client, independent):
    with pytest.raises(RolledBack), client.scope():
        client.write("a", str)
        with client.scope():
            client.write("a", str)
            client.write("a", fail(RolledBack()), independent=independent)
    assert gateway.ended() == {3: "cancelled"}


@pytest.mark.parametrize("has_parent_failed", [False, True])
async def test_background_scope_waits_for_its_own_end(gateway, async_client, has_parent_failed):
    saved, committed = asyncio.Event(), asyncio.Event()

    async def background(_):
        await async_client.write("a", lambda seq: saved.set())
        await committed.wait()

    with suppress(OSError):
        async with async_client.scope():
            task = asyncio.create_task(async_client.scope(background))
            await saved.wait()
            if has_parent_failed:
                raise OSError
    assert gateway.ended() == {}
    committed.set()
    await task
    assert gateway.ended() == ({} if has_parent_failed else {1: "settled"})


async def test_write_that_outlives_its_scope_expires_with_a_warning(gateway, async_client, caplog):
    started, released = asyncio.Event(), asyncio.Event()

    async def background():
        await async_client.write("a", lambda seq: started.set() or released.wait())
        await async_client.write("a", str)
        await async_client.write("a", str, independent=True)
        await async_client.scope(lambda _: async_client.write("a", str))

    async with async_client.scope():
        task = asyncio.create_task(background())
        await started.wait()
    released.set()
    await task
    assert gateway.ended() == {3: "settled", 4: "settled"}
    assert caplog.text.count("outlived its scope") == 2


def test_explicit_scope_reaches_a_thread_and_overrides_the_inherited_one(gateway, client):
    scope = contextvars.Context().run(client.scope().__enter__)
    with client.scope(), ThreadPoolExecutor() as pool:
        client.write("a", lambda seq: client.write("b", str), scope=scope)
        pool.submit(client.write, "a", str, scope=scope).result()
    assert gateway.ended() == {}
    contextvars.Context().run(scope.__exit__, None, None, None)
    assert gateway.ended() == dict.fromkeys([1, 2, 3], "settled")


def test_late_save_runs_once_and_asks_for_a_rollback(gateway, client, expire):
    with client.scope(), pytest.raises(LateError, match="roll the transaction back") as caught:
        client.write("a", expire)
    assert not isinstance(caught.value, LateCommitError)
    assert (gateway.last, gateway.ended()) == (1, {})


@pytest.mark.parametrize("independent", [False, True])
def test_write_in_a_scope_never_waits_for_the_limiter(client, monkeypatch, independent):
    monkeypatch.setattr(Limiter, "is_limiting", True)
    monkeypatch.setattr(Limiter, "acquire", pytest.fail)
    assert client.scope(lambda _: client.write("a", str, independent=independent)) == 1


async def test_late_commit_settles_all_and_carries_numbers_and_result(gateway, async_client):
    async def work(_):
        await async_client.write_many([7, 8], str)
        await async_client.write("a", str)
        await async_client.write("a", str)
        return "order"

    gateway.script["SEQ.SETTLE"] = [["8"], ["a"]]
    with pytest.raises(LateCommitError, match="the transaction committed") as caught:
        await async_client.scope(work)
    error = pickle.loads(pickle.dumps(caught.value))
    assert (error.late, error.result, len(gateway.ended())) == ([(8, 1), ("a", 2)], "order", 3)


def test_write_beyond_the_limit_fails_before_it_reserves(gateway, client):
    with client.scope():
        for _ in range(10):
            client.scope(lambda _: client.write_many(range(1000), len))
        with pytest.raises(seqsvr.SeqError, match="at most 10000"), client.scope():
            client.write("a", pytest.fail)
    assert gateway.last == len(gateway.ended()) == 10


async def test_scope_settles_both_kinds_of_client_and_close_does_not(gateway, client, async_client):
    async with async_client.scope():
        await async_client.write("a", str)
        await asyncio.to_thread(client.write, "a", str)
        await async_client.aclose()
        client.close()
        assert gateway.ended() == {}
    assert gateway.ended() == {1: "settled", 2: "settled"}


def test_blocking_scope_settles_an_asyncio_write(gateway, client, async_client):
    with client.scope():
        asyncio.run(async_client.write("a", str))
        assert gateway.ended() == {}
    assert gateway.ended() == {1: "settled"}


@pytest.mark.parametrize("has_committed", [False, True])
async def test_cancelled_scope_settles_only_after_its_commit(gateway, async_client, has_committed):
    async def work(_):
        await async_client.write("a", str)
        asyncio.current_task().cancel()
        if not has_committed:
            await asyncio.Future()

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(async_client.scope(work))
    await async_client.aclose()
    assert len(gateway.ended()) == has_committed


@pytest.mark.parametrize(
    "misuse",
    [
        lambda client, scope: scope.__enter__(),
        lambda client, scope: client.scope(asyncio.sleep),
        lambda client, scope: client.write("a", str, scope="scope"),
        lambda client, scope: client.write("a", str, scope=client.scope()),
        lambda client, scope: client.write("a", str, scope=scope, independent=True),
    ],
)
def test_misuse_fails_before_it_reserves(gateway, client, misuse):
    with client.scope() as scope, pytest.raises(seqsvr.UsageError, match="must"):
        misuse(client, scope)
    assert gateway.last == 0
