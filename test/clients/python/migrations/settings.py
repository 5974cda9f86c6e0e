import os

if os.environ["DRIVER"] == "PyMySQL":
    import pymysql

    pymysql.install_as_MySQLdb()

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["inbox"]
ROOT_URLCONF = "inbox.views"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.mysql",
        "HOST": "127.0.0.1",
        **{name: os.environ[f"DATABASE_{name}"] for name in ("PORT", "USER", "NAME")},
    }
}
