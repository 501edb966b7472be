"""Compares the states of a copy with those that the target has.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Sequence
from functools import partial

from dynafast._ext.clock import to_ms
from dynafast.client.calls.apply import HasState
from dynafast.client.feed import Change
from dynafast.client.results import Version
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.pipeline import retried
from dynafast.copies.sources import present_states
from dynafast.protocol.limits import TTL_MAX_MS

# An import sends an expiry as a TTL, so two imports of one value give it slightly different ones.
EXPIRY_TOLERANCE_MS = 5000


def target_states(keys: list[bytes]) -> Job[dict[bytes, Change]]:
    """Return the state that the target has under each of some stored keys."""
    changes = yield from retried(partial(present_states, keys, of_target))
    return {change.stored_key: change for change in changes}


def unexpired(state: HasState, now: int) -> list[Version]:
    """Return the versions of a state that outlast the timestamp *now*."""
    return [version for version in state.versions if not version.end or to_ms(version.end - now) > 0]


def is_same(live: HasState, saved: HasState, now: int, *, has_ttl: bool = False) -> bool:
    """Whether two states have the same values, with about the same expiries.

    *has_ttl* says that the saved values without an expiry get a TTL when they are written. Then any expiry matches.
    """
    ours = _sorted(unexpired(live, now))
    theirs = _sorted(unexpired(saved, now))
    if len(ours) != len(theirs) or live.collection != saved.collection:
        return False
    return all(
        one.value == other.value and (one.end if has_ttl and not other.end else _is_close(one.end, other.end, now))
        for one, other in zip(ours, theirs, strict=True)
    )


def _sorted(versions: Sequence[Version]) -> list[Version]:
    return sorted(versions, key=lambda version: (version.value, version.end))


def _is_close(one: int, other: int, now: int) -> bool:
    # A write shortens a TTL that exceeds the limit, so all expiries that are decades away count as equal.
    latest_ms = to_ms(now) + TTL_MAX_MS // 2
    return abs(min(to_ms(one), latest_ms) - min(to_ms(other), latest_ms)) <= EXPIRY_TOLERANCE_MS
