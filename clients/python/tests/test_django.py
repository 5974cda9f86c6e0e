import contextlib
import inspect
import json
import sqlite3

import django
import pytest
import redis.asyncio
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.handlers.base import BaseHandler
from django.db import connection, transaction
from django.db.transaction import Atomic, atomic
from django.test import RequestFactory, TestCase
from support import fail, until

import seqsvr

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(DATABASES={"default": dict(SQLITE), "other": dict(SQLITE)}, USE_TZ=True)
django.setup()


@pytest.fixture
def settles(gateway):
    return gateway.got["SEQ.SETTLE"]


@pytest.mark.parametrize("inner", ["default", "other"])
def test_write_and_reservation_settle_after_the_outermost_commit(client, settles, inner):
    with atomic():
        with atomic(inner):
            assert client.write("a", atomic(lambda seq: None)) == 1
            client.reserve("a").settle()
        assert settles == []
    assert len(settles) == 2


def test_asyncio_write_under_async_to_sync_settles_after_the_commit(gateway, settles):
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))
    with atomic():
        async_to_sync(client.write)("a", str)
        assert settles == []
    assert len(settles) == 1


def test_write_under_atomic_requests_settles_after_the_view(client, settles, monkeypatch):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    view = BaseHandler().make_view_atomic(lambda: client.write("a", str) and len(settles))
    assert (view(), len(settles)) == (0, 1)


def test_scope_inside_a_transaction_waits_for_its_commit(gateway, client):
    with atomic():
        client.scope(lambda _: client.write("a", str))
        with contextlib.suppress(seqsvr.RolledBack), client.scope():
            client.write("a", fail(seqsvr.RolledBack()))
        assert gateway.ended() == {}
    assert gateway.ended() == {1: "settled", 2: "cancelled"}


def test_late_commit_around_a_scope_carries_its_result(client, expire):
    with pytest.raises(seqsvr.LateCommitError) as caught, atomic():
        client.scope(lambda _: client.write("a", str) and "order")
        expire()
    assert (caught.value.late, caught.value.result) == ([("a", 1)], "order")


def test_settle_in_a_commit_hook_is_immediate(client, settles):
    counts = []
    with atomic():
        transaction.on_commit(client.reserve("a").settle)
        transaction.on_commit(lambda: counts.append(len(settles)))
    assert counts == [1]


def test_visibility_check_runs_after_the_commit_and_raises_after_the_hooks(gateway, settles):
    calls = []
    client = seqsvr.Client(redis.Redis(**gateway.address), is_visible=lambda *it: calls.append(it))
    with pytest.raises(seqsvr.NotVisibleError), atomic():
        client.write("a", str)
        calls.append("commit")
        transaction.on_commit(lambda: calls.append("hook"))
    assert (calls, settles) == (["commit", ("a", 1), "hook"], [])


def test_write_saves_once_after_an_outage_longer_than_the_write_timeout(gateway, client, expire):
    gateway.script["SEQ.RESERVE"] = [lambda: expire() or Exception("LOADING UNAVAILABLE: down")]
    saved = []
    with atomic():
        client.write("a", saved.append)
    assert (saved, gateway.ended()) == ([2], {1: "cancelled", 2: "settled"})
    assert len({words[1] for words in gateway.got["SEQ.RESERVE"]}) == 2


def test_independent_write_settles_immediately(client, settles):
    with atomic():
        client.write("a", str, independent=True)
        assert len(settles) == 1


def test_rollback_neither_settles_nor_cancels(gateway, client, settles):
    with atomic():
        client.write("a", str)
        transaction.set_rollback(True)
    with atomic():
        pass
    assert settles == gateway.got["SEQ.CANCEL"] == []


def test_write_that_is_already_late_asks_for_a_rollback(gateway, client, expire):
    with pytest.raises(seqsvr.LateError, match="roll the transaction back") as caught, atomic():
        client.write("a", expire)
    assert not isinstance(caught.value, seqsvr.LateCommitError)
    assert (gateway.last, gateway.ended()) == (1, {})


def test_repeatable_write_that_is_already_late_saves_again_before_it_returns(client, expire):
    with atomic():
        assert client.write("a", lambda seq: seq == 1 and expire(), repeatable=True) == 2


def test_late_commit_raises_after_all_settles_and_hooks(client, settles, expire):
    calls = []
    with pytest.raises(seqsvr.LateError), atomic():
        client.write("a", calls.append)
        expire()
        client.write("b", calls.append)
        transaction.on_commit(lambda: calls.append("hook"))
    assert (calls, len(settles)) == ([1, 2, "hook"], 2)


@pytest.mark.parametrize("inner", ["default", "other"])
def test_late_commit_raises_although_an_inner_block_rolled_back(client, expire, inner):
    with pytest.raises(seqsvr.LateError), atomic():
        with contextlib.suppress(KeyError), atomic(inner):
            client.write("a", str)
            raise KeyError
        expire()


def test_write_settles_although_an_earlier_hook_fails(client, settles):
    with pytest.raises(KeyError), atomic():
        transaction.on_commit(fail(KeyError()))
        client.write("a", str)
    assert len(settles) == 1


def test_transaction_settles_before_slow_and_failing_hooks(gateway, client, expire):
    seen = []
    with pytest.raises(KeyError), client.transaction(atomic()):
        transaction.on_commit(lambda: seen.append(gateway.ended()))
        transaction.on_commit(lambda: client.feed(lambda *_: []).sync("a"))
        transaction.on_commit(expire)
        transaction.on_commit(lambda: client.write("a", str))
        transaction.on_commit(fail(KeyError()))
        client.write("a", str)
    assert (seen, gateway.ended()) == ([{1: "settled"}], {1: "settled", 2: "settled"})


@contextlib.contextmanager
def atomic_in_generator(commit):
    with atomic():
        yield
    commit()


class AtomicWithSecondCommit(Atomic):
    def __init__(self, commit):
        super().__init__(using=None, savepoint=True, durable=False)
        self.commit = commit

    def __exit__(self, *error):
        super().__exit__(*error)
        self.commit()


@pytest.mark.parametrize("begin", [atomic_in_generator, AtomicWithSecondCommit])
def test_transaction_waits_for_a_commit_after_that_of_django(client, settles, begin):
    counts = []
    with contextlib.closing(sqlite3.connect(":memory:")) as foreign:
        foreign.execute("CREATE TABLE records (seq)")
        with client.transaction(begin(lambda: counts.append(len(settles)) or foreign.commit())):
            client.write("a", lambda seq: foreign.execute("INSERT INTO records VALUES (?)", [seq]))
    assert (counts, len(settles)) == ([0], 1)


@pytest.mark.parametrize("begin", [atomic_in_generator, AtomicWithSecondCommit])
def test_numbers_expire_if_a_commit_after_that_of_django_fails(gateway, client, begin):
    with pytest.raises(OSError), client.transaction(begin(fail(OSError()))):
        client.write("a", str)
    assert gateway.ended() == {}


def test_subclass_that_ends_like_atomic_settles_before_the_hooks(client, settles):
    class DurableAtomic(Atomic):
        def __init__(self):
            super().__init__(using=None, savepoint=True, durable=True)

    counts = []
    with client.transaction(DurableAtomic()):
        transaction.on_commit(lambda: counts.append(len(settles)))
        client.write("a", str)
    assert counts == [1]


def test_failing_hook_does_not_hide_a_late_commit(gateway, client):
    gateway.script["SEQ.SETTLE"] = [["a"]]
    with pytest.raises(seqsvr.LateCommitError) as caught, client.transaction(atomic()):
        transaction.on_commit(fail(KeyError()))
        client.write("a", str)
    assert isinstance(caught.value.__cause__, KeyError)


@pytest.mark.parametrize("outer", ["default", "other", "scope"])
def test_transaction_waits_for_what_is_open_around_it(client, settles, outer):
    with client.scope() if outer == "scope" else atomic(outer):
        with client.transaction(atomic()):
            client.write("a", str)
        assert settles == []
    assert len(settles) == 1


def test_write_rejects_a_manual_transaction_unless_save_commits(client, settles):
    transaction.set_autocommit(False)
    try:
        connection.cursor().execute("BEGIN")
        with pytest.raises(TypeError, match="autocommit"):
            client.write("a", str)
        client.write("a", lambda seq: transaction.commit())
        assert len(settles) == 1
    finally:
        transaction.set_autocommit(True)


def test_follower_closes_a_broken_connection_before_it_reads_again(client):
    closed = []

    def read(new):
        # Django never closes an SQLite database in memory.
        connection.is_usable, connection.close = lambda: False, lambda: closed.append(True)
        connection.cursor().execute("SELECT 1" if closed else "broken")

    with seqsvr.Follower(client, workers=1) as follower:
        reader = follower.add("a", 0, read)
        until(lambda: reader.cursor == 1)


def test_feeds_refuse_an_atomic_block_and_say_what_to_do(gateway, client):
    other = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))
    for sync in client.feed(print).sync, async_to_sync(other.feed(print).sync):
        with atomic(), pytest.raises(seqsvr.UsageError, match="non_atomic_requests"):
            sync("a")


def test_shared_read_releases_the_connection_of_its_thread(client):
    released = []

    def read(*_):
        connection.close_if_unusable_or_obsolete = lambda: released.append(True)
        return []

    client.feed(read, shared=True).sync("a")
    assert released == [True]


def test_shared_reads_reuse_a_persistent_connection(client, monkeypatch):
    monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", None)
    monkeypatch.setattr("seqsvr._feed.threads.IDLE_MAX_S", 5)
    used = []

    def read(*_):
        connection.ensure_connection()
        used.append(connection.connection)
        return []

    feed = client.feed(read, shared=True)
    for _ in range(3):
        feed.sync("a")
    assert used == [used[0]] * 3


async def test_asyncio_follow_releases_the_connection_of_the_async_orm(gateway):
    released = []

    @sync_to_async
    def read(*_):
        connection.close_if_unusable_or_obsolete = lambda: released.append(True)
        return []

    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
        await anext(client.feed(read).follow("a"))
    await sync_to_async(delattr)(connection, "close_if_unusable_or_obsolete")
    assert released == [True]


class TestInsideTestCase(TestCase):
    @pytest.fixture(autouse=True)
    def _fixtures(self, gateway, client, settles):
        self.seqsvr, self.settles = client, settles
        self.async_seqsvr = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))

    def test_shared_feed_sees_the_rows_of_the_test(self):
        def read(id, after, limit):
            return connection.cursor().execute("SELECT seq FROM records").fetchall()

        connection.cursor().execute("CREATE TABLE records AS SELECT 1 AS seq")
        options = {"shared": True, "seq": lambda row: row[0]}
        async_feed = self.async_seqsvr.feed(sync_to_async(read), **options)
        for sync in self.seqsvr.feed(read, **options).sync, async_to_sync(async_feed.sync):
            assert sync("a").rows == [(1,)]
        feed = self.seqsvr.feed(read, **options)
        async_feed = self.async_seqsvr.feed(sync_to_async(read), **options)
        for sync_many in feed.sync_many, async_to_sync(async_feed.sync_many):
            assert sync_many({"a": 0}).pages[0].rows == [(1,)]

    def test_write_settles_immediately(self):
        with atomic():
            self.seqsvr.write("a", str)
        assert len(self.settles) == 1


def test_commit_retries_a_wrong_cluster_only_for_its_first_settle(gateway, client, settles):
    with atomic():
        for _ in range(10):
            client.write("a", str)
        gateway.info = "redis_version:7.0.0"
        gateway.hang_up()
    # A retried settle makes 12 attempts, and each of the others at most 2.
    assert settles == [] and len(gateway.got["INFO"]) < 40


@pytest.mark.parametrize("is_async", [False, True])
def test_endpoint_stays_outside_atomic_requests(gateway, client, monkeypatch, is_async):
    gateway.script["SEQ.STABLE"] = [[["a", 1, 1, 7, []]]] * 10
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    own = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) if is_async else client
    feed = own.feed(lambda id, after, limit: [{"seq": 1}][after:])
    endpoint = feed.endpoint(lambda _: seqsvr.Access("ada", "a"), lambda row, _: row)
    view = BaseHandler().make_view_atomic(endpoint.django)
    assert inspect.iscoroutinefunction(view) == is_async
    response = (async_to_sync(view) if is_async else view)(RequestFactory().get("/sync"))
    assert json.loads(response.content)["rows"] == [{"seq": 1}]
