"""The shop's Django settings. It needs no SQL database."""

import os
from pathlib import Path

SESSION_ENGINE = "dynafast.sessions.django"
DYNAFAST = {
    "addresses": os.environ.get("SHOP_NODES", "127.0.0.1:7411").split(","),
    # With "yes", the shop stays up even on the last machine, but a logout can take effect late.
    "degrade": os.environ.get("SHOP_DEGRADE", "no") == "yes",
}
DYNAFAST_SESSION_LOGOUT_PATH = "/logout/?$"
# Browsers send these cookies only over HTTPS. To try the shop over plain HTTP, set the variable to "no".
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = os.environ.get("SHOP_HTTPS", "yes") != "no"

SECRET_KEY = os.environ["SHOP_SECRET"]  # the same on all web servers
ALLOWED_HOSTS = os.environ.get("SHOP_HOSTS", "127.0.0.1,localhost").split(",")
ROOT_URLCONF = "shop"
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "DIRS": [Path(__file__).parent]}]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"], "level": "WARNING"},
}
