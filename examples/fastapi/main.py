"""An inbox service: it stores messages, and syncs them to devices."""

import asyncio
import logging
import os
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import FrameType
from typing import Annotated

import redis.asyncio
from database import QUERY_TIMEOUT_S, Message, Session, User, check_engine, engine, migrate
from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel
from sqlalchemy import bindparam, case, exc, exists, func, select, text, update
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.ext.asyncio import AsyncSession
from starlette.types import Scope

import seqsvr.asyncio

NAME_MAX_BYTES = 506  # A key has at most 512, and begins with "inbox/".
ID_MAX_BYTES = 2_000  # PostgreSQL limits an index entry to about 2,700.
HAS_MARK = bool(os.environ.get("MARK"))
# Change it after the database has lost commits, so that all devices start again.
DATABASE_VERSION = os.environ.get("DATABASE_VERSION", "")
RETRY = {"Retry-After": "1"}
USER_BY_NAME = select(User.name, User.is_active).where(
    func.lower(User.name) == func.lower(bindparam("name"))
)
log = logging.getLogger(__name__)


async def is_visible(counter: str, seq: int) -> bool:
    row = exists().where(Message.inbox == counter.removeprefix("inbox/"), Message.seq >= seq)
    async with check_engine.connect() as connection:
        return await connection.scalar(select(row))


seqsvr_redis = redis.asyncio.Redis.from_url(os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078"))
client = seqsvr.asyncio.Client(
    seqsvr_redis,
    nodes=os.environ.get("SEQSVR_NODES"),
    is_visible=is_visible if os.environ.get("DEVELOPMENT") else None,
)


async def read(inbox: str, after: int, limit: int) -> list[Message]:
    newer = select(Message).where(Message.inbox == inbox, Message.seq > after)
    async with Session() as session:
        return list(await session.scalars(newer.order_by(Message.seq).limit(limit)))


async def raise_marks(batch: str) -> str:
    async with engine.connect() as connection:
        await connection.execution_options(isolation_level="AUTOCOMMIT")
        return await connection.scalar(text("CALL seqsvr_mark.try_raise_inboxes(:b)"), {"b": batch})


feed = client.feed(
    read,
    raise_marks if HAS_MARK else None,
    counter=lambda inbox: f"inbox/{inbox}",
    shared=True,  # Remove this under row-level security, or if read depends on who asks.
)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        await connection.run_sync(migrate)
    if threading.current_thread() is threading.main_thread():  # TestClient uses another one.
        close_feed_at(signal.SIGTERM)
        close_feed_at(signal.SIGINT)
    yield
    await client.aclose()
    await engine.dispose()
    await check_engine.dispose()


def close_feed_at(stop_signal: signal.Signals) -> None:
    """uvicorn ends the lifespan only after its last request, so it would wait for every device."""
    stop_server = signal.getsignal(stop_signal)

    def stop(number: int, frame: FrameType | None) -> None:
        stop_server(number, frame)
        feed.close()

    signal.signal(stop_signal, stop)


app = FastAPI(lifespan=lifespan)


async def inbox_of(name: str) -> str | None:
    """The access check. It returns the user's name as the database stores it."""
    if "\0" in name or len(name.encode()) > NAME_MAX_BYTES:
        return None
    # This example registers and trusts everyone. Check the request's token here.
    async with asyncio.timeout(QUERY_TIMEOUT_S), check_engine.connect() as connection:
        if (stored := (await connection.execute(USER_BY_NAME, {"name": name})).first()) is None:
            await connection.execute(insert(User).values(name=name).on_conflict_do_nothing())
            stored = (await connection.execute(USER_BY_NAME, {"name": name})).one()
    return stored.name if stored.is_active else None


async def authorize(scope: Scope) -> seqsvr.Access | None:
    if (inbox := await inbox_of(Request(scope).path_params["user"])) is None:
        return None
    return seqsvr.Access(user=inbox, id=inbox, version=DATABASE_VERSION)


def to_json(row: Message, access: seqsvr.Access) -> dict[str, object]:
    return {"id": row.id, "seq": str(row.seq), "body": row.body, "deleted": row.is_deleted}


app.add_route("/sync/{user}", feed.endpoint(authorize, to_json))


async def own_inbox(user: str) -> str:
    if (inbox := await inbox_of(user)) is None:
        raise HTTPException(403)
    return inbox


Inbox = Annotated[str, Depends(own_inbox)]


async def transaction() -> AsyncIterator[AsyncSession]:
    """Settles the handler's writes after the commit, and frees their readers after a rollback."""
    async with client.transaction(Session.begin(), has_mark=HAS_MARK) as session:
        yield session


# By default, FastAPI would commit only after it has sent the response.
Transaction = Annotated[AsyncSession, Depends(transaction, scope="function")]


class NewMessage(BaseModel):
    id: str
    body: str


class Edit(BaseModel):
    body: str


@app.post("/inboxes/{user}/messages", status_code=201)
async def send(inbox: Inbox, message: NewMessage, session: Transaction) -> dict[str, str]:
    async def store(seq: int) -> None:
        if len(message.id.encode()) > ID_MAX_BYTES:
            raise HTTPException(422, f"an id may have at most {ID_MAX_BYTES} bytes")
        row = insert(Message).values(inbox=inbox, id=message.id, seq=seq, body=message.body)
        # Keep the higher number, or a delayed attempt would move the message behind a cursor.
        upsert = row.on_conflict_do_update(
            index_elements=["inbox", "id"],
            set_={"seq": func.greatest(Message.seq, row.excluded.seq)},
        )
        await session.execute(upsert)

    answer = await write(inbox, store)
    if "spam" in message.body:  # Stands for any check that needs the transaction.
        raise HTTPException(422, "the message is spam")
    return answer


@app.patch("/inboxes/{user}/messages/{id:path}")
async def edit(inbox: Inbox, id: str, new: Edit, session: Transaction) -> dict[str, str]:
    body = case((Message.is_deleted, ""), else_=new.body)  # A tombstone stays one.
    return await change(session, inbox, id, body=body)


@app.delete("/inboxes/{user}/messages/{id:path}")
async def delete(inbox: Inbox, id: str, session: Transaction) -> dict[str, str]:
    return await change(session, inbox, id, body="", is_deleted=True)


async def change(session: AsyncSession, inbox: str, id: str, **values: object) -> dict[str, str]:
    async def store(seq: int) -> None:
        row = update(Message).where(Message.inbox == inbox, Message.id == id)
        result = await session.execute(row.values(seq=func.greatest(Message.seq, seq), **values))
        if result.rowcount == 0:
            raise HTTPException(404, "there is no such message")

    return await write(inbox, store)


async def write(inbox: str, store: Callable[[int], Awaitable[None]]) -> dict[str, str]:
    try:
        return {"seq": str(await client.write(f"inbox/{inbox}", store))}
    except (exc.DataError, UnicodeEncodeError) as error:
        raise HTTPException(422, "the database rejected the message") from error


@app.exception_handler(seqsvr.SeqError)
async def handle_seq_error(request: Request, error: seqsvr.SeqError) -> JSONResponse:
    body = {"code": error.code, "detail": str(error)}
    if error.code == "INVALID_ARGUMENT":
        log.error("the service has a bug", exc_info=error)
        return JSONResponse(body, 500)
    return JSONResponse(body, 503, RETRY)


@app.exception_handler(exc.OperationalError)  # A timeout, an outage, or the mark's rejection.
@app.exception_handler(exc.TimeoutError)  # The pool has no free connection.
@app.exception_handler(TimeoutError)  # The access check took too long.
async def handle_database_error(request: Request, error: Exception) -> JSONResponse:
    log.warning("the database failed: %r", error)
    return JSONResponse({"detail": "the database failed"}, 503, RETRY)
