"""The connections and the tables."""

from sqlalchemy import BigInteger, Connection, Index, event, func, inspect, orm, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

QUERY_TIMEOUT_S = 8
TIMEOUTS = {
    "prepare_threshold": None,  # PgBouncer before 1.21 has no prepared statements.
    "connect_timeout": QUERY_TIMEOUT_S,
    # psycopg has no timeout for a reply. These notice a machine that has vanished.
    "tcp_user_timeout": QUERY_TIMEOUT_S * 1000,
    "keepalives_idle": 2,
    "keepalives_interval": 2,
}
# Overflow connections would be opened again for every burst of devices.
POOL = {"pool_size": 15, "max_overflow": 0, "pool_timeout": QUERY_TIMEOUT_S}
URL = "postgresql+psycopg://"  # The driver reads PGHOST and the like.

engine = create_async_engine(URL, connect_args=TIMEOUTS, pool_pre_ping=True, **POOL)
Session = async_sessionmaker(engine)
# Writers cannot exhaust this pool, which serves the checks of access and visibility.
# The endpoint checks each stream's access before each page, so a check takes one round trip:
# it has no transaction and no ping. After an outage, one check fails and renews this pool.
check_engine = create_async_engine(URL, connect_args=TIMEOUTS, isolation_level="AUTOCOMMIT", **POOL)


@event.listens_for(orm.Session, "after_begin")
def limit_statements(session: orm.Session, transaction: object, connection: Connection) -> None:
    """PgBouncer refuses a statement_timeout for the whole connection."""
    connection.exec_driver_sql(f"SET LOCAL statement_timeout = '{QUERY_TIMEOUT_S}s'")


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"

    name: Mapped[str] = mapped_column(primary_key=True)
    is_active: Mapped[bool] = mapped_column(server_default=text("true"))


Index("users_ignoring_case", func.lower(User.name), unique=True)


class Message(Base):
    __tablename__ = "messages"
    __table_args__ = (Index("messages_by_seq", "inbox", "seq"),)

    inbox: Mapped[str] = mapped_column(primary_key=True)
    id: Mapped[str] = mapped_column(primary_key=True)
    seq: Mapped[int] = mapped_column(BigInteger)
    body: Mapped[str]
    is_deleted: Mapped[bool] = mapped_column(server_default=text("false"))


def migrate(connection: Connection) -> None:
    """Creates the tables, or upgrades a database that has only `messages`."""
    run = connection.exec_driver_sql
    run("SELECT pg_advisory_xact_lock(0)")  # Several processes may start at once.
    tables = inspect(connection).get_table_names()
    Base.metadata.create_all(connection)
    if "messages" in tables and "users" not in tables:
        run("ALTER TABLE messages ADD is_deleted boolean NOT NULL DEFAULT false")
        # Existing inboxes keep their spelling.
        run("INSERT INTO users (name) SELECT DISTINCT inbox FROM messages ON CONFLICT DO NOTHING")
