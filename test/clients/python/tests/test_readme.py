"""Runs the code blocks of the library's README on a real cluster and PostgreSQL."""

import itertools
import json
import os
import queue
import re
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import django
import psycopg
import pytest
from django import test
from django.conf import settings
from django.db import connection as django_connection
from django.db import models
from django.db.transaction import atomic
from fastapi.testclient import TestClient
from sqlalchemy import text

import seqsvr

README = Path(__file__).parents[4] / "clients/python/README.md"
MARK = Path(__file__).parents[4] / "examples/fence/mark-postgresql.sql"
LIMIT_S = 30
MISSED = os.environ["MISSED_MESSAGE"]
WRITE_COUNT = 100
RERUN_COUNT = 10
SLOW_COMMITS = """
  CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN
      IF NEW.id LIKE 'conflict%' THEN RAISE serialization_failure; END IF;
      PERFORM pg_sleep(random() / 10);
      RETURN NEW;
    END $$;
  CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON messages
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay()"""

os.environ["DEVELOPMENT"] = "1"
POSTGRES = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(DEBUG=True, DATABASES={"default": POSTGRES})
django.setup()


class DjangoMessage(models.Model):
    id = models.TextField(primary_key=True)
    inbox = models.TextField()
    seq = models.BigIntegerField()
    body = models.TextField(null=True)

    class Meta:
        app_label = "readme"
        db_table = "messages"


def run_sections(*headings, **names):
    sections = dict(it.split("\n", 1) for it in re.split(r"(?m)^#+ ", README.read_text())[1:])
    names["__name__"] = __name__
    for heading in headings:
        for block in re.findall(r"```python\n(.*?)```", sections[heading], re.DOTALL):
            exec(block.replace("7078", os.environ["SEQSVR_PORT"]), names)
    return SimpleNamespace(**names)


def new_id():
    return uuid.uuid4().hex


@pytest.fixture(scope="module")
def page():
    page = run_sections("SQLAlchemy", "Flask", "Edits and deletes", "A late commit")
    page.Base.metadata.create_all(page.engine)
    with page.engine.begin() as connection:
        connection.execute(text(SLOW_COMMITS))
    return page


@pytest.fixture(scope="module", params=["Flask", "Flask-SQLAlchemy", "FastAPI", "Django"])
def send(request, page):
    """Yields a function that stores a message, and raises the application's error."""
    if request.param == "Django":
        recipe = run_sections("Django", Message=DjangoMessage)
        yield lambda inbox, key: recipe.send(inbox, key, "hello")
    elif request.param.startswith("Flask"):
        recipe = run_sections("SQLAlchemy", request.param)
        recipe.app.testing = True
        if request.param == "Flask-SQLAlchemy":
            # Every other request has already made a query, as for a login.
            has_login = itertools.cycle([True, None])
            session = recipe.db.session
            recipe.app.before_request(lambda: next(has_login) and session.get(recipe.Message, "-"))
        yield lambda inbox, key: int(recipe.app.test_client().post(f"/{inbox}/{key}").json["seq"])
    else:
        with TestClient(run_sections("SQLAlchemy", "FastAPI").app) as web:
            yield lambda inbox, key: int(web.post(f"/{inbox}/{key}", json="hello").json()["seq"])


def transaction(page):
    return page.client.transaction(page.Session.begin())


def sync(page, inbox, after):
    reply = page.app.test_client().get(f"/{inbox}?cursor={after}").json
    return int(reply["cursor"]), {row["id"]: row["body"] for row in reply["rows"]}


def test_first_examples(capsys):
    run_sections("seqsvr for Python", "High availability")
    assert capsys.readouterr().out == "['hello', 'again']\n"


def test_first_example_prints_both_records_when_run_again(capsys):
    for _ in range(RERUN_COUNT):
        run_sections("seqsvr for Python")
    assert capsys.readouterr().out == "['hello', 'again']\n" * RERUN_COUNT


def test_reader_misses_nothing_and_the_check_accepts_every_write(page, send):
    inbox, ids, cursor, received = new_id(), {new_id() for _ in range(WRITE_COUNT)}, 0, set()
    with ThreadPoolExecutor(6) as pool:
        sends = [pool.submit(send, inbox, key) for key in ids]
        while not all(it.done() for it in sends) or cursor < max(it.result() for it in sends):
            page.client.stable(inbox, cursor, wait_s=1)
            cursor, messages = sync(page, inbox, cursor)
            received.update(messages)
    assert received == ids, MISSED


def test_duplicate_key_keeps_its_error_and_does_not_hold_readers(page, send):
    inbox, key = new_id(), new_id()
    send(inbox, key)
    with pytest.raises(Exception, match="duplicate key") as caught:
        send(inbox, key)
    assert caught.typename == "IntegrityError"
    assert send(inbox, new_id()) == page.client.stable(inbox, 0) == 3


def test_serialization_failure_at_the_commit_does_not_hold_readers(page, send):
    inbox = new_id()
    with pytest.raises(Exception, match="serialization_failure"):
        send(inbox, "conflict")
    assert page.client.stable(inbox, 0) == 1


def test_messages_that_wait_for_an_index_build_roll_back_and_arrive_after_a_retry(page, send):
    inbox, ids = new_id(), [new_id() for _ in range(8)]
    with ThreadPoolExecutor(len(ids)) as pool, page.engine.begin() as migration:
        migration.execute(text("CREATE INDEX ON messages (inbox, seq)"))
        sends, cursor = [pool.submit(send, inbox, key) for key in ids], 0
        while cursor < len(ids):
            cursor = page.client.stable(inbox, cursor, wait_s=1)
    assert sync(page, inbox, 0) == (cursor, {}), MISSED
    assert {type(it.exception()) for it in sends} == {seqsvr.ExpiredError}
    for key in ids:
        send(inbox, key)
    assert set(sync(page, inbox, cursor)[1]) == set(ids), MISSED


def test_savepoint_is_flushed_and_frees_its_numbers_after_the_commit(page):
    inbox, key, client = new_id(), new_id(), page.client
    page.app.test_client().post(f"/{inbox}/{key}")
    with page.Session() as session, client.transaction(session.begin()):
        with (
            pytest.raises(Exception, match="duplicate"),
            client.transaction(session.begin_nested()),
        ):
            client.write(inbox, lambda seq: session.add(page.Message(id=key, inbox=inbox, seq=seq)))
        page.edit(session, inbox, key, "edited")
        assert client.stable(inbox, 0) == 1
    assert sync(page, inbox, 1) == (3, {key: "edited"})


def test_nested_flask_sqlalchemy_transaction_does_not_commit_the_outer_one(page):
    recipe, inbox = run_sections("SQLAlchemy", "Flask-SQLAlchemy"), new_id()
    with recipe.app.test_request_context():
        with pytest.raises(KeyError), recipe.client.transaction(recipe.begin()):
            recipe.send(inbox, new_id())
            raise KeyError
        recipe.send(inbox, inbox)
    assert sync(page, inbox, 0) == (2, {inbox: ""})


def test_session_or_connection_that_would_not_commit_is_refused(page):
    for wrong in page.Session(), page.engine.connect():
        with wrong, pytest.raises(TypeError, match="begin must be a transaction"):
            page.client.transaction(wrong)


def test_psycopg_connection_is_a_transaction(page):
    inbox, insert = new_id(), "INSERT INTO messages (id, inbox, seq) VALUES (%s, %s, %s)"
    with page.client.transaction(psycopg.connect()) as connection:
        page.client.write(inbox, lambda seq: connection.execute(insert, [inbox, inbox, seq]))
    assert sync(page, inbox, 0) == (1, {inbox: None}), MISSED


def test_django_needs_no_wrapper_to_hold_readers_until_the_commit(page):
    client, inbox = run_sections("Django", Message=DjangoMessage).client, new_id()

    def store(seq):
        DjangoMessage.objects.create(id=new_id(), inbox=inbox, seq=seq)

    for inner in atomic(), client.transaction(atomic()):
        with atomic():
            with inner:
                seq = client.write(inbox, store)
            assert client.stable(inbox, 0) < seq, MISSED
        assert client.stable(inbox, 0) == seq


@pytest.mark.parametrize("inbox_count", [1, WRITE_COUNT])
def test_check_rejects_every_write_without_a_scope(page, inbox_count):
    def is_rejected(inbox):
        with suppress(seqsvr.NotVisibleError), page.Session.begin() as session:
            row = page.insert(page.Message).values(id=new_id(), inbox=inbox)
            page.client.write(inbox, lambda seq: session.execute(row.values(seq=seq)))
            return False
        return True

    inboxes = [new_id() for _ in range(inbox_count)] * (WRITE_COUNT // inbox_count)
    with ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(is_rejected, inboxes)) == WRITE_COUNT


def test_django_check_does_not_use_the_connection_of_the_writer(page):
    recipe, inbox = run_sections("Django", Message=DjangoMessage), new_id()

    def store(seq):
        DjangoMessage.objects.create(id=new_id(), inbox=inbox, seq=seq)

    with pytest.raises(seqsvr.NotVisibleError, match="cannot"), recipe.client.transaction(atomic()):
        recipe.client.write(inbox, store, independent=True)


def test_overtaken_edit_and_delete_reach_a_device(page):
    inbox, key = new_id(), new_id()
    page.app.test_client().post(f"/{inbox}/{key}")

    def edit(body):
        with transaction(page) as session:
            page.edit(session, inbox, key, body)

    with transaction(page) as session, ThreadPoolExecutor() as pool:

        def execute_after_another_edit(statement):
            pool.submit(edit, "quick").result()
            assert pool.submit(sync, page, inbox, 0).result() == (1, {key: "quick"}), MISSED
            session.execute(statement)

        page.edit(SimpleNamespace(execute=execute_after_another_edit), inbox, key, "slow")
    assert sync(page, inbox, 2) == (3, {key: "slow"}), MISSED
    edit(None)
    assert sync(page, inbox, 3) == (4, {key: None}), MISSED
    edit("after the delete")
    assert sync(page, inbox, 4) == (5, {key: None})


def test_late_record_reaches_a_reader_that_has_passed_it(page):
    inbox, key = new_id(), new_id()

    @contextmanager
    def slow():
        with page.Session.begin() as session:
            yield session
            assert page.client.stable(inbox, 0, wait_s=60) == 1

    with (
        pytest.raises(seqsvr.LateCommitError) as caught,
        page.client.transaction(slow()) as session,
    ):
        page.client.write(
            inbox, lambda seq: session.add(page.Message(id=key, inbox=inbox, seq=seq))
        )
    for counter, _ in caught.value.late:
        page.renumber(counter, key)
    assert sync(page, inbox, 1) == (2, {key: None}), MISSED


@pytest.fixture
def marked(page):
    """Yields a connection, while the table has the mark and commits without a delay."""
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(MARK.read_text())
        admin.execute("CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq', '')")
        admin.execute("ALTER TABLE messages DISABLE TRIGGER at_commit")
        yield admin
        admin.execute("ALTER TABLE messages ENABLE TRIGGER at_commit")
        admin.execute("CALL seqsvr_mark.unprotect('inboxes', 'messages')")


@pytest.fixture
def site(marked, monkeypatch):
    monkeypatch.setattr(settings, "DEBUG", False)  # As under Django's test runner.
    site = run_sections("Django", "A sync view", Message=DjangoMessage)
    site.get = lambda inbox, **query: json.loads(
        site.sync(test.RequestFactory().get("/", query), inbox).content
    )
    with site.client:
        yield site


@pytest.fixture(params=["Django", "asyncio"])
def get_page(request, site):
    if request.param == "Django":
        yield site.get
    else:
        with TestClient(run_sections("SQLAlchemy", "FastAPI", "asyncio").app) as web:
            yield lambda inbox, **query: web.get(f"/{inbox}", params=query).json()


def test_sync_endpoint_returns_pages_and_raises_the_mark(marked, site, get_page):
    inbox, ids = new_id(), [new_id() for _ in range(501)]
    for key in ids:
        site.send(inbox, key, "hello")
    first = get_page(inbox)
    second = get_page(inbox, cursor=first["cursor"])
    assert [(it["cursor"], it["more"]) for it in (first, second)] == [("500", True), ("501", False)]
    assert [row["id"] for row in first["rows"] + second["rows"]] == ids, MISSED
    with pytest.raises(psycopg.errors.SerializationFailure):
        marked.execute("INSERT INTO messages (id, inbox, seq) VALUES ('late', %s, 501)", [inbox])


@pytest.mark.parametrize("cursor,status", [("abc", 400), ("-1", 400), ("1.5", 400), (10**15, 410)])
def test_sync_endpoints_blame_the_device_for_a_wrong_cursor(page, site, cursor, status):
    path = f"/inbox?cursor={cursor}"
    assert page.app.test_client().get(path).status_code == status
    assert site.sync(test.RequestFactory().get(path), "inbox").status_code == status
    with TestClient(run_sections("SQLAlchemy", "FastAPI", "asyncio").app) as web:
        assert web.get(path).status_code == status


def test_sync_view_works_in_a_test_case_without_another_connection(marked, site):
    inbox, result = new_id(), unittest.TestResult()

    class Case(test.TestCase):
        def runTest(self):
            sessions = sessions_of(marked)
            site.send(inbox, inbox, "hello")
            row = {"id": inbox, "inbox": inbox, "seq": 1, "body": "hello"}
            assert site.get(inbox) == {"rows": [row], "cursor": "1", "more": False}
            assert sessions_of(marked) <= sessions

    unittest.TestSuite([Case()]).run(result)
    assert (result.testsRun, result.errors, result.failures) == (1, [], [])


def sessions_of(admin):
    return set(admin.execute("SELECT pid FROM pg_stat_activity WHERE client_port IS NOT NULL"))


def test_follow_replaces_a_broken_connection_and_closes_an_idle_one(site, monkeypatch):
    monkeypatch.setitem(django_connection.settings_dict, "CONN_MAX_AGE", None)
    inbox, pages, errors, used = new_id(), queue.Queue(), [], []

    def read(*request):
        with django_connection.cursor() as cursor:
            used.append((threading.current_thread(), django_connection.connection))
            if len(used) == 1:
                cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")
        return site.read(*request)

    site.send(inbox, inbox, "hello")
    feed = site.client.feed(read, site.raise_marks, on_error=lambda error, id: errors.append(id))
    with feed.follow(inbox, None, pages.put):
        assert (len(pages.get(timeout=LIMIT_S).rows), errors) == (1, [inbox])
        for thread, connection in used:
            thread.join(LIMIT_S)
            assert connection.closed
