from alembic import op
from manual import recipe

revision, down_revision = "mark", None


def upgrade():
    op.execute("CREATE TABLE messages (inbox text, id text, seq bigint, PRIMARY KEY (inbox, id))")
    recipe("protect(op.get_bind()", op=op)()
