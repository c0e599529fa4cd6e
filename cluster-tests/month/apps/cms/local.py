"""Overrides the settings of a new Wagtail project."""

import os

DEBUG = False
SECRET_KEY = "only-for-this-test"
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
STORAGES = {
    "default": {"BACKEND": "django.core.files.storage.FileSystemStorage"},
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
}
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "PASSWORD": os.environ["DATABASE_PASS"]}
    | {it: os.environ[f"DATABASE_{it}"] for it in ("HOST", "PORT", "NAME", "USER")}
}
