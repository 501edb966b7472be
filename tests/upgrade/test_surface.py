"""The public surface may only grow: all that an earlier commit offered to programs is still there."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.sources import ROOT
from tests.upgrade.log_fields import log_fields, losses
from tests.upgrade.surface import breaks, describe, signature_of

SNAPSHOTS = sorted(Path(__file__).with_name("saved").glob("*/surface.json"))
# A node refuses to start in the state that this event reported.
IMPOSSIBLE_EVENTS = {"access.open"}


@pytest.mark.parametrize("snapshot", SNAPSHOTS, ids=lambda path: path.parent.name)
def test_names_signatures_flags_and_routes_are_kept(snapshot: Path) -> None:
    assert breaks(json.loads(snapshot.read_text()), describe()) == []


def test_log_events_keep_their_fields() -> None:
    present = log_fields(ROOT)
    saved = sorted(Path(__file__).with_name("saved").glob("*/log-fields.json"))
    assert saved
    for snapshot in saved:
        assert set(losses(json.loads(snapshot.read_text()), present)) <= IMPOSSIBLE_EVENTS, snapshot.parent.name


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
