"""Fails over from a lost primary region: removes a host, waits for the new voters, and repairs the DynamoDB tables.

Each step can be repeated, so an interrupted failover is finished by running it again.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from dynafast.client.calls import Call
from dynafast.copies.jobs import Job, now, of_target, sleep
from dynafast.copies.pipeline import Meter, awaited
from dynafast.copies.promotion import repair
from dynafast.copies.sources import definitions
from dynafast.errors import IncompleteError, RefusedError
from dynafast.text.hosts import Member, by_host

PAUSE_S = 0.5

# The members claim lost seats after 15 s. If they then claim none for so long, something needs an operator.
STALL_S = 90.0

_AGAIN = "Then run this command again"


class FailedOver(NamedTuple):
    """How far a failover has come.

    Attributes:
        removal: the result of `Client.remove`.
        remaining: the silent hosts that must be removed too. If there are none, the failover is finished.
        voting: the regions that have voting seats now.
    """

    removal: dict[str, Any]
    remaining: list[str]
    voting: list[str]


def fail_over(
    name: str, meter: Meter, tell: Callable[[str], object], warn: Callable[[str], object], timeout_s: float
) -> Job[FailedOver]:
    """Remove the node or host *name* from the target, even if it has the last voting seats.

    Args:
        name: as for `Client.remove`.
        meter: counts the rows of tables that are repaired.
        tell: is given a sentence about each thing that may be lost, before the removal, and about each wait.
        warn: is given a sentence about each further loss.
        timeout_s: for how long the cluster may fail to respond.

    Raises:
        RefusedError: the cluster has no primary region, or needs no failover. Nothing was changed.
        IncompleteError: the node is removed, but seats are not claimed, or tables not repaired.
    """
    ask = partial(awaited, partial(of_target, Call.status), timeout_s)
    status = yield from ask()
    if "primary" not in status["cluster"]:
        raise RefusedError("this cluster has no primary region to fail over from: use --accept-loss", code="conflict")
    if any(_is_named(member, name) for member in status["members"]):
        if not _without_quorum(status):
            message = "all atomic keys still have their quorums, so this is no failover: leave out --failover"
            raise RefusedError(message, code="conflict")
        for sentence in _risks(status):
            tell(sentence)
    removal = yield from of_target(partial(Call.remove, name=name, failover=True))
    status = yield from _await_voters(ask, name, tell)
    if _without_quorum(status):
        return FailedOver(removal, _silent_voters(status, name), _voting(status))
    if "standby" in status:
        warn("this standby may lack what its mirror wrote last. To have all keys copied again, run dynafast demote")
    elif (yield from awaited(partial(of_target, partial(definitions, prefix=b"")), timeout_s)):
        failures = yield from repair(meter, warn)
        if failures:
            causes = "; ".join(f"table {table} could not be repaired: {cause}" for table, cause in failures.items())
            raise IncompleteError(f"atomic keys work again, but {causes}. Remove the cause. {_AGAIN}")
    return FailedOver(removal, [], _voting(status))


def _risks(status: Mapping[str, Any]) -> Iterator[str]:
    for row in status["regions"]:
        if row["reached"] and not row["votes"]:
            lag_s = row["lag_seconds"]
            lag = "an unknown lag" if lag_s is None else f"a lag of {lag_s:,.1f} s"
            yield f"Region {row['name']} has {lag}. The writes of other regions within that time may be lost."
    yield "Atomic keys may go back: an increment can repeat, a held lock be granted again, and a fenced writer succeed."
    yield "Keep the removed machines off. If they are only cut off, they keep changing atomic keys by themselves."
    yield "DynamoDB tables get their indexes repaired, and their streams replaced by new ones."


def _await_voters(
    ask: Callable[[], Job[dict[str, Any]]], name: str, tell: Callable[[str], object]
) -> Job[dict[str, Any]]:
    """Return the status once all atomic keys have a quorum, or once it shows that further hosts must be removed."""
    fewest: int | None = None
    progress_at = 0.0
    while True:
        status = yield from ask()
        count = _without_quorum(status)
        if not count or _silent_voters(status, name):
            return status
        if fewest is None:
            tell("Waiting until the voting seats are claimed, which usually takes 20 seconds.")
        if fewest is None or count < fewest:
            fewest = count
            progress_at = yield from now()
        if (yield from now()) >= progress_at + STALL_S:
            down = list(by_host(member for member in status["members"] if not member["alive"]))
            remedy = f"Start or remove {', '.join(down)}" if down else "See what dynafast status warns of"
            raise IncompleteError(f"{name} is removed, but {count} partitions still lack voters. {remedy}. {_AGAIN}")
        yield from sleep(PAUSE_S)


def _without_quorum(status: Mapping[str, Any]) -> int:
    """Return in how many partitions atomic keys cannot be read."""
    return int(status["cluster"]["partitions"] - status["available_partitions"]["atomic"]["read"])


def _silent_voters(status: Mapping[str, Any], name: str) -> list[str]:
    """Return the other silent hosts of the voting regions. The node that was asked may still list *name*."""
    silent = [member for member in status["members"] if member["region_votes"] and not member["alive"]]
    return list(by_host(member for member in silent if not _is_named(member, name)))


def _voting(status: Mapping[str, Any]) -> list[str]:
    return [row["name"] for row in status["regions"] if row["votes"]]


def _is_named(member: Member, name: str) -> bool:
    return name in (member["name"], member["host"], member["id"])
