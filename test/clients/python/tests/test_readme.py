"""Runs the library's README and the recipes that it links to, on a real cluster and PostgreSQL.

services.suite.ts and test_examples.py run the whole services, of which this file uses only parts.
"""

import ast
import asyncio
import importlib
import itertools
import os
import queue
import re
import threading
import uuid
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated

import django
import fastapi
import psycopg
import pytest
import redis.asyncio
from django.conf import settings
from django.db import connection as django_connection
from django.db import models
from django.db.transaction import atomic
from fastapi.testclient import TestClient
from sqlalchemy import create_engine, insert, orm, select, text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

import seqsvr.asyncio

README = Path(__file__).parents[4] / "clients/python/README.md"
EXAMPLES = Path(__file__).parents[4] / "examples"
ENDPOINTS = Path(__file__).parents[4] / "docs/endpoints.md"
MARK = Path(__file__).parents[4] / "mark/mark-postgresql.sql"
SEQSVR_PORT = int(os.environ["SEQSVR_PORT"])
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
settings.configure(
    DEBUG=True,
    DATABASES={"default": POSTGRES},
    SEQSVR_URL=os.environ["SEQSVR_URL"],
    SEQSVR_NODES=None,
    SEQSVR_CHECKS_VISIBILITY=True,
)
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
    parts = re.split(r"(?m)^#+ (?=.+\n\n)", README.read_text())  # No blank line follows a comment.
    sections = dict(it.split("\n", 1) for it in parts[1:])
    names["__name__"] = __name__
    for heading in headings:
        for block in re.findall(r"```python\n(.*?)```", sections[heading], re.DOTALL):
            exec(block.replace("7078", str(SEQSVR_PORT)), names)
    return SimpleNamespace(**names)


def import_recipe(name):
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(EXAMPLES / "sqlalchemy")
        return importlib.import_module(name)


def run_definitions(file, *wanted, **names):
    """Runs some functions and assignments of a service, whose own tables these tests lack."""
    path, nodes = EXAMPLES / file, {}
    for node in ast.parse(path.read_text()).body:
        if isinstance(node, ast.Assign):
            nodes[ast.unparse(node.targets[0])] = node
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            nodes[node.name] = node
    exec(compile(ast.Module([nodes[name] for name in wanted]), path, "exec"), names)
    return SimpleNamespace(**names)


def run_django_recipe():
    """Runs the README's `send` with a new client of the Django service."""
    service = run_definitions(
        "django/inbox/apps.py",
        "is_visible",
        "seqsvr_redis",
        "client",
        apps=SimpleNamespace(get_model=lambda name: DjangoMessage),
        redis=redis,
        seqsvr=seqsvr,
        settings=settings,
    )
    return run_sections("Django", client=service.client, Message=DjangoMessage)


def new_async_client(**options):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(host="127.0.0.1", port=SEQSVR_PORT), **options)


def new_id():
    return uuid.uuid4().hex


@pytest.fixture(scope="module")
def page():
    tables, seq, messages = map(import_recipe, ["tables", "seq", "messages"])
    page = SimpleNamespace(**vars(tables) | vars(seq) | vars(messages))
    page.Base.metadata.create_all(page.engine)
    with page.engine.begin() as connection:
        connection.execute(text(SLOW_COMMITS))

    def read(inbox, after, limit):
        newer = select(page.Message).filter_by(inbox=inbox).where(page.Message.seq > after)
        with page.Session() as session:
            return session.scalars(newer.order_by("seq").limit(limit)).all()

    page.read, page.feed = read, page.client.feed(read)
    return page


@pytest.fixture(scope="module", params=["SQLAlchemy", "Flask-SQLAlchemy", "FastAPI", "Django"])
def send(request, page):
    """Yields a function that stores a message, and raises the application's error."""
    if request.param in ("SQLAlchemy", "Django"):
        recipe = page if request.param == "SQLAlchemy" else run_django_recipe()
        yield lambda inbox, key: recipe.send(inbox, key, "hello")
    elif request.param == "Flask-SQLAlchemy":
        recipe = import_recipe("flask_messages")
        has_login = itertools.cycle([True, False])

        def send_in_request(inbox, key):
            with recipe.app.test_request_context():
                if next(has_login):  # Every other request has already made a query.
                    recipe.db.session.get(recipe.Message, "-")
                return recipe.send(inbox, key, "hello")

        yield send_in_request
    else:
        with TestClient(new_fastapi_app(page)) as web:
            yield lambda inbox, key: web.post(f"/{inbox}/{key}").json()


def new_fastapi_app(page):
    app, client = fastapi.FastAPI(), new_async_client(is_visible=page.is_visible)
    recipe = run_definitions(
        "fastapi/main.py",
        "transaction",
        "Transaction",
        client=client,
        HAS_MARK=False,
        Session=async_sessionmaker(create_async_engine(page.URL)),
        Annotated=Annotated,
        AsyncIterator=AsyncIterator,
        AsyncSession=AsyncSession,
        Depends=fastapi.Depends,
    )

    @app.post("/{inbox}/{key}")
    async def send(inbox: str, key: str, session: recipe.Transaction):
        row = insert(page.Message).values(id=key, inbox=inbox)
        return await client.write(inbox, lambda seq: session.execute(row.values(seq=seq)))

    return app


def transaction(page):
    return page.client.transaction(page.Session.begin())


def sync(page, inbox, after):
    reply = page.feed.sync(inbox, seqsvr.resume_at(after))
    return int(reply.cursor), {row.id: row.body for row in reply.rows}


def test_first_examples(capsys):
    run_sections("seqsvr for Python", "High availability")
    assert capsys.readouterr().out == "['hello', 'again']\n"


def test_first_example_shows_no_row_of_another_inbox():
    page = run_sections("seqsvr for Python")
    other = new_id()
    page.client.advance(other, page.client.next("inbox/ada"))
    assert page.feed.sync(other, None).rows == []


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
    assert sync(page, inbox, 0)[1] == {}, MISSED
    assert {type(it.exception()) for it in sends} == {seqsvr.ExpiredError}
    for key in ids:
        send(inbox, key)
    assert set(sync(page, inbox, cursor)[1]) == set(ids), MISSED


def test_savepoint_is_flushed_and_frees_its_numbers_after_the_commit(page):
    inbox, key, client = new_id(), new_id(), page.client
    page.send(inbox, key, "")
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
    recipe, inbox = import_recipe("flask_messages"), new_id()
    with recipe.app.test_request_context():
        with pytest.raises(KeyError), recipe.client.transaction(recipe.begin()):
            recipe.send(inbox, new_id(), "")
            raise KeyError
        recipe.send(inbox, inbox, "")
    assert sync(page, inbox, 0) == (2, {inbox: ""})


def test_session_or_connection_that_would_not_commit_is_refused(page):
    for wrong in page.Session(), page.engine.connect():
        with wrong, pytest.raises(TypeError, match="begin must be a transaction"):
            page.client.transaction(wrong)


def test_psycopg_connection_is_a_transaction(page):
    inbox, statement = new_id(), "INSERT INTO messages (id, inbox, seq) VALUES (%s, %s, %s)"
    with page.client.transaction(psycopg.connect()) as connection:
        page.client.write(inbox, lambda seq: connection.execute(statement, [inbox, inbox, seq]))
    assert sync(page, inbox, 0) == (1, {inbox: None}), MISSED


def test_django_needs_no_wrapper_to_hold_readers_until_the_commit(page):
    client, inbox = run_django_recipe().client, new_id()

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
            row = insert(page.Message).values(id=new_id(), inbox=inbox)
            page.client.write(inbox, lambda seq: session.execute(row.values(seq=seq)))
            return False
        return True

    inboxes = [new_id() for _ in range(inbox_count)] * (WRITE_COUNT // inbox_count)
    with ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(is_rejected, inboxes)) == WRITE_COUNT


def test_django_check_does_not_use_the_connection_of_the_writer(page):
    recipe, inbox = run_django_recipe(), new_id()

    def store(seq):
        DjangoMessage.objects.create(id=new_id(), inbox=inbox, seq=seq)

    with pytest.raises(seqsvr.NotVisibleError, match="cannot"), recipe.client.transaction(atomic()):
        recipe.client.write(inbox, store, independent=True)


def test_overtaken_edit_and_delete_reach_a_device(page):
    inbox, key = new_id(), new_id()
    page.send(inbox, key, "")

    def edit(body):
        with transaction(page) as session:
            page.edit(session, inbox, key, body)

    with transaction(page) as session, ThreadPoolExecutor() as pool:

        def execute_after_another_edit(statement):
            pool.submit(edit, "quick").result()
            # The edit has taken the row of a recent number away, so the cursor waits.
            assert pool.submit(sync, page, inbox, 0).result() == (0, {key: "quick"}), MISSED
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
    """Runs the functions of the Django service's feed on this table."""
    monkeypatch.setattr(settings, "DEBUG", False)  # As under Django's test runner.
    monkeypatch.setattr(settings, "SEQSVR_CHECKS_VISIBILITY", False)
    names = vars(run_django_recipe()) | {"connection": django_connection}
    site = run_definitions("django/inbox/views.py", "read", "raise_marks", **names)
    with site.client:
        yield site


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


def test_feed_refuses_to_read_beside_an_open_session_of_flask_sqlalchemy(page):
    recipe, inbox = import_recipe("flask_messages"), new_id()
    session, feed = recipe.db.session, page.client.feed(page.read)
    page.send(inbox, inbox, "hello")
    feed.sync(inbox)
    with recipe.app.app_context():
        feed.sync(inbox)
        assert not session.registry.has()
        session.get(recipe.Message, "-")
        page.client.feed(page.read, shared=True).sync(inbox)
        session.close()
        assert len(feed.sync(inbox).rows) == 1
        session.get(recipe.Message, "-")
        with pytest.raises(TypeError, match=r"call db.session.close\(\)"):
            feed.sync(inbox)


def test_shared_read_cannot_use_the_session_of_a_flask_request(page):
    recipe = import_recipe("flask_messages")
    feed = page.client.feed(lambda *_: recipe.db.session.query(recipe.Message), shared=True)
    with recipe.app.app_context(), pytest.raises(RuntimeError, match="outside of application con"):
        feed.sync(new_id())


@pytest.fixture(scope="module")
def tenant_options(page):
    """Adds the manual's policy. Returns the engine's options for a role to which it applies."""
    (policy,) = re.findall(r"```sql\n([^`]*CREATE POLICY[^`]*)```", ENDPOINTS.read_text())
    with psycopg.connect() as admin:
        admin.execute(f"{policy} CREATE ROLE reader; GRANT SELECT ON messages TO reader")
    return {"connect_args": {"options": "-c role=reader"}, "pool_size": 1, "max_overflow": 0}


@pytest.fixture
def tenant_inbox(page, tenant_options):
    """Has one row of each tenant, whose body is the tenant's name."""
    inbox = new_id()
    for name in "ada", "bob":
        page.send(inbox, new_id(), name)
    with psycopg.connect() as admin:
        admin.execute("UPDATE messages SET tenant = body WHERE inbox = %s", [inbox])
    return inbox


def bodies_of(reply):
    return [row.body for row in reply.rows]


def test_blocking_feed_reads_as_its_tenant_and_fails_without_one(
    page, tenant_options, tenant_inbox, monkeypatch
):
    engine, pages, errors = create_engine(page.URL, **tenant_options), queue.Queue(), queue.Queue()
    recipe = import_recipe("tenants")
    monkeypatch.setattr(recipe, "Session", orm.sessionmaker(engine))
    feed = page.client.feed(recipe.read, on_error=lambda error, id: errors.put(error))
    for name in "ada", "bob":
        with recipe.as_tenant(name):
            assert bodies_of(feed.sync(tenant_inbox)) == [name]
            follow = feed.follow(tenant_inbox, 0, pages.put)
        with follow:
            assert bodies_of(pages.get(timeout=LIMIT_S)) == [name], MISSED
    with engine.connect() as connection:
        assert connection.scalar(text("SELECT current_setting('app.tenant')")) == ""
    with pytest.raises(LookupError, match="needs a tenant"):
        feed.sync(tenant_inbox)
    with feed.follow(tenant_inbox, 0, pages.put):
        assert isinstance(errors.get(timeout=LIMIT_S), LookupError)
    assert pages.empty(), MISSED


def test_asyncio_feed_reads_as_its_tenant_and_fails_without_one(
    page, tenant_options, tenant_inbox, monkeypatch
):
    engine = create_async_engine(page.URL, **tenant_options)
    recipe = import_recipe("tenants")
    monkeypatch.setattr(recipe, "AsyncSession", async_sessionmaker(engine))

    async def check():
        async with new_async_client() as client:
            errors = asyncio.Queue()
            feed = client.feed(recipe.read_async, on_error=lambda error, id: errors.put(error))
            for name in "ada", "bob":
                with recipe.as_tenant(name):
                    assert bodies_of(await feed.sync(tenant_inbox)) == [name]
                    follow = feed.follow(tenant_inbox)
                assert bodies_of(await anext(follow)) == [name], MISSED
            with pytest.raises(LookupError, match="needs a tenant"):
                await feed.sync(tenant_inbox)
            first = asyncio.create_task(anext(feed.follow(tenant_inbox), None))
            assert isinstance(await errors.get(), LookupError)
        assert await first is None, MISSED
        await engine.dispose()

    asyncio.run(asyncio.wait_for(check(), LIMIT_S))
