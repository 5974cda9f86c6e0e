"""The engine and the table that the other files of this folder use."""

from sqlalchemy import BigInteger, create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

# psycopg takes the address and the user from PGHOST, PGUSER and the other variables of PostgreSQL.
URL = "postgresql+psycopg://"
# psycopg has no timeout for a reply. These settings notice a database whose machine has vanished.
KEEPALIVES = {"tcp_user_timeout": 8000, "keepalives_idle": 2, "keepalives_interval": 2}
OPTIONS = {"connect_args": {"connect_timeout": 8, **KEEPALIVES}, "pool_pre_ping": True}

engine = create_engine(URL, **OPTIONS)
Session = sessionmaker(engine)


class Base(DeclarativeBase):
    pass


class Message(Base):
    __tablename__ = "messages"

    id: Mapped[str] = mapped_column(primary_key=True)
    inbox: Mapped[str]
    seq: Mapped[int] = mapped_column(BigInteger)
    # A deleted message keeps its row without a body, so that devices learn of the deletion.
    body: Mapped[str | None]
