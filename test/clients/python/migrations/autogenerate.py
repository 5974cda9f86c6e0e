"""Prints the tables that Alembic would drop, without and with the filter of the manual."""

import os

from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from manual import recipe
from sqlalchemy import MetaData, create_engine

URL = "mysql+pymysql://{DATABASE_USER}@127.0.0.1:{DATABASE_PORT}/{DATABASE_NAME}"
with create_engine(URL.format(**os.environ)).connect() as connection:
    for options in ({}, {"include_name": recipe("def include_name")}):
        changes = compare_metadata(MigrationContext.configure(connection, opts=options), MetaData())
        print(*sorted(table.name for kind, table in changes if kind == "remove_table"))
