"""Runs `transaction` with the savepoints and cancellations of psycopg and SQLAlchemy."""

import asyncio
import os
import uuid
from contextlib import AsyncExitStack

import anyio
import psycopg
import pytest
import redis.asyncio
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import seqsvr

ADDRESS = {"host": "127.0.0.1", "port": int(os.environ["SEQSVR_PORT"])}
engine = create_engine("postgresql+psycopg://", poolclass=NullPool)
async_engine = create_async_engine("postgresql+psycopg://", poolclass=NullPool)
each_driver = pytest.mark.parametrize("driver", ["psycopg", "Connection", "Session"])


def calls_of(db):
    """Returns the functions that begin a transaction, begin a savepoint, and make a query."""
    if hasattr(db, "begin_nested"):
        return db.begin, db.begin_nested, lambda *_: db.execute(text("SELECT 1"))
    return lambda: db.transaction("named"), db.transaction, lambda *_: db.execute("SELECT 1")


async def with_async_driver(driver, check):
    async with AsyncExitStack() as stack:
        if driver == "psycopg":
            db = await psycopg.AsyncConnection.connect()
        else:
            db = AsyncSession(async_engine) if driver == "Session" else async_engine.connect()
        await stack.enter_async_context(db)
        async with seqsvr.asyncio.Client(redis.asyncio.Redis(**ADDRESS)) as client:
            await check(client, uuid.uuid4().hex, *calls_of(db))


@each_driver
def test_savepoint_needs_a_transaction_or_scope_around_it(driver):
    connect = {
        "psycopg": psycopg.connect,
        "Connection": engine.connect,
        "Session": lambda: Session(engine),
    }
    with connect[driver]() as db, seqsvr.Client(redis.Redis(**ADDRESS)) as client:
        key, (begin, savepoint, query) = uuid.uuid4().hex, calls_of(db)
        with client.transaction(begin()), client.transaction(savepoint()):
            client.write(key, query)
        query()
        with pytest.raises(TypeError, match="savepoint"), client.transaction(savepoint()):
            pytest.fail("the block ran")
        with client.scope():  # A test that never commits does this.
            with client.transaction(savepoint()):
                client.write(key, query)
            with pytest.raises(TypeError), client.transaction(savepoint(), independent=True):
                pytest.fail("the block ran")
            assert client.stable(key, 0) == 1
        assert client.stable(key, 0) == 2


@each_driver
def test_async_savepoint_needs_a_transaction_around_it(driver):
    async def check(client, key, begin, savepoint, query):
        async with client.transaction(begin()), client.transaction(savepoint()):
            await client.write(key, query)
        await query()
        with pytest.raises(TypeError, match="savepoint"):
            async with client.transaction(savepoint()):
                pytest.fail("the block ran")
        assert await client.write(key, query) == await client.stable(key, 0) == 2

    asyncio.run(with_async_driver(driver, check))


@each_driver
def test_request_that_anyio_cancels_frees_its_number_and_its_connection(driver):
    async def check(client, key, begin, _, query):
        with anyio.CancelScope() as request:
            async with client.transaction(begin()):
                await client.write(key, query)
                request.cancel()
                await anyio.sleep_forever()
        await client.aclose()  # It waits for the cancel.
        assert await client.stable(key, 0) == 1
        await query()

    asyncio.run(with_async_driver(driver, check))
