"""Checks what only the Python services have. services.suite.ts checks their common rules."""

import os
import socket
import subprocess
import sys
import uuid
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import httpx
import psycopg
import pytest
import redis

import seqsvr

EXAMPLES = Path(__file__).parents[4] / "examples"
MARK = EXAMPLES.parent / "mark/mark-postgresql.sql"
LIMIT_S = 60
PAGE_SIZE = 500
MISSED = os.environ["MISSED_MESSAGE"]
RELEASED_FASTAPI_TABLE = """
  CREATE TABLE messages (
    inbox varchar, id varchar, seq bigint NOT NULL, body varchar NOT NULL, PRIMARY KEY (inbox, id));
  CREATE INDEX messages_by_seq ON messages (inbox, seq)"""
GUNICORN = ["-m", "gunicorn", "--no-control-socket", "--bind=fd://{}"]
SERVERS = {
    "django": [*GUNICORN, "mysite.wsgi"],
    "flask": [*GUNICORN, "app:app"],
    "fastapi": ["-m", "uvicorn", "--fd={}", "main:app"],
}


def new_database():
    """Returns the environment of a service with an empty database."""
    name = f"example_{uuid.uuid4().hex}"
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(f"CREATE DATABASE {name}")
    database = {"PGDATABASE": name, "DATABASE_URL": f"postgresql:///{name}"}
    return {**os.environ, **database, "MARK": "1", "DEVELOPMENT": ""}


def run(example, env, *args):
    command = [sys.executable, "-B", *args]
    subprocess.run(command, cwd=EXAMPLES / example, env=env, check=True, timeout=LIMIT_S)


@pytest.fixture(scope="module", params=SERVERS)
def service(request):
    """Has an inbox of a page and a row. Django and FastAPI find it in the tables of 0.8.0."""
    example, env, inbox = request.param, new_database(), f"Ada-{uuid.uuid4().hex}"
    with ExitStack() as stack:
        admin = stack.enter_context(psycopg.connect(dbname=env["PGDATABASE"], autocommit=True))
        if example == "django":
            run(example, env, "manage.py", "migrate", "inbox", "0001")
        elif example == "fastapi":
            admin.execute(RELEASED_FASTAPI_TABLE)
        else:
            run(example, env, "-m", "flask", "create-tables")
            admin.execute("INSERT INTO users (name) VALUES (%s)", [inbox])
        id_column = "message_id" if example == "django" else "id"
        insert = f"INSERT INTO messages (inbox, {id_column}, seq, body) VALUES (%s, %s, %s, '')"
        with seqsvr.Client(redis.Redis(host="127.0.0.1", port=int(env["SEQSVR_PORT"]))) as client:
            for _ in range(PAGE_SIZE + 1):
                client.write(
                    f"inbox/{inbox}", lambda seq: admin.execute(insert, [inbox, f"m{seq}", seq])
                )
        if example == "django":
            run(example, env, "manage.py", "migrate")
        web = start(stack, example, env)
        web.get("/")  # FastAPI has now upgraded its tables.
        admin.execute(MARK.read_text())
        admin.execute("CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq', '')")
        yield SimpleNamespace(web=web, admin=admin, inbox=inbox, insert=insert)


def start(stack, example, env):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-B", *(it.format(listener.fileno()) for it in SERVERS[example])]
        server = subprocess.Popen(
            command, cwd=EXAMPLES / example, env=env, pass_fds=[listener.fileno()]
        )
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    stack.callback(server.wait, LIMIT_S)
    stack.callback(server.terminate)
    # A connection of its own for each request cannot race with the end of a keep-alive.
    options = {"headers": {"Connection": "close"}, "timeout": LIMIT_S, "trust_env": False}
    return stack.enter_context(httpx.Client(base_url=url, **options))


def test_existing_inbox_comes_in_pages_under_any_spelling_and_raises_the_mark(service):
    path = f"/sync/{service.inbox.lower()}"
    first = service.web.get(path).json()
    second = service.web.get(path, params={"resume": first["resume"]}).json()
    heads = [(it["resume"].split("~")[0], it["more"], it["reset"]) for it in (first, second)]
    assert heads == [("r500", True, True), ("r501", False, False)]
    received = [(row["id"], row["deleted"]) for row in first["rows"] + second["rows"]]
    assert received == [(f"m{seq}", False) for seq in range(1, 502)], MISSED
    assert (
        service.web.get(path, params={"resume": second["resume"], "wait": 0}).json()["rows"] == []
    )
    with pytest.raises(psycopg.errors.SerializationFailure):
        service.admin.execute(service.insert, [service.inbox, "late", 501])


@pytest.mark.parametrize(
    "fields",
    [
        '"id": "a"',
        '"id": "a", "body": "spam"',
        r'"id": "a", "body": "\u0000"',
        r'"id": "a", "body": "\ud800"',
        f'"id": "{"a" * 3000}", "body": "hello"',
    ],
    ids=["no body", "spam", "NUL", "surrogate", "long id"],
)
def test_message_that_cannot_be_stored_is_the_mistake_of_the_device(service, fields):
    user, headers = uuid.uuid4(), {"Content-Type": "application/json"}
    answer = service.web.post(f"/inboxes/{user}/messages", content=f"{{{fields}}}", headers=headers)
    assert answer.status_code in (400, 422)
    assert service.web.get(f"/sync/{user}").json()["rows"] == []


def test_query_of_a_missing_table_gets_503_without_the_text_of_the_error(service):
    service.admin.execute("ALTER TABLE messages RENAME TO hidden")
    try:
        answer = service.web.get(f"/sync/{service.inbox}")
    finally:
        service.admin.execute("ALTER TABLE hidden RENAME TO messages")
    assert (answer.status_code, answer.json()) == (503, {"error": "the sync failed, so try again"})


def test_django_has_a_migration_for_its_models_and_works_in_a_test_case():
    env = new_database()
    env["PYTHONPATH"] += f":{Path(__file__).parent}"
    run("django", env, "manage.py", "makemigrations", "--check", "--dry-run")
    run("django", env, "manage.py", "test", "django_case")
