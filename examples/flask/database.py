"""The tables, and all that differs between PostgreSQL and MariaDB."""

import os

import psycopg
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import (
    BigInteger,
    Computed,
    Connection,
    Index,
    Insert,
    String,
    Text,
    bindparam,
    create_engine,
    event,
    func,
    make_url,
    select,
    text,
)
from sqlalchemy.dialects import mysql, postgresql
from sqlalchemy.orm import Mapped, Session, mapped_column

QUERY_TIMEOUT_S = 8
NAME_MAX_CHARS = 100
ID_MAX_CHARS = 100
# MariaDB's defaults may lack emoji, and treat different ids as equal.
EXACT_TEXT = {"mariadb_charset": "utf8mb4", "mariadb_collate": "utf8mb4_nopad_bin"}

URL = make_url(os.environ["DATABASE_URL"])
IS_MARIADB = URL.get_backend_name() == "mariadb"
if IS_MARIADB:
    DRIVER = "mariadb+pymysql"
    RAISE_MARKS = text("CALL seqsvr_mark_try_raise_inboxes(:batch)")
    TIMEOUTS = {
        "init_command": f"SET max_statement_time = {QUERY_TIMEOUT_S}",
        "read_timeout": QUERY_TIMEOUT_S + 1,
        "write_timeout": QUERY_TIMEOUT_S,
    }
else:
    DRIVER = "postgresql+psycopg"
    RAISE_MARKS = text("CALL seqsvr_mark.try_raise_inboxes(:batch)")
    TIMEOUTS = {
        "prepare_threshold": None,  # PgBouncer before 1.21 has no prepared statements.
        "cursor_factory": psycopg.ClientCursor,  # It can send several statements as one query.
        # psycopg has no timeout for a reply. These notice a machine that has vanished.
        "tcp_user_timeout": QUERY_TIMEOUT_S * 1000,
        "keepalives_idle": 2,
        "keepalives_interval": 2,
    }

OPTIONS = {
    "connect_args": {"connect_timeout": QUERY_TIMEOUT_S, **TIMEOUTS},
    "pool_timeout": QUERY_TIMEOUT_S,
    "pool_size": 10,
    "max_overflow": 0,  # Overflow connections would be opened again for every burst of devices.
}
db = SQLAlchemy(engine_options={**OPTIONS, "pool_pre_ping": True})
# The endpoint checks each stream's access before each page, so that check takes one round trip:
# it has no transaction and no ping. After an outage, one check fails and renews this pool.
check_engine = create_engine(
    URL.set(drivername=DRIVER),
    isolation_level="AUTOCOMMIT",
    skip_autocommit_rollback=True,
    **OPTIONS,
)

if not IS_MARIADB:  # PgBouncer refuses a statement_timeout for the whole connection.
    LIMIT = f"SET LOCAL statement_timeout = '{QUERY_TIMEOUT_S}s'"

    @event.listens_for(Session, "after_begin")
    def limit_statements(session: Session, transaction: object, connection: Connection) -> None:
        connection.exec_driver_sql(LIMIT)

    @event.listens_for(check_engine, "do_execute")
    def run_limited(cursor: psycopg.Cursor, sql: str, parameters: dict, context: object) -> bool:
        cursor.execute(f"{LIMIT}; {sql}", parameters).nextset()  # They share a transaction.
        return True


class User(db.Model):
    __tablename__ = "users"
    __table_args__ = EXACT_TEXT

    name: Mapped[str] = mapped_column(String(NAME_MAX_CHARS), primary_key=True)
    is_active: Mapped[bool] = mapped_column(server_default=text("true"))
    # MariaDB cannot index an expression.
    lower_name: Mapped[str | None] = mapped_column(
        String(NAME_MAX_CHARS), Computed("lower(name)", persisted=True), unique=True
    )


USER_BY_NAME = select(User.name, User.is_active).where(
    User.lower_name == func.lower(bindparam("name"))
)


class Message(db.Model):
    __tablename__ = "messages"
    __table_args__ = (Index("messages_by_seq", "inbox", "seq"), EXACT_TEXT)

    inbox: Mapped[str] = mapped_column(String(NAME_MAX_CHARS), primary_key=True)
    id: Mapped[str] = mapped_column(String(ID_MAX_CHARS), primary_key=True)
    seq: Mapped[int] = mapped_column(BigInteger)
    body: Mapped[str] = mapped_column(Text)
    is_deleted: Mapped[bool] = mapped_column(server_default=text("false"))


def upsert(seq: int, **fields: str) -> Insert:
    # Keep the higher number, or a delayed attempt would move the message behind a cursor.
    higher = {"seq": func.greatest(Message.seq, seq)}
    if IS_MARIADB:
        return mysql.insert(Message).values(seq=seq, **fields).on_duplicate_key_update(higher)
    row = postgresql.insert(Message).values(seq=seq, **fields)
    return row.on_conflict_do_update(index_elements=["inbox", "id"], set_=higher)
