"""An inbox service: it stores messages, answers sync requests and pushes over websockets."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Annotated

import redis.asyncio
from fastapi import Depends, FastAPI, HTTPException, Request, WebSocket, WebSocketDisconnect
from fastapi.responses import JSONResponse
from pydantic import BaseModel
from sqlalchemy import BigInteger, Index, exists, func, select
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import seqsvr.asyncio

STATUSES = {"INVALID_ARGUMENT": 400, "OUT_OF_RANGE": 409}

engine = create_async_engine("postgresql+psycopg://")  # It reads PGHOST and the like.
Session = async_sessionmaker(engine)
check_engine = create_async_engine(engine.url)  # Writers cannot exhaust this pool.


async def is_visible(counter: str, seq: int) -> bool:
    row = exists().where(Message.inbox == counter.removeprefix("inbox/"), Message.seq >= seq)
    async with check_engine.connect() as connection:
        return await connection.scalar(select(row))


client = seqsvr.asyncio.Client(
    redis.asyncio.Redis(
        host=os.environ.get("SEQSVR_HOST", "127.0.0.1"),
        port=int(os.environ.get("SEQSVR_PORT", "7078")),
    ),
    nodes=os.environ.get("SEQSVR_NODES"),
    is_visible=is_visible if os.environ.get("DEVELOPMENT") else None,
)


class Base(DeclarativeBase):
    pass


class Message(Base):
    __tablename__ = "messages"
    __table_args__ = (Index("messages_by_seq", "inbox", "seq"),)

    inbox: Mapped[str] = mapped_column(primary_key=True)
    id: Mapped[str] = mapped_column(primary_key=True)
    seq: Mapped[int] = mapped_column(BigInteger)
    body: Mapped[str]


class NewMessage(BaseModel):
    id: str
    body: str


async def read(user: str, after: int, limit: int) -> list[Message]:
    newer = select(Message).where(Message.inbox == user, Message.seq > after)
    async with Session() as session:
        return list(await session.scalars(newer.order_by(Message.seq).limit(limit)))


feed = client.feed(read, counter=lambda user: f"inbox/{user}")


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    yield
    await client.aclose()
    await engine.dispose()
    await check_engine.dispose()


async def transaction() -> AsyncIterator[AsyncSession]:
    """Settles the handler's writes after the commit, and frees their readers after a rollback."""
    async with client.transaction(Session.begin()) as session:
        yield session


# By default, FastAPI would commit only after it has sent the response.
Transaction = Annotated[AsyncSession, Depends(transaction, scope="function")]
app = FastAPI(lifespan=lifespan)


@app.exception_handler(seqsvr.SeqError)
async def handle_error(request: Request, error: seqsvr.SeqError) -> JSONResponse:
    return JSONResponse({"code": error.code, "detail": str(error)}, STATUSES.get(error.code, 503))


@app.post("/inboxes/{user}/messages", status_code=201)
async def send(user: str, message: NewMessage, session: Transaction) -> dict[str, str]:
    async def store(seq: int) -> None:
        row = insert(Message).values(inbox=user, id=message.id, seq=seq, body=message.body)
        # Keep the higher number, or a delayed attempt would move the message behind a cursor.
        upsert = row.on_conflict_do_update(
            index_elements=["inbox", "id"],
            set_={"seq": func.greatest(Message.seq, row.excluded.seq)},
        )
        await session.execute(upsert)

    seq = await client.write(f"inbox/{user}", store)
    if "spam" in message.body:  # Stands for any check that needs the transaction.
        raise HTTPException(422, "the message is spam")
    return {"seq": str(seq)}


@app.get("/inboxes/{user}/messages")
async def sync(user: str, after: int = 0) -> dict[str, object]:
    return to_json(await feed.sync(user, after))


@app.websocket("/inboxes/{user}/stream")
async def stream(websocket: WebSocket, user: str, after: int = 0) -> None:
    await websocket.accept()
    pages = feed.follow(user, after)

    async def end_at_disconnect() -> None:
        while (await websocket.receive())["type"] != "websocket.disconnect":
            pass
        await pages.aclose()

    listener = asyncio.create_task(end_at_disconnect())
    try:
        with suppress(WebSocketDisconnect):
            async for page in pages:
                await websocket.send_json(to_json(page))
    except seqsvr.SeqError as error:
        await websocket.close(1008, error.code)
    finally:
        listener.cancel()


def to_json(page: seqsvr.Page) -> dict[str, object]:
    messages = [{"id": row.id, "seq": str(row.seq), "body": row.body} for row in page.rows]
    return {"upTo": page.cursor, "more": page.more, "messages": messages}
