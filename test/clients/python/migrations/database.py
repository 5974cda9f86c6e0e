import asyncio
import os

from manual import client, recipe
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

ADDRESS = "://{DATABASE_USER}@127.0.0.1:{DATABASE_PORT}/{DATABASE_NAME}".format(**os.environ)
engine = create_engine("postgresql+psycopg" + ADDRESS)
raise_marks = recipe("def raise_marks", engine=engine, text=text)


def send(connection, inbox, message_id):
    insert = text("INSERT INTO messages VALUES (:inbox, :id, :seq)")
    row = {"inbox": inbox, "id": message_id}
    return client.write(inbox, lambda seq: connection.execute(insert, {**row, "seq": seq}))


def read_on(connection, inbox, after, limit):
    select = text("SELECT * FROM messages WHERE inbox = :i AND seq > :a ORDER BY seq LIMIT :n")
    return connection.execute(select, {"i": inbox, "a": after, "n": limit}).all()


def read(*request):
    with engine.connect() as connection:
        return read_on(connection, *request)


def with_driver(work):
    """Runs a function with the driver under test, as Alembic's async template does."""

    async def run():
        own = create_async_engine(f"postgresql+{os.environ['DRIVER']}{ADDRESS}", poolclass=NullPool)
        async with own.connect() as connection:
            await connection.run_sync(work)

    asyncio.run(run())
