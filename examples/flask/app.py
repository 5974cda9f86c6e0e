"""An inbox service: it stores messages, and syncs them to devices."""

import os
from collections.abc import Callable
from contextlib import suppress

import redis
from database import (
    DRIVER,
    NAME_MAX_CHARS,
    RAISE_MARKS,
    URL,
    USER_BY_NAME,
    Message,
    User,
    check_engine,
    db,
    upsert,
)
from flask import Flask, Request, abort, request
from flask.typing import ResponseReturnValue
from sqlalchemy import case, exc, func, insert, select, update
from sqlalchemy.orm import Session

import seqsvr

HAS_MARK = bool(os.environ.get("MARK"))
# Change it after the database has lost commits, so that all devices start again.
DATABASE_VERSION = os.environ.get("DATABASE_VERSION", "")
RETRY = {"Retry-After": "1"}

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = URL.set(drivername=DRIVER)
db.init_app(app)

seqsvr_redis = redis.Redis.from_url(os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078"))
client = seqsvr.Client(seqsvr_redis, nodes=os.environ.get("SEQSVR_NODES"))

with app.app_context():
    engine = db.engine  # The feed's callbacks run outside any application context.


def read(inbox: str, after: int, limit: int) -> list[Message]:
    newer = select(Message).where(Message.inbox == inbox, Message.seq > after)
    with Session(engine) as session:  # NEVER db.session, whose snapshot can hide rows.
        return list(session.scalars(newer.order_by(Message.seq).limit(limit)))


def raise_marks(batch: str) -> str:
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        return connection.scalar(RAISE_MARKS, {"batch": batch})


feed = client.feed(
    read,
    raise_marks if HAS_MARK else None,
    counter=lambda inbox: f"inbox/{inbox}",
    shared=True,  # Remove this under row-level security, or if read depends on who asks.
)


def inbox_of(name: str) -> str | None:
    """The access check. It returns the user's name as the database stores it."""
    if "\0" in name or len(name) > NAME_MAX_CHARS:
        return None
    # This example registers and trusts everyone. Check the request's login here.
    with check_engine.connect() as connection:
        if (user := connection.execute(USER_BY_NAME, {"name": name}).first()) is None:
            with suppress(exc.IntegrityError):  # Another request has just registered this user.
                connection.execute(insert(User).values(name=name))
            user = connection.execute(USER_BY_NAME, {"name": name}).one()
    return user.name if user.is_active else None


def authorize(request: Request) -> seqsvr.Access | None:
    if (inbox := inbox_of(request.view_args["user"])) is None:
        return None
    return seqsvr.Access(user=inbox, id=inbox, version=DATABASE_VERSION)


def to_json(row: Message, access: seqsvr.Access) -> dict[str, object]:
    return {"id": row.id, "seq": str(row.seq), "body": row.body, "deleted": row.is_deleted}


app.get("/sync/<user>")(feed.endpoint(authorize, to_json).flask)


@app.post("/inboxes/<user>/messages")
def send(user: str) -> ResponseReturnValue:
    inbox = inbox_of(user) or abort(403)
    fields = {"inbox": inbox, "id": parse_field("id"), "body": parse_field("body")}

    def work() -> int:
        seq = client.write(f"inbox/{inbox}", lambda seq: db.session.execute(upsert(seq, **fields)))
        if "spam" in fields["body"]:  # Stands for any check that needs the transaction.
            abort(422, "the message is spam")
        return seq

    return {"seq": str(in_transaction(work))}, 201


@app.patch("/inboxes/<user>/messages/<path:message_id>")
def edit(user: str, message_id: str) -> ResponseReturnValue:
    inbox = inbox_of(user) or abort(403)
    body = case((Message.is_deleted, ""), else_=parse_field("body"))  # A tombstone stays one.
    return change(inbox, message_id, body=body)


@app.delete("/inboxes/<user>/messages/<path:message_id>")
def delete(user: str, message_id: str) -> ResponseReturnValue:
    return change(inbox_of(user) or abort(403), message_id, body="", is_deleted=True)


def change(inbox: str, message_id: str, **values: object) -> dict[str, str]:
    def store(seq: int) -> None:
        row = update(Message).where(Message.inbox == inbox, Message.id == message_id)
        result = db.session.execute(row.values(seq=func.greatest(Message.seq, seq), **values))
        if result.rowcount == 0:
            abort(404, "there is no such message")

    return {"seq": str(in_transaction(lambda: client.write(f"inbox/{inbox}", store)))}


def in_transaction(work: Callable[[], int]) -> int:
    try:
        return client.transaction(
            db.session.begin, lambda _: work(), repeatable=True, has_mark=HAS_MARK
        )
    except exc.DataError, UnicodeEncodeError:
        abort(422, "the database rejected the message")


def parse_field(name: str) -> str:
    data = request.get_json()
    if not isinstance(data, dict) or not isinstance(data.get(name), str):
        abort(400, f"the request must be JSON with the text {name}")
    return data[name]


@app.errorhandler(seqsvr.SeqError)
def handle_seq_error(error: seqsvr.SeqError) -> ResponseReturnValue:
    body = {"code": error.code, "detail": str(error)}
    if error.code == "INVALID_ARGUMENT":
        app.logger.error("the service has a bug", exc_info=error)
        return body, 500
    return body, 503, RETRY


@app.errorhandler(exc.OperationalError)  # A timeout or an outage.
@app.errorhandler(exc.TimeoutError)  # The pool has no free connection.
def handle_database_error(error: Exception) -> ResponseReturnValue:
    app.logger.warning("the database failed: %s", error)
    return {"detail": "the database failed"}, 503, RETRY


@app.cli.command("create-tables")
def create_tables() -> None:
    db.create_all()
