"""What is amiss with a node is logged once, and seen in the status of every node as long as it lasts."""

import copy
from typing import Any

import pytest

from dynafast.core.health.alarms import FULL, REMEMBER_NS, TOLD_MAX, TOLD_SIZE, Alarms, told_sentences
from dynafast.core.health.refusals import DISK_BEHIND, TOO_MUCH_WORK
from dynafast.core.requests import scan
from dynafast.errors import StoreError
from dynafast.protocol import Op, messages
from tests.core.harness import Cluster
from tests.core.stories import put, run_ms


def rows(cluster: Cluster, number: int) -> dict[str, dict[str, Any]]:
    """Return the members as node *number* shows them, by name."""
    return {row["name"]: row for row in cluster.client(number).ask(Op.STATUS, None)[2]["members"]}


def refuse(*_: object, **__: object) -> int:
    raise StoreError("no space left on device")


def test_a_full_disk_is_logged_at_its_beginning_and_its_end_and_seen_from_everywhere(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = Cluster(3)
    member = cluster.members[1]

    with monkeypatch.context() as full:
        full.setattr(member.store, "full", True, raising=False)
        full.setattr(member.store, "_accept", refuse)
        for _ in range(20):
            put(cluster.client(0), b"key", b"value")
        run_ms(cluster, 3_000)
        assert [rows(cluster, number)["n1"]["warnings"] for number in range(3)] == [[FULL]] * 3
        assert rows(cluster, 1)["n0"]["warnings"] == []
        full.setattr(member.store, "_accept", lambda *_, **__: setattr(member.store, "full", False))
        cluster.run_until(lambda: not member.store.full, limit_ms=1_100)
    run_ms(cluster, 1_000)
    assert [rows(cluster, number)["n1"]["warnings"] for number in range(3)] == [[]] * 3
    assert [name for name, _ in member.events if name.startswith("store.")] == ["store.full", "store.has-room"]


def test_a_warning_of_the_store_is_logged_once_and_shown_while_it_lasts(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(3)
    member = cluster.members[1]
    for warnings in (["few inodes"], []):
        monkeypatch.setattr(member.store, "warnings", warnings.copy)
        run_ms(cluster, 2_000)
        assert [rows(cluster, number)["n1"]["warnings"] for number in range(3)] == [warnings] * 3
    assert [name for name, _ in member.events if name.startswith("store.")] == ["store.at-risk"]


def test_an_old_copy_of_a_folder_is_told_of_by_those_who_refused_it() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.members
    backup = copy.deepcopy(third.store)
    for _ in range(2):
        cluster.kill(third)
        cluster.restart(third)
        cluster.settle()
    cluster.kill(third)
    third.store = backup
    backup.close()
    backup.reopen()
    cluster.restart(third)
    cluster.run_until(lambda: third.node.ended == "stale")
    run_ms(cluster, 1_000)
    told = [sentence for row in rows(cluster, 1).values() for sentence in row["warnings"]]
    assert "refused n2, which was started on a copy of its data directory" in told
    cluster.now_ns += REMEMBER_NS
    run_ms(cluster, 2_000)
    assert not any(member.node.runner.component(Alarms).sentences() for member in (first, second))


def test_members_that_have_gone_are_in_no_status() -> None:
    cluster = Cluster(4)
    leaver = cluster.members[3]
    assert cluster.client(0).ask(Op.LEAVE, leaver.name)[0] == Op.OK
    cluster.run_until(lambda: leaver.node.ended == "left", limit_ms=60_000)
    run_ms(cluster, 1_000)
    assert list(rows(cluster, 0)) == ["n0", "n1", "n2"]


@pytest.mark.parametrize(
    ("told", "kept"),
    [
        (["a", "b"], ["a", "b"]),
        (None, []),
        ("text", []),
        ([5], []),
        (["x" * (TOLD_SIZE + 1), "a"], ["a"]),
        (["a"] * (TOLD_MAX + 1), ["a"] * TOLD_MAX),
    ],
)
def test_what_a_peer_tells_is_bounded(told: object, kept: list[str]) -> None:
    heartbeat = messages.Ping().decode_response({"warnings": told})
    assert told_sentences(heartbeat.get("warnings", [])) == kept


def test_a_node_with_a_full_disk_refuses_to_lead_changes_of_atomic_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """To lead, it would have to store that it has given out new times."""
    cluster = Cluster(3)
    clients = [cluster.client(number) for number in range(2)]

    def change(number: int, id: int, **options: int) -> list[Any]:
        return clients[number].ask(Op.CHANGE, b"key", "add", 1, id.to_bytes(16, "big"), options)

    assert change(0, 1)[0] == Op.OK
    cluster.now_ns += 3_600_000_000_000
    with monkeypatch.context() as full:
        full.setattr(cluster.members[0].store, "_accept", refuse)
        # A change without a time would be retried at another node.
        assert change(0, 2, time=cluster.members[0].node.cluster.clock.now())[2] == "store-error"
        assert change(1, 3)[2][0] == 2
    cluster.settle()
    assert change(0, 2)[2][0] == 3


@pytest.mark.parametrize(("is_throttled", "warning"), [(False, TOO_MUCH_WORK), (True, DISK_BEHIND)])
def test_refusals_are_shown_everywhere_with_their_cause_for_a_minute(monkeypatch, is_throttled, warning):
    monkeypatch.setattr(scan, "SCANS_MAX", 0)
    cluster = Cluster(3)
    member, client = cluster.members[1], cluster.client(1)
    assert client.ask(Op.GET, b"key", {"r": 9})[2] == "bad-request"
    run_ms(cluster, 2_000)
    assert client.ask(Op.STATUS, None)[2]["refused"] == {"count": 0, "age_s": None}
    assert rows(cluster, 0)["n1"]["warnings"] == []

    with monkeypatch.context() as patch:
        patch.setattr(member.store, "throttled", is_throttled)
        assert [client.ask(Op.SCAN, {})[2] for _ in range(3)] == ["overloaded"] * 3
        run_ms(cluster, 2_000)
    run_ms(cluster, 50_000)
    assert [rows(cluster, number)["n1"]["warnings"] for number in range(3)] == [[warning]] * 3
    assert rows(cluster, 1)["n0"]["warnings"] == []
    assert client.ask(Op.STATUS, None)[2]["refused"] == {"count": 3, "age_s": pytest.approx(51, abs=1)}

    run_ms(cluster, 12_000)
    assert [rows(cluster, number)["n1"]["warnings"] for number in range(3)] == [[]] * 3
    assert client.ask(Op.STATUS, None)[2]["refused"]["count"] == 0
