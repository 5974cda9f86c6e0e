from alembic import op
from manual import recipe
from sqlalchemy import Column, Text, text

revision, down_revision = "language", "mark"


def upgrade():
    op.add_column("messages", Column("language", Text))
    recipe("protect(op.get_bind()", op=op)()
    recipe("autocommit_block", op=op, text=text)()
