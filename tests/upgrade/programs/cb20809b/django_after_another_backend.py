"""A Django site whose visitors still have the cookies of its previous backend. At worst, they must log in again.

Its own release ignores the setting that names that backend.
"""

import sys
import tempfile
from decimal import Decimal

from django.conf import settings
from django.contrib.sessions.backends import cache

from dynafast.sessions.django import SessionStore

with tempfile.TemporaryDirectory() as files:
    settings.configure(SECRET_KEY="test", SESSION_FILE_PATH=files, DYNAFAST={"addresses": sys.argv[1], "timeout": 30})
    pickled = cache.SessionStore()
    pickled["total"] = Decimal("9.90")
    pickled.save()
    for backend, cookie in {"cache": pickled.session_key, "file": f"Odd_{pickled.session_key}"}.items():
        settings.DYNAFAST_SESSION_PREVIOUS_ENGINE = f"django.contrib.sessions.backends.{backend}"
        session = SessionStore(cookie)
        assert session.get("user") is None
        session.flush()
        session["user"] = "ada"
        session.save()
        assert SessionStore(session.session_key)["user"] == "ada"
