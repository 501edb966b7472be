"""A site must name the paths of its logout views. `test_session_outages` has such a logout in a split."""

import re
import subprocess
import sys
from functools import partial
from importlib import import_module

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings

import dynafast
from dynafast.sessions.flask import SessionInterface
from dynafast.sessions.identity import checked_logout_path
from dynafast.sessions.starlette import SessionMiddleware
from tests.libraries import sites
from tests.libraries.simulated_sites import SimulatedClient

REFUSED = [
    (None, "an outage hides the login"),
    (["/logout", "/leave"], "not list"),
    (b"/logout", "not bytes"),
    (True, "not bool"),
    ("/(logout", "no valid regular expression"),
    *((pattern, "matches ordinary pages") for pattern in ("", "/", "^/", ".*", "/.+", "/logout|", re.compile("/"))),
]
DJANGO_START = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
middleware = ["django.contrib.sessions.middleware.SessionMiddleware"]
settings.configure(SESSION_ENGINE="dynafast.sessions.django", MIDDLEWARE=middleware)
get_wsgi_application()
"""


@pytest.mark.parametrize(("value", "cause"), REFUSED)
def test_each_adapter_refuses_a_bad_value_with_an_example(value, cause):
    for adapter in (SessionInterface, partial(SessionMiddleware, None)):
        with pytest.raises(dynafast.ConfigError, match=f'{cause}.*as in logout_path="'):
            adapter(SimulatedClient(), **sites.OPTIONS | {"logout_path": value})
    with (
        sites.django_site() as site,
        override_settings(DYNAFAST_SESSION_LOGOUT_PATH=value),
        pytest.raises(ImproperlyConfigured, match=f'{cause}.*as in DYNAFAST_SESSION_LOGOUT_PATH="'),
    ):
        site.visit(None)


@pytest.mark.parametrize("adapter", [SessionInterface, partial(SessionMiddleware, None)])
def test_a_site_without_login_keys_must_say_it_too(adapter):
    """It may have logins all the same, and call ``regenerate`` at each."""
    with pytest.raises(dynafast.ConfigError, match=r"need logout_path.*logout_path=False"):
        adapter(SimulatedClient(), prefix="site/", login_keys=[])


@pytest.mark.parametrize(
    ("value", "matches"),
    [
        (False, []),
        ("^/$", ["/"]),
        ("/logout/?$", ["/logout", "/admin/logout/"]),
        (re.compile("^/LOGOUT", re.IGNORECASE), ["/logout"]),
    ],
)
def test_a_good_value_matches_only_its_paths(value, matches):
    paths = ["", "/", "/logout", "/admin/logout/", "/static/logout.svg"]
    assert list(filter(checked_logout_path(value).search, paths)) == matches


def test_django_does_not_start_without_the_setting():
    done = subprocess.run([sys.executable, "-c", DJANGO_START], capture_output=True, text=True, timeout=120)
    assert done.returncode == 1
    assert "ImproperlyConfigured: sessions need DYNAFAST_SESSION_LOGOUT_PATH" in done.stderr


def test_django_with_another_engine_needs_no_setting():
    """Its views may import the module for `get_client`."""
    import_module("dynafast.sessions.django")
    cache = "django.contrib.sessions.backends.cache"
    with sites.django_settings(), override_settings(SESSION_ENGINE=cache, DYNAFAST_SESSION_LOGOUT_PATH=None):
        site = sites.wsgi_site(sites.WSGIHandler())
        assert site.visit(site.log_in("ada")).shown == "ada"
