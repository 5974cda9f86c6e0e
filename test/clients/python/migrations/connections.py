"""Calls seqsvr.mark with each kind of connection, on a table whose names need quotes."""

import os
from concurrent.futures import ThreadPoolExecutor

import django
import MySQLdb
import psycopg
import pymysql
from django.conf import settings
from django.db import connections
from sqlalchemy import create_engine

from seqsvr.mark import protect, unprotect

PORT, USER, NAME = (os.environ[f"DATABASE_{name}"] for name in ("PORT", "USER", "NAME"))
IS_POSTGRES = os.environ["PRODUCT"] == "PostgreSQL"
LOGIN = {"host": "127.0.0.1", "port": int(PORT), "user": USER}
TABLE, COUNTER = "It's é 100%s", "a'); -- :b"
NAMES = {"feed": "inboxes", "table": TABLE, "counter": COUNTER, "seq": "Seq"}
QUOTE = '"' if IS_POSTGRES else "`"
table, counter, seq = (f"{QUOTE}{name}{QUOTE}" for name in (TABLE, COUNTER, "Seq"))


def with_sqlalchemy(scheme):
    return create_engine(f"{scheme}://{USER}@127.0.0.1:{PORT}/{NAME}").connect()


def with_django(vendor):
    login = {"HOST": "127.0.0.1", "PORT": PORT, "USER": USER, "NAME": NAME}
    settings.configure(DATABASES={"default": {"ENGINE": f"django.db.backends.{vendor}", **login}})
    django.setup()
    connections["default"].inc_thread_sharing()
    return connections["default"]


if IS_POSTGRES:
    admin = psycopg.connect(**LOGIN, dbname=NAME, autocommit=True)
    tested = [
        psycopg.connect(**LOGIN, dbname=NAME),
        psycopg.connect(**LOGIN, dbname=NAME, autocommit=True),
        with_sqlalchemy("postgresql+psycopg"),
        with_django("postgresql"),
    ]
else:
    admin = pymysql.connect(**LOGIN, database=NAME, autocommit=True)
    tested = [
        pymysql.connect(**LOGIN, database=NAME),
        pymysql.connect(**LOGIN, database=NAME, cursorclass=pymysql.cursors.DictCursor),
        MySQLdb.connect(**LOGIN, database=NAME),
        with_sqlalchemy("mysql+pymysql"),
        with_django("mysql"),
    ]


def run(sql):
    with admin.cursor() as cursor:
        cursor.execute(sql)


def refusal_of(call, *arguments, **options):
    try:
        call(*arguments, **options)
    except Exception as error:
        return str(error)
    return "none"


def protect_and_commit(connection):
    protect(connection, **NAMES, ignored=["views"])
    connection.commit()


run(f"CREATE TABLE {table} ({counter} varchar(9), {seq} bigint, views int)")
with ThreadPoolExecutor(len(tested)) as threads:
    list(threads.map(protect_and_commit, tested))
LATE = f"INSERT INTO {table} VALUES ('ada', 1, 0)"
for connection in tested:
    protect_and_commit(connection)
    run(f"CALL seqsvr_mark{'.' if IS_POSTGRES else '_'}raise_inboxes('ada', 5)")
    assert "a reader has passed" in refusal_of(run, LATE)
    run(f"UPDATE {table} SET views = views + 1")
    unprotect(connection, feed="inboxes", table=TABLE)
    connection.commit()
    run(LATE)

missing = "\\'$seqsvr_mark$"
assert "has no column" in refusal_of(protect, admin, **{**NAMES, "counter": missing})
assert "must be a list" in refusal_of(protect, admin, **NAMES, ignored="views")
assert "needs a connection" in refusal_of(protect, object(), **NAMES)
# The refusal has released the lock.
protect_and_commit(tested[0])
print(f"passed with {len(tested)} connections")
