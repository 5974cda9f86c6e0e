"""Finds the open transaction of Flask-SQLAlchemy. It never imports Flask."""

import sys


def is_in_transaction() -> bool:
    """Tells whether `db.session` of this application context has one. It creates no session."""
    if "flask_sqlalchemy" not in sys.modules or not sys.modules["flask"].has_app_context():
        return False
    db = sys.modules["flask"].current_app.extensions.get("sqlalchemy")
    # Older versions register another object, and tests may replace the scoped session.
    registry = getattr(getattr(db, "session", None), "registry", None)
    return bool(registry and registry.has() and registry().in_transaction())
