import os

ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
INSTALLED_APPS = ["inbox"]
MIDDLEWARE = ["inbox.middleware.SeqErrorMiddleware"]
ROOT_URLCONF = "mysite.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

QUERY_TIMEOUT_S = 8  # inbox/timeouts.py gives it to each statement.
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ["PGDATABASE"],  # The driver reads PGHOST and the like.
        "OPTIONS": {
            "pool": {"max_size": 20, "timeout": QUERY_TIMEOUT_S},
            "connect_timeout": QUERY_TIMEOUT_S,
            # psycopg has no timeout for a reply. These notice a machine that has vanished.
            "tcp_user_timeout": QUERY_TIMEOUT_S * 1000,
            "keepalives_idle": 2,
            "keepalives_interval": 2,
        },
    }
}

# Change it after the database has lost commits, so that all devices start again.
DATABASE_VERSION = os.environ.get("DATABASE_VERSION", "")

LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "WARNING"},
}

SEQSVR_URL = os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078")
SEQSVR_NODES = os.environ.get("SEQSVR_NODES")
SEQSVR_HAS_MARK = bool(os.environ.get("MARK"))
SEQSVR_CHECKS_VISIBILITY = bool(os.environ.get("DEVELOPMENT"))
