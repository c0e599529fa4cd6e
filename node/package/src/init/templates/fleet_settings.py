# Written by `fleet init`: the settings for production. Change them as needed.
import os
from urllib.parse import unquote, urlsplit

from {{module}} import *

DEBUG = False
SECRET_KEY = os.environ["{{secret}}"]
# The ingress passes on only the app's own hosts, and sets this header.
ALLOWED_HOSTS = ["*"]
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")

_database = globals().setdefault("DATABASES", {}).setdefault("default", {})
_url = urlsplit(os.environ.get("DATABASE_URL", ""))
_is_sqlite = _database.setdefault("ENGINE", "django.db.backends.sqlite3").endswith("sqlite3")
if _url.hostname:
    if _is_sqlite:
        _engine = "mysql" if _url.scheme == "mysql" else "postgresql"
        _database.update(ENGINE="django.db.backends." + _engine, OPTIONS={})
    _database.update(HOST=_url.hostname, PORT=_url.port or "", NAME=unquote(_url.path[1:]))
    _database.update(USER=unquote(_url.username or ""), PASSWORD=unquote(_url.password or ""))
elif _is_sqlite and os.path.isdir("/data"):
    _database["NAME"] = "/data/db.sqlite3"

if "django.contrib.staticfiles" in INSTALLED_APPS:
    STATIC_ROOT = globals().get("STATIC_ROOT") or "/static"
    if not any(it.startswith(("servestatic.", "whitenoise.")) for it in MIDDLEWARE):
        MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware", *MIDDLEWARE]
