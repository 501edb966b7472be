"""Web sessions in which a logout beats any concurrent or later save, and an outage logs nobody out.

The modules ``django``, ``flask`` and ``starlette`` plug into those frameworks. For any other, use `Sessions` or
`AsyncSessions`. See docs/guide/sessions.md.
"""

from dynafast.sessions.rules import Session, SessionEndedError, State
from dynafast.sessions.store import AsyncSessions, Sessions

__all__ = ["AsyncSessions", "Session", "SessionEndedError", "Sessions", "State"]
