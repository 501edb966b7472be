"""Writes while replicas are away: who stands in, what is kept for whom, what counts, and read repair."""

import itertools
from typing import Any

import pytest
from xxhash import xxh3_64_intdigest

from dynafast._ext.data.record import Record
from dynafast.errors import HintsFullError
from dynafast.protocol import Op
from dynafast.storage.interface import Batch, object_key
from tests.core.harness import Cluster, Member
from tests.core.requests import (
    CODE,
    CONTEXT,
    PUT_CONTEXT,
    PUT_RECEIPT,
    RECEIPT,
    W1,
    W2,
    W3,
    outsiders,
    pipe,
    stored,
    values,
)
from tests.core.stories import holders

KEY = object_key(xxh3_64_intdigest(b"k"), b"k")


def hints(member: Member) -> dict[bytes, int]:
    return {target: count for target, (count, _) in member.node.cluster.replica.hints.pending.items()}


def test_the_next_host_of_the_preference_list_keeps_the_write_for_a_dead_replica() -> None:
    cluster = Cluster(5)
    first, second, third = holders(cluster, b"k")
    cluster.kill(third)
    answer = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 3})
    assert answer[PUT_RECEIPT] == [3, 3, 2, 1, 3, 1]
    partition = xxh3_64_intdigest(b"k") * cluster.facts.partitions >> 64
    order = [peer.name for peer in first.node.cluster.view.orders[partition]]
    keeper = next(member for member in cluster.members if member.name == order[3])
    assert hints(keeper) == {third.node.cluster.own.id: 1}
    assert keeper.node.cluster.replica.hints.keys(third.node.cluster.own.id, b"", 10) == [KEY]
    assert keeper.node.cluster.replica.hints.targets(KEY) == [third.node.cluster.own.id]
    assert hints(first) == hints(second) == {}


def test_with_no_other_host_left_the_coordinator_keeps_a_hint_that_counts_for_nothing() -> None:
    cluster = Cluster(3)
    first, _, third = holders(cluster, b"k")
    cluster.kill(third)
    answer = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 2})
    assert answer[PUT_RECEIPT] == [2, 2, 2, 0, 2, 0]
    assert hints(first) == {third.node.cluster.own.id: 1}
    assert pipe(first).ask(Op.PUT, b"k", b"w", None, W2, {"w": 3})[CODE] == "unavailable"


def test_a_write_is_taken_with_every_replica_of_the_key_dead() -> None:
    cluster = Cluster(5)
    inside, outside = holders(cluster, b"k"), outsiders(cluster, b"k")
    for member in inside:
        cluster.kill(member)
    client = pipe(outside[0])
    assert client.ask(Op.PUT, b"k", b"v", None, W1, {})[PUT_RECEIPT] == [2, 2, 0, 2, 2, 5]
    refused = client.ask(Op.PUT, b"k", b"w", None, W3, {"pw": 1})
    details = {"needed": 1, "reachable": 0, "lacks": "primaries"}
    assert refused[CODE:] == ["unavailable", "needed 1 primaries, reachable 0", details]
    found = client.ask(Op.GET, b"k", {})
    assert values(found) == [b"v"]
    assert found[RECEIPT][5] & 4, "no primary answered, and the receipt says so"
    assert client.ask(Op.GET, b"nothing", {})[CODE] == "unavailable" or holders(cluster, b"nothing") != inside
    assert sum(sum(hints(member).values()) for member in outside) >= 2


@pytest.mark.parametrize("survivor", range(3))
def test_a_relay_that_takes_over_stands_in_for_a_replica_that_is_down(survivor) -> None:
    """The last replica refuses to coordinate, but takes its copy. It must count beside the relay."""
    cluster = Cluster(4)
    down, (relay,) = holders(cluster, b"k"), outsiders(cluster, b"k")
    last = down.pop(survivor)
    for member in down:
        cluster.kill(member)
    last.node.coordinator.draining = True
    assert pipe(relay).ask(Op.PUT, b"k", b"v", None, W1, {})[0] == Op.WRITTEN
    assert hints(relay).keys() == {member.node.cluster.own.id for member in down}
    assert values(pipe(relay).ask(Op.GET, b"k", {})) == [b"v"]


def test_a_silent_replica_is_stood_in_for_and_counts_once_with_its_stand_in() -> None:
    cluster = Cluster(5)
    first, second, third = holders(cluster, b"k")
    cluster.hold(first, third)
    client = pipe(first)
    client.send([Op.PUT, 9, b"k", b"v", None, W1, {"w": 3}])
    cluster.step()
    assert client.answers() == []
    first.node.coordinator.suspect(first.node.cluster.peers[third.node.cluster.own.id])
    cluster.pump(first)
    cluster.run_until(lambda: len(client.received) > 0)
    assert client.answers()[0][PUT_RECEIPT] == [3, 3, 2, 1, 3, 1]
    cluster.release(first, third)
    cluster.run_until(lambda: stored(third, b"k") is not None)
    assert stored(second, b"k") is not None


def test_a_get_brings_the_stale_up_to_date_after_its_answer() -> None:
    cluster = Cluster(3)
    first, second, third = holders(cluster, b"k")
    record = Record().put(actor=7, counter=1, time=5, write_id=W1, value=b"v")
    second.node.cluster.replica.merge(KEY, record)
    assert values(pipe(first).ask(Op.GET, b"k", {"r": 3})) == [b"v"]
    cluster.run_until(lambda: stored(first, b"k") is not None and stored(third, b"k") is not None)
    assert stored(first, b"k").digest() == record.digest() == stored(third, b"k").digest()  # type: ignore[union-attr]


def test_read_repair_waits_a_moment_for_stragglers_and_repairs_them_too() -> None:
    cluster = Cluster(3)
    first, _, third = holders(cluster, b"k")
    cluster.hold(first, third)
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {})[0] == Op.WRITTEN
    cluster.held.clear()  # the write to the third is lost
    assert values(pipe(first).ask(Op.GET, b"k", {"r": 2})) == [b"v"]
    cluster.run_until(lambda: stored(third, b"k") is not None, limit_ms=500)


def test_dw_waits_for_flushes_whatever_the_durability() -> None:
    cluster = Cluster(3, group=False)
    first, *others = holders(cluster, b"k")
    for member in others:
        member.syncing = False
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {})[PUT_RECEIPT][4] == 0
    receipt = pipe(first).ask(Op.PUT, b"k", b"w", None, W2, {"dw": 1, "w": 1})[PUT_RECEIPT]
    assert receipt[4] == 1
    assert receipt[4] <= receipt[1]
    late = pipe(first).ask(Op.PUT, b"k", b"x", None, W3, {"w": 1, "dw": 2, "timeout": 200})
    assert (late[CODE], late[-1]["needed"]) == ("timeout", 2)
    assert "synced replicas" in late[CODE + 1]


def test_dw_counts_seats_while_one_is_on_its_way() -> None:
    """As W does: with two of three seats served, three cannot have it synced, although every holder has."""
    cluster = Cluster(5)
    first, _, third = holders(cluster, b"k")
    partition = third.node.cluster.partition_of(KEY)
    third.node.cluster.change_own(
        Batch(), dropped=[seat for seat in third.node.cluster.own_seats() if seat.partition == partition]
    )
    cluster.run_until(lambda: len(first.node.cluster.seats.owners[partition]) == 2)
    for name in ("dw", "w"):
        refused = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {name: 3})
        assert (refused[CODE], refused[-1]["needed"]) == ("unavailable", 3)
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"dw": 2})[PUT_RECEIPT][4] == 2


def test_pr_and_pw_count_primaries_alone() -> None:
    cluster = Cluster(5)
    inside = holders(cluster, b"k")
    cluster.kill(inside[2])
    client = pipe(inside[0])
    for op, name in ((Op.PUT, "pw"), (Op.GET, "pr")):
        fields = (b"k", b"v", None, W1) if op is Op.PUT else (b"k",)
        assert client.ask(op, *fields, {name: 2})[0] in (Op.WRITTEN, Op.FOUND)
        assert client.ask(op, *fields, {name: 3})[CODE] == "unavailable"


def test_a_frame_read_before_a_round_is_refused_and_sent_again_read_anew() -> None:
    cluster = Cluster(3)
    first, second, third = holders(cluster, b"k")
    second.node.cluster.replica.raise_epoch(5)
    third.node.cluster.replica.raise_epoch(5)
    before = cluster.now_ns
    answer = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 3})
    assert answer[PUT_RECEIPT][:2] == [3, 3]
    assert first.node.cluster.replica.epoch == 5
    assert cluster.now_ns - before < 1_000_000_000


def test_a_put_overtaken_while_it_is_sent_again_tells_no_context_of_what_it_did_not_show() -> None:
    """Found by `dynafast sim --seed 220`: the record is read anew, and its only version is another client's by then."""
    cluster = Cluster(3)
    first, second, third = holders(cluster, b"k")
    third.node.cluster.replica.raise_epoch(5)
    client, other = pipe(first), pipe(second)
    client.send([Op.PUT, 9, b"k", b"a", None, W1, {"w": 3}])
    cluster.run_until(lambda: stored(second, b"k") is not None)
    context = other.ask(Op.GET, b"k", {"r": 1})[CONTEXT]
    assert other.ask(Op.PUT, b"k", b"b", context, W2, {"w": 2})[0] == Op.WRITTEN
    cluster.run_until(lambda: len(client.received) > 0)
    answer = client.answers()[0]
    assert answer[0] == Op.WRITTEN
    assert answer[PUT_CONTEXT] is None


def test_hints_are_counted_the_same_after_a_restart() -> None:
    cluster = Cluster(5)
    inside = holders(cluster, b"k")
    cluster.kill(inside[2])
    for number in range(20):
        assert pipe(inside[0]).ask(Op.PUT, b"k%d" % number, b"v", None, b"%016d" % number, {})[0] == Op.WRITTEN
    cluster.step()
    before = {member.name: dict(member.node.cluster.replica.hints.pending) for member in cluster.members if member.up}
    assert sum(count for metrics in before.values() for count, _ in metrics.values()) > 0
    for member in [member for member in cluster.members if member.up]:
        cluster.crash(member)
        cluster.restart(member)
        assert dict(member.node.cluster.replica.hints.pending) == before[member.name]


def test_a_relayed_get_is_asked_of_a_second_replica_when_the_first_is_slow() -> None:
    cluster = Cluster(5)
    asked = outsiders(cluster, b"k")[0]
    client = pipe(asked)
    client.ask(Op.PUT, b"k", b"v", None, W1, {})
    for _ in range(50):
        client.ask(Op.GET, b"k", {})
    first = holders(cluster, b"k")[0]
    cluster.hold(asked, first)
    before = cluster.now_ns
    assert values(client.ask(Op.GET, b"k", {})) == [b"v"]
    assert cluster.now_ns - before < 500_000_000


def test_a_relayed_write_goes_to_another_replica_when_the_first_stops_without_having_read_it() -> None:
    cluster = Cluster(5)
    asked = outsiders(cluster, b"k")[0]
    first, second, _ = holders(cluster, b"k")
    client = pipe(asked)
    cluster.hold(asked, first)
    client.send([Op.PUT, 1, b"k", b"v", None, W1, {}])
    cluster.enter(first)
    first.node.dismiss()
    cluster.pump(first)
    answers: list[list[Any]] = []
    cluster.run_until(lambda: answers.extend(client.answers()) or bool(answers))
    assert answers[0][:2] == [Op.WRITTEN, 1]
    assert values(pipe(second).ask(Op.GET, b"k", {})) == [b"v"]


def test_a_relayed_update_is_not_uncertain_if_its_home_stops_while_it_owes_the_relay_another_response():
    cluster = Cluster(3)
    home, relay, _ = holders(cluster, b"k")
    other = next(key for key in (b"%d" % number for number in range(100)) if holders(cluster, key)[0] is relay)
    client = pipe(relay)
    home.syncing = False
    assert client.ask(Op.PUT, other, b"v", None, bytes(16), {})[0] == Op.WRITTEN  # the home's STORED is in flight
    cluster.enter(home)
    home.node.dismiss()
    home.syncing = True
    stamped = {"only": True, "time": relay.node.coordinator.time}
    assert client.ask(Op.PUT, b"k", b"v", None, W1, stamped)[0] == Op.WRITTEN


def test_a_stopping_node_leaves_it_to_its_peers_to_close_their_links():
    cluster = Cluster(2)
    stopping, peer = cluster.members
    cluster.hold(stopping, peer)
    stopping.node.dismiss()
    cluster.pump(stopping)
    assert stopping.node.callers == 1
    cluster.release(stopping, peer)
    assert stopping.node.callers == 0


def test_no_more_is_kept_for_one_node_than_the_cap() -> None:
    cluster = Cluster(2, replicas=2)
    member = cluster.members[0]
    replica = type(member.node.cluster.replica)(member.store, partitions=16, hint_bytes_max=1000)
    replica.start(b"\1" * 16)
    kept = 0
    for number in itertools.count():
        record = Record().put(actor=7, counter=1, time=5, write_id=W1, value=bytes(100))
        try:
            replica.merge(object_key(number << 40, b"x%d" % number), record, b"12345678")
        except HintsFullError:
            break
        kept += 1
    assert 3 <= kept <= 10
    assert replica.hints.pending[b"12345678"][0] == kept


def test_a_node_that_comes_back_serves_when_it_has_heard_from_another_or_nobody_is_there() -> None:
    cluster = Cluster(3)
    first, *others = cluster.members
    cluster.kill(first)
    cluster.restart(first)
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 1})[CODE] == "starting"
    assert pipe(first).ask(Op.GET, b"k", {"r": 1})[CODE] == "starting"
    before = cluster.now_ns
    cluster.run_until(lambda: not first.node.coordinator.starting)
    assert cluster.now_ns - before < 500_000_000
    for member in cluster.members:
        cluster.kill(member)
    cluster.restart(first)
    before = cluster.now_ns
    cluster.run_until(lambda: not first.node.coordinator.starting)
    assert 1_900_000_000 < cluster.now_ns - before < 2_500_000_000
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 1})[0] == Op.WRITTEN
    assert not any(member.up for member in others)


def test_a_node_that_ends_keeps_nothing_more_for_others() -> None:
    """A leaving node has handed its hints on: a later one would go with it."""
    cluster = Cluster(5)
    first, _, third = holders(cluster, b"k")
    cluster.kill(third)
    ending, other = outsiders(cluster, b"k")
    ending.node.coordinator.draining = True
    answer = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 3})
    assert answer[PUT_RECEIPT][:4] == [3, 3, 2, 1]
    assert (hints(ending), hints(other)) == ({}, {third.node.cluster.own.id: 1})
