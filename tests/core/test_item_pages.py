"""A PUT with the option ``more`` deletes or touches a page of items, each as a put of its own."""

from typing import Any

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import FrameReader
from dynafast._ext.keys import item_key
from dynafast.protocol import Op, Role
from dynafast.protocol.access import Level
from dynafast.protocol.limits import ITEM_WRITES_MAX_COUNT, KEY_MAX
from tests.core.access import Caller, code, connect
from tests.core.harness import Cluster, Pipe
from tests.core.items import IDS, write

KEY = b"cart"
NAMES = [b"bread", b"milk", b"tea"]
TOUCH = {"only": True, "touch": True, "ttl": 60_000}


def filled(pipe: Pipe, names: list[bytes] = NAMES, *, key: bytes = KEY, value: bytes = b"v") -> list[list[bytes]]:
    """Write items, and return the name and the context of each."""
    return [[name, write(pipe, key, name, value)[4]] for name in names]


def fields(pipe: Pipe, rows: list[list[bytes]], value: bytes | None = None, key: bytes = KEY, **options: Any) -> list:
    (name, context), *more = rows
    options = {"time": pipe.member.node.coordinator.time, "more": more} | options
    return [item_key(key, name), value, context, next(IDS), options]


def outcomes(response: list[Any]) -> list[object]:
    assert response[0] == Op.OK, response
    return [code(one) for one in sorted(FrameReader().feed(response[2]), key=lambda one: one[1])]


def left(pipe: Pipe) -> list[bytes]:
    return [row[0] for row in pipe.ask(Op.RANGE, KEY, None)[2][0]]


def assert_idle(pipe: Pipe) -> None:
    coordinator = pipe.member.node.coordinator
    assert (coordinator.budget.in_flight, coordinator.held, pipe.connection.outstanding) == (0, 0, 0)


def test_any_node_takes_a_page_and_a_retry_of_it_deletes_no_later_write():
    cluster = Cluster(4)
    for pipe in map(cluster.client, range(4)):
        *sent, options = fields(pipe, filled(pipe))
        assert outcomes(pipe.ask(Op.PUT, *sent, options)) == ["done"] * 3
        assert left(pipe) == []
        context = write(pipe, KEY, b"milk")[4]
        assert outcomes(pipe.ask(Op.PUT, *sent, options | {"repeat": True})) == ["done"] * 3
        assert left(pipe) == [b"milk"]
        assert code(pipe.ask(Op.PUT, item_key(KEY, b"milk"), None, context, next(IDS), None)) == "done"
        assert_idle(pipe)


def test_each_item_has_its_own_outcome():
    pipe = Cluster(3).client(0)
    rows = filled(pipe)
    write(pipe, KEY, b"milk", overwrite=True)
    rows.append([b"salt", rows[0][1]])
    assert outcomes(pipe.ask(Op.PUT, *fields(pipe, rows, b"", **TOUCH))) == ["done", "conflict", "done", "bad-context"]
    expires = {name: len(versions[0]) == 6 for name, versions, _ in pipe.ask(Op.RANGE, KEY, None)[2][0]}
    assert expires == {b"bread": True, b"milk": False, b"tea": True}


def test_each_item_counts_against_the_budget_until_it_ends_or_its_client_leaves():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    pipe = cluster.client(0)
    rows = filled(pipe, [b"%d" % number for number in range(ITEM_WRITES_MAX_COUNT)])
    pipe.member.syncing = False
    pipe.send([Op.PUT, 1000, *fields(pipe, rows)])
    budget = pipe.member.node.coordinator.budget
    assert budget.in_flight == 1 + len(rows)
    pipe.connection.drop()
    assert budget.in_flight == 0
    pipe.member.syncing = True
    other = cluster.client(0)
    assert left(other) == []
    assert_idle(other)


def test_a_page_of_large_values_stops_where_a_pipeline_would():
    pipe = Cluster(1, replicas=1, r=1, w=1).client(0)
    rows = filled(pipe, [b"%d" % number for number in range(6)], value=bytes(5 << 20))
    assert outcomes(pipe.ask(Op.PUT, *fields(pipe, rows, b"", **TOUCH))) == ["done"] * 4 + ["overloaded"] * 2
    assert not pipe.member.node.coordinator.shown_metrics()["errors"]
    assert_idle(pipe)


def test_no_node_stamps_a_page():
    """It would do so even after the client has hung up, and could then overwrite later writes."""
    pipe = Cluster(3).client(0)
    far = pipe.member.node.coordinator.time + from_ms(3_600_000)
    assert outcomes(pipe.ask(Op.PUT, *fields(pipe, filled(pipe), overwrite=True, time=far))) == ["future-time"] * 3
    assert left(pipe) == NAMES


def test_a_token_must_cover_each_item_of_the_empty_key():
    pipe = connect(Caller(Role.CLIENT, Level.WRITE, b"own/"))
    rows = filled(pipe, [b"own/1", b"own/2"], key=b"")
    assert code(pipe.ask(Op.PUT, *fields(pipe, [*rows, [b"other/1", b""]], key=b"", overwrite=True))) == "forbidden"
    assert outcomes(pipe.ask(Op.PUT, *fields(pipe, rows, key=b""))) == ["done"] * 2


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"more": []}, "bad-request"),
        ({"more": None}, "bad-request"),
        ({"more": [[b"milk"]]}, "bad-request"),
        ({"more": [["milk", b""]]}, "bad-request"),
        ({"more": [[b"milk", None]]}, "bad-request"),
        ({"more": [[b"milk", b""]] * ITEM_WRITES_MAX_COUNT}, "bad-request"),
        ({"more": [[bytes(KEY_MAX + 1), b""]]}, "too-large"),
        ({"value": b"v"}, "bad-request"),
        ({"time": 0}, "bad-request"),
        ({"return": True}, "bad-request"),
    ],
    ids=lambda value: f"{value!r:.30}",
)
def test_a_malformed_page_does_nothing(change, error):
    pipe = Cluster(1, replicas=1, r=1, w=1).client(0)
    assert code(pipe.ask(Op.PUT, *fields(pipe, filled(pipe), **change))) == error
    assert left(pipe) == NAMES


@pytest.mark.parametrize(("role", "key"), [(Role.CLIENT, KEY), (Role.PEER, item_key(KEY, b"bread"))])
def test_a_page_needs_a_client_and_an_item(role, key):
    pipe = connect(Caller(role, Level.ADMIN))
    _, *rest = fields(pipe, [[name, b""] for name in NAMES])
    assert code(pipe.ask(Op.PUT, key, *rest)) == "bad-request"
