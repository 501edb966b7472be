"""Checks the arguments of counters, before anything is sent."""

from datetime import timedelta

from dynafast._ext.client.arguments import as_key, as_seconds
from dynafast.client.counters.layout import Series
from dynafast.errors import BadRequestError

WINDOW_MIN_S = 0.001
WINDOW_MAX_S = 10 * 366 * 86_400


def checked_series(key: bytes | str, window: float | timedelta | None) -> Series:
    """Return the counter that `Client.counter` is asked for."""
    if window is None:
        return Series(as_key(key))
    seconds = as_seconds(window)
    if not isinstance(seconds, (int, float)) or isinstance(seconds, bool):
        raise TypeError(f"window must be a number of seconds, a timedelta or None, not {type(window).__name__}")
    if not WINDOW_MIN_S <= seconds <= WINDOW_MAX_S:
        raise BadRequestError(
            f"window must be from {WINDOW_MIN_S} to {WINDOW_MAX_S} seconds, got {seconds}:"
            " leave it out for a permanent counter"
        )
    return Series(as_key(key), round(1000 * seconds))


def checked_amount(name: str, amount: object) -> int:
    """Return the argument of that *name* as a plain integer."""
    if not isinstance(amount, int) or isinstance(amount, bool):
        raise TypeError(
            f"{name} must be an integer, not {type(amount).__name__}: count in a smaller unit, such as cents"
        )
    if not -(2**63) <= amount < 2**63:
        raise BadRequestError(f"{name} must be an integer of 64 bits, from {-(2**63)} to {2**63 - 1}")
    return int(amount)
