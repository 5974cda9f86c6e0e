from alembic import context
from database import with_driver


def migrate(connection):
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()


with_driver(migrate)
