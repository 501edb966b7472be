"""The gateway's time, and the rules that keep a stalled request from writing after its resend was answered.

Receipts stop such a late copy for as long as they last. These rules stop it where its receipt may be gone.
"""

from collections.abc import Callable

from dynafast.dynamodb.errors import Throttling
from dynafast.dynamodb.steps import Context

AGE_MAX_S = 30.0  # of a request that writes
SKEW_S = 0.05  # between the cluster's time as two gateways know it. More causes needless retries
FUTURE_S = 2.0  # a stored time that is further ahead comes from a wrong clock


def present(cluster_time: float | None, system_clock: Callable[[], float]) -> float:
    """Return the gateway's Unix time. Its own clock counts only until a node has responded, so before any write."""
    return system_clock() if cluster_time is None else cluster_time


def age(context: Context) -> float:
    """Return the seconds since the request reached the gateway's host."""
    return 0.0 if context.arrived is None else context.monotonic() - context.arrived


def check_age(context: Context) -> None:
    """Raise `Throttling` if the request is too old to write. No step may lie between this and the write."""
    if age(context) > AGE_MAX_S:
        raise Throttling(f"The request has waited in the gateway for more than {AGE_MAX_S:.0f} s. Send it again.")


def arrived_before(context: Context, time: float) -> bool:
    """Whether the request was already waiting at a time that some gateway has stored."""
    now = context.time()
    return now - age(context) + SKEW_S < time <= now + FUTURE_S
