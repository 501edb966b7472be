"""An error about a quorum names what is lacking, with numbers that differ, in every state of a cluster."""

import itertools
import random
import re
from collections.abc import Callable
from typing import Any

import pytest

from dynafast.protocol import Op
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster, Member
from tests.core.requests import CODE, DETAILS, pipe

pytestmark = pytest.mark.slow

KEY = b"written"
MESSAGE = re.compile(
    r"(?:write not confirmed(?: in time)?: )?needed (\d+) (?:replicas|primaries|synced replicas|distinct hosts), "
    r"(?:reachable (\d+)|(\d+|none) responded(?: in time)?)"
)
LOST = "the coordinating replica was lost: the write may or may not have been applied"


def on_hosts(*hosts: str) -> Cluster:
    """Start one node on a host of its own, and others on *hosts*."""
    cluster = Cluster(1)
    for number, host in enumerate(hosts, start=1):
        cluster.add(f"n{number}", host=host)
    cluster.settle()
    return cluster


def with_seats_on_their_way() -> Cluster:
    """Start five nodes of which one serves nothing at the moment."""
    cluster = Cluster(5)
    state = cluster.members[4].node.cluster
    state.change_own(Batch(), dropped=state.own_seats())
    return cluster


CLUSTERS: dict[str, Callable[[], Cluster]] = {
    "three nodes": lambda: Cluster(3),
    "five nodes": lambda: Cluster(5),
    "two on one host": lambda: on_hosts("h", "h"),
    "three hosts of five": lambda: on_hosts("h", "h", "i", "i"),
    "seats on their way": with_seats_on_their_way,
}


def refusals(member: Member, meanwhile: Callable[[], None]) -> list[list[Any]]:
    """Send requests with every combination of quorums to one node, and return the errors that it answers."""
    client, sent = pipe(member), 0
    for strict, *counts in itertools.product((False, True), *[(None, 1, 2, 3)] * 3):
        common = {"timeout": 300, "sloppy": not strict}
        needs = {name: count for name, count in zip(("w", "pw", "dw"), counts, strict=True) if count}
        client.send([Op.PUT, sent + 1, b"%d" % sent, b"v", None, sent.to_bytes(16, "big"), {**common, **needs}])
        needs = {name: count for name, count in zip(("r", "pr"), counts[:2], strict=True) if count}
        client.send([Op.GET, sent + 2, KEY if counts[2] == 1 else b"not there %d" % sent, {**common, **needs}])
        sent += 2
    meanwhile()
    found: list[list[Any]] = []

    def answered() -> bool:
        found.extend(client.answers())
        return len(found) == sent

    member.cluster.run_until(answered)
    return [answer[CODE + 1 :] for answer in found if answer[0] == Op.ERROR and "needed" in answer[DETAILS]]


def assert_lacking(refused: list[Any]) -> None:
    message, details = refused
    (have,) = (number for name, number in details.items() if name not in ("needed", "lacks", "scope", "moving"))
    assert details["needed"] > have, refused
    if message.startswith(
        "the write may or may not have been applied: "
    ):  # a relay has retried the write, and quotes why that failed
        if match := MESSAGE.search(message):
            assert int(match[1]) > int(match[2] or match[3].replace("none", "0")), refused
        else:
            assert "not a replica" in message
    elif message != LOST:
        match = MESSAGE.fullmatch(message)
        assert match is not None, refused
        assert (match[1], match[2] or match[3].replace("none", "0")) == (str(details["needed"]), str(have))


@pytest.mark.parametrize("kind", CLUSTERS)
@pytest.mark.parametrize("seed", range(4))
def test_what_is_needed_is_more_than_what_is_there(kind: str, seed: int) -> None:
    """One node after the other dies: before the requests are sent, while they are under way, or it falls silent."""
    rng = random.Random(f"{kind}/{seed}")
    cluster = CLUSTERS[kind]()
    pipe(cluster.members[0]).ask(Op.PUT, KEY, b"v", None, bytes(16), {})
    refused = refusals(cluster.members[0], lambda: None)
    alive = list(cluster.members)
    while len(alive) > 1:
        dying = alive.pop(rng.randrange(len(alive)))
        asked = rng.choice(alive)
        cluster.hold(asked, dying)
        refused += refusals(asked, lambda: None)
        cluster.release(asked, dying)
        refused += refusals(asked, lambda dying=dying: cluster.kill(dying))  # type: ignore[misc]
        refused += refusals(rng.choice(alive), lambda: None)
    assert len(refused) > 100
    for error in refused:
        assert_lacking(error)
