"""All that the manual of the last release offered to programs is still there, apart from a few intended breaks."""

import json
from typing import Any

import pytest

from tests.sources import ROOT
from tests.upgrade.log_fields import log_fields, losses
from tests.upgrade.releases import SAVED
from tests.upgrade.surface import breaks, describe, signature_of

LAST_RELEASE = SAVED / "0.6.0"

# The names that have gone or changed on purpose. The changelog tells users of each what to do.
INTENDED_BREAKS = {
    # It is an asynchronous generator, where it returned one. Callers notice no difference.
    "dynafast.AsyncTypedAtomic.items",
}

# The parameters that have lost their default on purpose.
LOST_DEFAULTS = {
    "dynafast.sessions.flask.SessionInterface": "logout_path",
    "dynafast.sessions.starlette.SessionMiddleware": "logout_path",
}

# The states that these events reported cannot arise.
IMPOSSIBLE_EVENTS: set[str] = set()


def test_names_signatures_flags_and_routes_are_kept() -> None:
    saved = json.loads((LAST_RELEASE / "surface.json").read_text())
    for name, parameter in LOST_DEFAULTS.items():
        del saved[name]["defaults"][parameter]
    assert breaks({name: saved[name] for name in saved.keys() - INTENDED_BREAKS}, describe()) == []


def test_log_events_keep_their_fields() -> None:
    saved = json.loads((LAST_RELEASE / "log-fields.json").read_text())
    assert set(losses(saved, log_fields(ROOT))) == IMPOSSIBLE_EVENTS


def test_a_lost_event_or_field_is_noticed() -> None:
    assert losses({"a.b": ["x", "y"], "c.d": ["z"]}, {"a.b": ["w", "x"], "e.f": []}) == ["c.d", "a.b y"]


@pytest.mark.parametrize(
    ("new", "compatible"),
    [
        (lambda key, ttl=1, *, r=None: None, True),
        (lambda key, ttl=1, more=2, *, w=None, r=None: None, True),
        (lambda key=b"", ttl=1, r=None: None, True),
        (lambda name, ttl=1, *, r=None: None, False),
        (lambda key, more=2, ttl=1, *, r=None: None, False),
        (lambda key, *, ttl=1, r=None: None, False),
        (lambda key, /, ttl=1, *, r=None: None, False),
        (lambda key, ttl=2, *, r=None: None, False),
        (lambda key, ttl=1, *, r=None, w: None, False),
        (lambda key, ttl=1: None, False),
    ],
)
def test_a_signature_may_only_gain_optional_parameters(new: Any, compatible: bool) -> None:
    old = signature_of(lambda key, ttl=1, *, r=None: None)
    assert (breaks({"f": old}, {"f": signature_of(new)}) == []) == compatible


def test_additions_pass_and_removals_fail() -> None:
    small = {"route /a": {"methods": ["GET"]}}
    large = {"route /a": {"methods": ["GET", "PUT"]}, "route /b": {"methods": ["GET"]}}
    assert breaks(small, large) == []
    assert len(breaks(large, small)) == 2
