"""Checks that with regions, a logout lasts as long as any save that it may have overtaken.

No run is long enough for a marker to expire, so this looks at its expiry instead of waiting for the session's return.
"""

from dynafast.sessions.rules import Session
from dynafast.sim.checks.history import ViolationError


def check_marker(ended: Session, deadline_ms: int) -> None:
    """Check a session that was loaded after its end. Another region could have renewed it until *deadline_ms*."""
    short_ms = deadline_ms - ended._record.expires_ms
    if short_ms > 0:
        raise ViolationError("logout-holds", f"the marker of {ended.id} expires {short_ms // 1000} s too early")
