"""Runs the code blocks of the library's README on a real cluster and PostgreSQL."""

import asyncio
import re
import sys
from pathlib import Path

from sqlalchemy import BigInteger, create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker


class Base(DeclarativeBase):
    pass


class Message(Base):
    __tablename__ = "messages"
    id: Mapped[str] = mapped_column(primary_key=True)
    seq: Mapped[int] = mapped_column(BigInteger)
    body: Mapped[str]


_, readme, port = sys.argv
engine = create_engine("postgresql+psycopg://")
Base.metadata.create_all(engine)
page = {"Message": Message, "Session": sessionmaker(engine)}
for block in re.findall(r"```python\n(.*?)```", Path(readme).read_text(), re.DOTALL):
    if "import pytest" not in block:
        exec(block.replace("7078", port), page)
asyncio.run(page["main"]())
for message_id in "m2", "m1":
    page["send"](message_id, "hello")
up_to = page["client"].stable("inbox/grace", 2, wait_s=30)
with engine.connect() as connection:
    print(up_to, connection.execute(select(Message.id, Message.seq).order_by(Message.seq)).all())
