"""leave, remove, weight, plan and check: what they ask, print and wait for, and with which status they end."""

from typing import Any
from unittest.mock import Mock

import pytest

from dynafast.cli import members
from dynafast.core.membership import member_changes
from dynafast.errors import NotReachedError, RefusedError, RequestTimeoutError
from tests.cli.conftest import CLEAN, MEMBER, PLAN_RESULT, STATUS_RESULT, Command, StatusNode
from tests.client.fake import CHECK, LEAVE, PLAN, REMOVE, STATUS, WEIGHT, Fail, Twist, always


def status(**changes: object) -> dict[str, Any]:
    return {**STATUS_RESULT, "members": [{**MEMBER, **changes}]}


@pytest.mark.parametrize(
    ("words", "fields"),
    [
        (("leave", "n1"), [LEAVE, "n1"]),
        (("remove", "n1"), [REMOVE, "n1", False]),
        (("remove", "n1", "--accept-loss"), [REMOVE, "n1", True]),
        (("weight", "n1", "3"), [WEIGHT, "n1", 3]),
    ],
)
def test_change_asks_once_and_says_that_it_is_accepted(
    node: StatusNode, run: Command, words: tuple[str, ...], fields: list[Any]
) -> None:
    done = run(*words)
    assert (done.status, done.out, done.err) == (0, f"{words[0]} n1: accepted\n".encode(), "")
    assert [[item[0], *item[2:]] for item in node.requests(fields[0])] == [fields]
    assert node.requests(STATUS) == []
    shown = run(*words, "--json").object
    assert (shown["change"], shown["name"], shown["done"]) == (words[0], "n1", False)


@pytest.mark.parametrize(("op", "words"), [(LEAVE, "leave n1"), (REMOVE, "remove n1"), (WEIGHT, "weight n1 2")])
def test_refused_change_is_one_line_with_the_reason_and_status_4(
    node: StatusNode, run: Command, op: int, words: str
) -> None:
    node.rule = always(op, Fail("too-few-hosts", {"hosts": 3, "needed": 3}))
    done = run(*words.split(), "--wait")
    assert (done.status, done.out) == (4, b"")
    assert done.err == "dynafast: too-few-hosts: pretended too-few-hosts\n"
    assert len(node.requests(op)) == 1, "what one node refuses another would refuse too"


def test_change_that_was_begun_and_not_confirmed_ends_with_status_5(node: StatusNode, run: Command) -> None:
    node.rule = always(LEAVE, Fail("uncertain", {"name": "n1"}))
    assert run("leave", "n1", "--timeout", "1").status == 5


def test_leave_wait_ends_when_the_member_has_left(node: StatusNode, run: Command) -> None:
    node.statuses = [status(), status(status="leaving"), status(status="left")]
    assert run("leave", "n1", "--wait").out == b"leave n1: done\n"
    assert len(node.requests(STATUS)) == 3


@pytest.mark.parametrize(
    ("given", "asked"),
    [
        ("00010203cafe0607", "00010203cafe0607"),
        ("00010203c", "00010203cafe0607"),
        ("0001020", "0001020"),  # could be either
        ("000", "000"),  # too short to be meant as an id
        ("0001-x", "0001-x"),
        ("beef", "beef"),  # somebody's name, and the beginning of another's id
    ],
)
def test_a_change_takes_the_id_that_status_shows(node: StatusNode, run: Command, given: str, asked: str) -> None:
    named = {**MEMBER, "name": "beef", "id": "1111111111111111"}
    like = {**MEMBER, "name": "n4", "id": "beef111111111111"}
    node.statuses = [{**STATUS_RESULT, "members": [*STATUS_RESULT["members"], named, like]}]
    assert run("leave", given).status == 0
    assert node.requests(LEAVE)[0][2] == asked


@pytest.mark.parametrize(
    ("words", "last"), [("leave", {"status": "left"}), ("remove", {"status": "removed"}), ("weight 4", {"weight": 4})]
)
def test_wait_knows_a_node_by_its_id_too(node: StatusNode, run: Command, words: str, last: dict[str, Any]) -> None:
    node.statuses = [status(), status(), status(**last)]
    change, *rest = words.split()
    done = run(change, MEMBER["id"][:6], *rest, "--wait")
    assert done.out.decode() == f"{change} {MEMBER['id']}: done\n"
    assert len(node.requests(STATUS)) == 3


def test_wait_shows_the_progress_of_streams(node: StatusNode, run: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynafast.cli.members.TELL_S", 0)
    streaming = {"bytes": 2_000_000, "bytes_left": 6_000_000, "bytes_per_second": 500_000, "seconds_left": 12}
    node.statuses = [status(address=node.address) | {"streaming": streaming}] * 3 + [status(status="left")]
    said = run("leave", "n1", "--wait").err
    assert "streaming to n1: 2.0 MB of about 8.0 MB received, 500 kB/s, 12 s left" in said


def test_remove_wait_ends_when_others_have_what_it_served(node: StatusNode, run: Command) -> None:
    node.statuses = [status(), status(status="removed")]
    node.checks = [{**CLEAN, "divergent": [3]}, {**CLEAN, "unreachable": ["n2"]}, {**CLEAN, "hints": 5}]
    node.lost = [7, 9]
    done = run("remove", "n1", "--accept-loss", "--wait")
    assert done.out.decode().splitlines() == ["remove n1: done", "lost partitions: 7 9"]
    assert len(node.requests(CHECK)) == 3


def test_weight_wait_ends_when_the_weight_is_seen_and_everyone_has_its_share(node: StatusNode, run: Command) -> None:
    node.statuses = [status(), status(weight=4)]
    node.checks = [{**CLEAN, "divergent": [3]}, CLEAN]
    assert run("weight", "n1", "4", "--wait", "--json").object["done"] is True
    assert len(node.requests(CHECK)) == 2


@pytest.mark.parametrize(
    ("words", "change"),
    [
        ("plan join", {"change": "join", "weight": 1}),
        ("plan join --weight 3", {"change": "join", "weight": 3}),
        ("plan join --zone b", {"change": "join", "weight": 1, "zone": "b"}),
        ("plan leave n1", {"change": "leave", "name": "n1"}),
        ("plan remove n1", {"change": "remove", "name": "n1"}),
        ("plan weight n1 2", {"change": "weight", "name": "n1", "weight": 2}),
        ("plan upgrade", {"change": "upgrade"}),
    ],
)
def test_plan_asks_what_a_change_would_move_and_shows_it(
    node: StatusNode, run: Command, words: str, change: dict[str, Any]
) -> None:
    assert run(*words.split(), "--json").object == PLAN_RESULT
    assert [item[2] for item in node.requests(PLAN)] == [change]
    assert run(*words.split()).out.decode().splitlines() == [
        "from  to     partitions   size",
        "n1    (new)           7  700 B",
        "7 partitions would move, about 700 B",
        "warning: one zone is small",
    ]


def test_a_plan_for_a_zone_names_why_it_is_refused(node: StatusNode, run: Command) -> None:
    assert "such as eu-west" in run("plan", "join", "--zone", "a b").err


@pytest.mark.parametrize("words", ["plan grow", "plan weight n1", "plan leave", "weight n1 0", "leave"])
def test_bad_words_are_a_usage_error(run: Command, words: str) -> None:
    done = run(*words.split())
    assert (done.status, done.out, done.err.count("\n")) == (2, b"", 1)


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (CLEAN, 0),
        ({**CLEAN, "hints": 1}, 1),
        ({**CLEAN, "divergent": list(range(30))}, 1),
        ({**CLEAN, "unreachable": ["n2"]}, 6),
        ({**CLEAN, "unreachable": ["n2"], "divergent": [5], "hints": 1}, 6),
    ],
)
def test_check_tells_a_node_that_is_down_from_replicas_that_differ(
    node: StatusNode, run: Command, found: dict[str, Any], expected: int
) -> None:
    node.checks = [found]
    shown = run("check", "--json")
    assert (shown.status, shown.object) == (expected, found)
    text = run("check")
    assert text.status == expected
    said = text.out.decode()
    assert ("and 10 more" in said) == (len(found["divergent"]) == 30)
    assert ("n2 is not responding" in said) == bool(found["unreachable"])
    assert ("replicas differ" in said) == bool(found["divergent"])


def test_check_that_is_answered_with_an_error_ends_as_every_request_does(node: StatusNode, run: Command) -> None:
    node.rule = always(CHECK, Fail("unavailable"))
    done = run("check", "--json")
    assert done.status == 4
    assert done.object["error"]["code"] == "unavailable"


def test_status_shows_hints_transfers_and_what_differs(node: StatusNode, run: Command) -> None:
    node.statuses = [
        {
            **STATUS_RESULT,
            "hints": [{"target": "n2", "count": 3, "bytes": 300, "reason": "not reachable"}],
            "transfers": [{"partition": 5, "from": "n2", "progress": 40, "waiting": None}],
            "streaming": {"bytes": 2_000_000, "bytes_left": 6_000_000, "bytes_per_second": 500_000, "seconds_left": 12},
            "differ": [1, 5],
            "tombstones": {"waiting": 2, "reason": "n2 cannot be reached"},
        }
    ]
    assert run("status").out.decode().splitlines()[13:-4] == [
        "",
        "writes kept for other nodes (hints):",
        "target  count   size  reason",
        "n2          3  300 B  not reachable",
        "",
        "partitions being streamed to this node:",
        "partition  from  progress  waiting",
        "        5  n2          40        -",
        "streaming: 2.0 MB of about 8.0 MB received, 500 kB/s, 12 s left",
        "",
        "partitions whose replicas differ: 1 5",
        "",
        "garbage collection is waiting, with at least 2 queued (n2 cannot be reached)",
    ]


@pytest.mark.parametrize(("words", "expected"), [(("get", "k"), 6), (("put", "k", "v"), 6), (("check",), 6)])
def test_json_is_an_object_also_when_nobody_is_reached(run: Command, words: tuple[str, ...], expected: int) -> None:
    done = run(*words, "--json", "--at", "127.0.0.1:1", "--timeout", "1")
    assert done.status == expected
    assert done.object["error"]["code"] == "not-reached"
    assert done.err.startswith("dynafast: ")


def test_json_of_a_refused_request_has_its_code_and_numbers(node: StatusNode, run: Command) -> None:
    node.rule = lambda _: Fail("unavailable", {"needed": 2, "reachable": 1})
    done = run("get", "k", "--json")
    assert done.status == 4
    assert done.object == {
        "error": {
            "code": "unavailable",
            "message": "pretended unavailable. Retry when more nodes are up, or pass --r 1: "
            "the read may then miss acknowledged writes",
            "details": {"needed": 2, "reachable": 1},
        }
    }


def test_leave_wait_fails_if_somebody_cancels_the_departure(node, run, monkeypatch):
    monkeypatch.setattr("dynafast.cli.members.SPREAD_S", 0)
    up, leaving = status(address=node.address), status(status="leaving")
    node.statuses = [up, leaving, status(status="left")]  # the first node had not heard of it yet
    assert run("leave", "n1", "--wait").status == 0
    node.statuses = [leaving, up, up]
    done = run("leave", "n1", "--wait")
    assert (done.status, done.err) == (4, "dynafast: conflict: the departure of n1 was cancelled\n")


def in_turn(op, outcomes):
    """Return a rule that gives the next requests of *op* these outcomes. None is the usual response."""
    left = iter(outcomes)
    return lambda item: next(left, None) if item[0] == op else None


NO_NODE, SLOW = Fail("unknown-node"), Fail("unreachable")


@pytest.mark.parametrize(
    ("outcomes", "expected"),
    [
        pytest.param([Twist.DO_AND_CLOSE, NO_NODE, NO_NODE, None, None], 0, id="the first response is lost"),
        pytest.param([NO_NODE, SLOW, NO_NODE, None, None], 0, id="the first worker is slow"),
        pytest.param([NO_NODE, None, SLOW, NO_NODE, None, None], 0, id="the second worker is slow"),
        pytest.param([NO_NODE, SLOW] * 3, 4, id="nothing is changed"),
        pytest.param([NO_NODE, None, SLOW, *[NO_NODE, SLOW] * 2], 5, id="half is changed"),
    ],
)
def test_the_change_of_a_host_is_retried(node, run, monkeypatch, outcomes, expected):
    monkeypatch.setattr("dynafast.cli.members.RETRY_PAUSES_S", (0, 0))
    workers = [MEMBER | {"name": f"m{host}-{n}", "host": f"m{host}"} for host in range(1, 5) for n in range(2)]
    node.statuses = [STATUS_RESULT | {"members": workers}]
    node.rule = in_turn(LEAVE, outcomes)
    assert run("leave", "m4").status == expected
    assert len(node.requests(LEAVE)) == len(outcomes)


def test_an_uncertain_change_of_a_node_does_not_pass_to_its_host(node, run, monkeypatch):
    monkeypatch.setattr("dynafast.Client.ring", lambda _: {"nodes": [{"name": "m4"}]})
    node.rule = in_turn(LEAVE, [Twist.DO_AND_CLOSE, NO_NODE])
    assert run("leave", "m4").status == 5


@pytest.mark.parametrize("command", [members.leave, members.remove, members.weight])
def test_a_change_outlasts_an_abandoned_permit_and_two_slow_attempts(command):
    [timeout] = [option.default for option in command.params if option.name == "timeout"]
    assert timeout > member_changes.PERMIT_NS / 1e9 + 2 * (member_changes.PING_MS + member_changes.PASS_ON_MS) / 1000


@pytest.mark.parametrize(
    ("words", "last"), [("leave n1", {"status": "left"}), ("remove n1", {"status": "removed"}), ("weight n1 1", {})]
)
def test_wait_survives_polls_that_fail(node, run, monkeypatch, words, last):
    monkeypatch.setattr("dynafast.cli.members.PAUSE_S", 0)
    failures = [RequestTimeoutError("slow"), RefusedError("stopping", code="stopping"), NotReachedError("down")]
    monkeypatch.setattr("dynafast.Client.status", Mock(side_effect=[*failures, status(**last)]))
    done = run(*words.split(), "--wait")
    assert (done.status, done.err.count("the change was accepted")) == (0, 1)


def test_wait_gives_up_on_a_cluster_that_stays_down(node, run, monkeypatch):
    monkeypatch.setattr("dynafast.Client.status", Mock(side_effect=NotReachedError("down")))
    assert run("leave", "n1", "--wait", "--timeout", "1").status == 6
