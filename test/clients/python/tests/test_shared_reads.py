"""Checks the README's advice for a shared read, which runs on a new thread each time."""

import os
import uuid

import peewee
import pytest
import redis
from playhouse.pool import MaxConnectionsExceeded, PooledSqliteDatabase
from sqlalchemy import ForeignKey, create_engine, orm, select
from sqlalchemy.orm.exc import DetachedInstanceError

import seqsvr

POOL_SIZE = 20


class Base(orm.DeclarativeBase):
    pass


class Tag(Base):
    __tablename__ = "tags"
    name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    seq: orm.Mapped[int] = orm.mapped_column(ForeignKey("notes.seq"))


class Note(Base):
    __tablename__ = "notes"
    seq: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    tags: orm.Mapped[list[Tag]] = orm.relationship()


@pytest.fixture
def client():
    with seqsvr.Client(redis.Redis("127.0.0.1", int(os.environ["SEQSVR_PORT"]))) as client:
        yield client


def test_read_with_peewee_exhausts_its_pool_unless_it_returns_its_connection(client, tmp_path):
    inbox = uuid.uuid4().hex
    db = PooledSqliteDatabase(tmp_path / "db", max_connections=POOL_SIZE, check_same_thread=False)

    class Message(db.Model):
        seq = peewee.BigIntegerField()

    def read(_inbox, after, limit):
        return list(Message.select().where(Message.seq > after).order_by(Message.seq).limit(limit))

    def read_and_return(*request):
        with db.connection_context():
            return read(*request)

    def sync_often(read):
        feed = client.feed(read, shared=True)
        return [len(feed.sync(inbox).rows) for _ in range(5 * POOL_SIZE)]

    db.create_tables([Message])
    client.write(inbox, lambda seq: Message.create(seq=seq))
    assert set(sync_often(read_and_return)) == {1}
    with pytest.raises(MaxConnectionsExceeded):
        sync_often(read)


def test_relationship_of_sqlalchemy_can_be_used_only_if_the_read_has_loaded_it(client, tmp_path):
    inbox, engine = uuid.uuid4().hex, create_engine(f"sqlite:///{tmp_path}/db")
    db = orm.scoped_session(orm.sessionmaker(engine))

    def store(seq):
        with db.begin():
            db.add(Note(seq=seq, tags=[Tag(name="urgent")]))

    def first_row_of(query):
        def read(_inbox, after, limit):
            return db.scalars(query.where(Note.seq > after).order_by(Note.seq).limit(limit)).all()

        return client.feed(read, shared=True).sync(inbox).rows[0]

    Base.metadata.create_all(engine)
    client.write(inbox, store)
    loaded = first_row_of(select(Note).options(orm.selectinload(Note.tags)))
    assert [tag.name for tag in loaded.tags] == ["urgent"]
    with pytest.raises(DetachedInstanceError):
        len(first_row_of(select(Note)).tags)
