"""Makes a copy meet the writes of regions that do not vote.

With a primary region, pages and the feed read only the voting seats. A write of another region gets there within the
*lag* of the region that has those seats. So a copy waits until that lag has passed its start.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from collections.abc import Mapping
from math import inf
from typing import Any, NamedTuple

from dynafast.client.calls import Call
from dynafast.copies.jobs import Job, now, of_source, sleep
from dynafast.copies.pipeline import awaited
from dynafast.protocol.backoff import Backoff
from dynafast.text.hosts import by_host

POLL = Backoff(0.2, 0.5)

# A cut may last for hours, and the lag grows all that time. So a copy outwaits only a brief one.
CUT_S = 3.0

# After a restart, or while a host of another region is down, only anti-entropy ends the lag. It may rest for 16 s.
WAIT_MIN_S = 30.0

# STATUS rounds the lag to tenths of a second.
_ROUNDING_S = 0.05


class Arrived(NamedTuple):
    """What the voting seats have of other regions.

    Attributes:
        until: they have all writes that were acknowledged before this moment of `now`; minus infinity: unknown.
        cut_off: the regions of which so many hosts are silent that this moment cannot advance.
    """

    until: float
    cut_off: list[str]


class Shortfall(NamedTuple):
    """A lag that has not passed the start of a copy.

    Attributes:
        lag_s: how long before its start the missing writes may begin; None: unknown.
        cut_off: see `Arrived`.
    """

    lag_s: float | None
    cut_off: list[str]

    def __str__(self) -> str:
        """Return a clause about what the copy may lack."""
        since = "" if self.lag_s is None else f" from {self.lag_s:,.1f} s before its start on"
        causes = [f"region {region} is cut off or down" for region in self.cut_off] or ["they have not arrived in time"]
        return f"it may lack the writes of other regions{since}, since {' and '.join(causes)}"


def may_lag(status: Mapping[str, Any]) -> bool:
    """Whether a cluster acknowledges writes that its voting seats lack. A mirror writes to those seats first."""
    return "primary" in status["cluster"] and not (status.get("standby") or {}).get("source")


def look() -> Job[Arrived]:
    """Ask the source for its lag."""
    asked_at = yield from now()
    status = yield from of_source(Call.status)
    lags = [row["lag_seconds"] for row in status.get("regions", ()) if row.get("votes")]
    lag_s = inf if not lags or None in lags else max(lags)
    return Arrived(asked_at - lag_s - _ROUNDING_S, _cut_off(status))


def _cut_off(status: Mapping[str, Any]) -> list[str]:
    """Return the regions without a vote in which a write may be on silent hosts alone."""
    hosts: Counter[str] = Counter()
    silent: Counter[str] = Counter()
    for nodes in by_host(member for member in status["members"] if member.get("region_votes") is False).values():
        region = nodes[0]["region"]
        hosts[region] += 1
        silent[region] += not all(node["alive"] for node in nodes)
    return sorted(region for region, count in hosts.items() if silent[region] >= min(count, status["cluster"]["w"]))


def await_arrival(start: float, timeout_s: float) -> Job[Arrived]:
    """Wait until the source's lag has passed *start*: in a cut up to `CUT_S`, else *timeout_s* or `WAIT_MIN_S`."""
    pauses = iter(POLL)
    began_at = yield from now()
    while True:
        arrived = yield from awaited(look, timeout_s)
        limit_s = CUT_S if arrived.cut_off else max(timeout_s, WAIT_MIN_S)
        if arrived.until >= start or (yield from now()) >= began_at + limit_s:
            return arrived
        yield from sleep(next(pauses))


def shortfall_of(arrived: Arrived, start: float) -> Shortfall | None:
    """Return what a copy that began at *start* may lack; None: nothing."""
    if arrived.until >= start:
        return None
    return Shortfall(None if arrived.until == -inf else start - arrived.until, arrived.cut_off)


def await_other_regions(status: Mapping[str, Any], start: float, timeout_s: float) -> Job[Shortfall | None]:
    """Do as `await_arrival` for a copy that began at *start*, if the cluster with this *status* needs that."""
    if not may_lag(status):
        return None
    return shortfall_of((yield from await_arrival(start, timeout_s)), start)
