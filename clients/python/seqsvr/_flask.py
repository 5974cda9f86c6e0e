"""Finds the session of Flask-SQLAlchemy. It never imports Flask."""

import sys
from typing import Any


def is_in_transaction() -> bool:
    return any(session.in_transaction() for session in _sessions())


def close_session() -> None:
    """Returns its connection to the pool, and forgets the entities that it has loaded."""
    for session in _sessions():
        session.close()


def _sessions() -> list[Any]:
    """Returns `db.session` of this application context, if it exists. It creates none."""
    if "flask_sqlalchemy" not in sys.modules or not sys.modules["flask"].has_app_context():
        return []
    db = sys.modules["flask"].current_app.extensions.get("sqlalchemy")
    # Older versions register another object, and tests may replace the scoped session.
    registry = getattr(getattr(db, "session", None), "registry", None)
    return [registry()] if registry and registry.has() else []
