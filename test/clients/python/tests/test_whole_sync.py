"""Runs the program of docs/endpoints.md on a real cluster and PostgreSQL."""

import os
import re
import sys
import uuid
from pathlib import Path
from types import SimpleNamespace

import psycopg
from fastapi.testclient import TestClient

PAGE = (Path(__file__).parents[4] / "docs/endpoints.md").read_text()


def block_of(language):
    return re.search(f"```{language}\n(.*?)```", PAGE, re.DOTALL)[1]


async def user_of(request):
    return request.headers.get("user")


def test_program_syncs_edits_and_deletions_and_repeats_what_the_mark_rejects(monkeypatch):
    name, ada, names = f"whole_{uuid.uuid4().hex}", uuid.uuid4().hex, {}
    with psycopg.connect(autocommit=True) as admin:
        admin.execute(f"CREATE DATABASE {name}")
    monkeypatch.setenv("DATABASE_URL", f"postgresql:///{name}")
    monkeypatch.setitem(sys.modules, "login", SimpleNamespace(user_of=user_of))
    with psycopg.connect(dbname=name, autocommit=True) as db:
        db.execute(block_of("sql"))
        exec(block_of("python").replace("7078", os.environ["SEQSVR_PORT"]), names)
        with TestClient(names["app"]) as web:
            seq = web.portal.call(names["save"], ada, "a", "first")
            db.execute("CALL seqsvr_mark.raise_inboxes(%s, %s)", [ada, seq + 2])
            assert web.portal.call(names["save"], ada, "b", "first") > seq + 2
            first = web.get("/sync", headers={"user": ada}).json()
            for change in ("a", "edited"), ("b", None), ("b", "revived"):
                web.portal.call(names["save"], ada, *change)
            second = web.get(f"/sync?resume={first['resume']}", headers={"user": ada}).json()
            assert web.get("/sync").status_code == 403
            web.portal.call(names["client"].aclose)
            web.portal.call(names["engine"].dispose)
    assert [row["body"] for row in first["rows"]] == ["first", "first"]
    assert [(row["body"], row["deleted"]) for row in second["rows"]] == [
        ("edited", False),
        (None, True),
    ]
