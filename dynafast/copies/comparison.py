"""Compares the states of a copy with those that the target has.

May not: touch a socket, a clock or a random source; wait.
"""

from functools import partial
from math import inf

from dynafast._ext.clock import to_ms
from dynafast.client.calls.apply import HasState
from dynafast.client.feed import Change
from dynafast.client.results import Version
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.pipeline import retried
from dynafast.copies.sources import present_states
from dynafast.protocol.limits import TTL_MAX_MS

# Redis tells an expiry as a TTL, so two imports of one value give it slightly different ones.
EXPIRY_TOLERANCE_MS = 5000


def target_states(keys: list[bytes]) -> Job[dict[bytes, Change]]:
    """Return the state that the target has under each of some stored keys."""
    changes = yield from retried(partial(present_states, keys, of_target))
    return {change.stored_key: change for change in changes}


def unexpired(state: HasState, now: int) -> list[Version]:
    """Return the versions of a state that outlast the timestamp *now*."""
    return [version for version in state.versions if not version.end or to_ms(version.end - now) > 0]


def is_same(live: HasState, saved: HasState, now: int, default_expiry: int) -> bool:
    """Whether two states have the same values, with about the same expiries.

    A saved value with the *default_expiry* has got that from the import's TTL, so any expiry matches it.
    """
    if live.collection != saved.collection:
        return False
    # This is the usual case, and much cheaper to tell.
    if [(one.value, one.end) for one in live.versions] == [(one.value, one.end) for one in saved.versions]:
        return True
    ours = _expiries(live, now)
    theirs = _expiries(saved, now)
    return ours.keys() == theirs.keys() and all(
        ours[value] if 0 < expiry == default_expiry else _is_close(ours[value], expiry, now)
        for value, expiry in theirs.items()
    )


def _expiries(state: HasState, now: int) -> dict[bytes, int]:
    """Return each value with its last expiry; 0: never. A retried write can leave equal siblings, which count once."""
    versions = sorted(unexpired(state, now), key=lambda version: version.end or inf)
    return {version.value: version.end for version in versions}


def _is_close(one: int, other: int, now: int) -> bool:
    # A write shortens a TTL that exceeds the limit, so all expiries that are decades away count as equal.
    latest_ms = to_ms(now) + TTL_MAX_MS // 2
    return abs(min(to_ms(one), latest_ms) - min(to_ms(other), latest_ms)) <= EXPIRY_TOLERANCE_MS
