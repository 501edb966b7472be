"""Writes that their client has sent again, since it does not know what became of them: they take effect once."""

from typing import Any

import pytest

from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import Op
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster, Member
from tests.core.requests import CODE, CONTEXT, PUT_CONTEXT, PUT_RECEIPT, W1, W2, pipe, stored, values
from tests.core.stories import holders, okey
from tests.core.tombstones import LONG_MS, nowhere

DOT, LIVE = 2, 3


def sent(member: Member, **options: object) -> dict[str, object]:
    """Return the options of a put that is first sent now."""
    return {"time": member.node.coordinator.time, **options}


def repeated(options: dict[str, object]) -> dict[str, object]:
    return {**options, "repeat": True}


def found(member: Member, key: bytes = b"k") -> list[bytes]:
    return values(pipe(member).ask(Op.GET, key, {"r": 3}))


def alone(cluster: Cluster, member: Member, value: bytes = b"v", write_id: bytes = W1) -> dict[str, object]:
    """Let one replica execute a put while the others are down; they come back, and it dies. Return its options."""
    others = [other for other in holders(cluster, b"k") if other is not member]
    for other in others:
        cluster.kill(other)
    options = sent(member, w=1, sloppy=False)
    assert pipe(member).ask(Op.PUT, b"k", value, None, write_id, options)[0] == Op.WRITTEN
    cluster.kill(member)
    for other in others:
        cluster.restart(other)
    cluster.run_until(lambda: all(other.node.serves for other in others))
    return options


def test_a_repeat_of_a_write_that_is_there_writes_nothing_and_counts_the_replicas_anew() -> None:
    cluster = Cluster(3)
    first, second, _ = cluster.members
    options = sent(first, w=3)
    written = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, options)
    again = pipe(second).ask(Op.PUT, b"k", b"v", None, W1, repeated(options))
    assert again[DOT] == written[DOT]
    assert (again[LIVE], again[PUT_RECEIPT][:2]) == (1, [3, 3])
    assert again[PUT_CONTEXT] is not None
    assert found(first) == [b"v"]


def test_a_repeat_needs_the_time_at_which_the_write_was_first_sent() -> None:
    cluster = Cluster(1)
    assert cluster.client(0).ask(Op.PUT, b"k", b"v", None, W1, {"repeat": True})[CODE] == "bad-request"


def test_a_repeat_after_the_value_was_deleted_is_done_and_brings_nothing_back() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.members
    options = sent(first, w=3)
    context = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, options)[PUT_CONTEXT]
    pipe(second).ask(Op.PUT, b"k", None, context, W2, sent(second, w=3))
    again = pipe(third).ask(Op.PUT, b"k", b"v", None, W1, repeated(options))
    assert (again[0], again[DOT][:2], again[LIVE]) == (Op.WRITTEN, [name_of(W1), 1], 0)
    assert found(first) == found(second) == []


def test_the_first_copy_that_comes_after_its_repeat_was_replaced_does_nothing() -> None:
    cluster = Cluster(3)
    first, second, third = cluster.members
    options = sent(first, w=3)
    assert pipe(second).ask(Op.PUT, b"k", b"old", None, W1, repeated(options))[DOT][:2] == [name_of(W1), 1]
    pipe(second).ask(Op.PUT, b"k", b"new", None, W2, sent(second, w=3, overwrite=True))
    response = pipe(first).ask(Op.PUT, b"k", b"old", None, W1, {**options, "overwrite": True})
    # Its stamp is below that of the overwrite, and its sender waits no more.
    assert response[CODE] == "late"
    assert found(third) == [b"new"]


def test_copies_at_two_nodes_that_did_not_hear_of_each_other_are_replaced_together() -> None:
    cluster = Cluster(5)
    first, second, third = holders(cluster, b"k")
    options = alone(cluster, first)
    assert pipe(second).ask(Op.PUT, b"k", b"v", None, W1, repeated({**options, "w": 2}))[0] == Op.WRITTEN
    context = pipe(third).ask(Op.GET, b"k", {})[CONTEXT]
    assert pipe(third).ask(Op.PUT, b"k", b"next", context, W2, sent(third))[0] == Op.WRITTEN
    cluster.restart(first)
    cluster.settle()
    cluster.run_until(lambda: found(first) == [b"next"])
    assert found(second) == found(third) == [b"next"]


def test_a_repeat_that_too_few_seats_can_judge_is_refused() -> None:
    cluster = Cluster(5)
    first, second, third = holders(cluster, b"k")
    options = sent(first)
    for member in (second, third):
        cluster.kill(member)
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, repeated(options))[CODE] == "unavailable"
    assert stored(first, b"k") is None
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W2, sent(first))[0] == Op.WRITTEN, "a new write is taken"


def overwritten(cluster: Cluster, member: Member, count: int) -> None:
    for number in range(count):
        pipe(member).ask(Op.PUT, b"k", b"%d" % number, None, b"%016d" % number, sent(member, overwrite=True))


@pytest.mark.parametrize(("overwrite", "outcome"), [(False, "uncertain"), (True, None)])
def test_a_repeat_after_too_many_other_writes_is_uncertain_or_an_overwrite_that_was_overwritten(
    *, overwrite: bool, outcome: str | None
) -> None:
    cluster = Cluster(3)
    first, second, _ = cluster.members
    options = sent(first, overwrite=overwrite)
    overwritten(cluster, second, 6)
    answer = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, repeated(options))
    assert (answer[CODE] if answer[0] == Op.ERROR else None) == outcome
    assert found(second) == [b"5"]


def test_a_repeated_overwrite_from_a_clock_far_ahead_is_not_taken_for_one_that_was_overwritten() -> None:
    """Its time cannot be compared with the versions, so none of them is surely later."""
    cluster = Cluster(3)
    first = cluster.members[0]
    overwritten(cluster, first, 5)
    ahead = first.node.coordinator.time + (3_600_000 << 16)
    options = {"time": ahead, "overwrite": True, "repeat": True}
    assert pipe(first).ask(Op.PUT, b"k", b"v", None, W1, options)[CODE] == "future-time"
    assert found(first) == [b"4"]


def test_a_version_has_the_names_of_the_last_four_writes_that_it_replaced() -> None:
    cluster = Cluster(1)
    (member,) = cluster.members
    context = None
    for number in range(6):
        context = pipe(member).ask(Op.PUT, b"k", b"v", context, b"%016d" % number, sent(member))[PUT_CONTEXT]
    record = stored(member, b"k")
    assert record is not None
    assert record.replaced == (tuple(name_of(b"%016d" % number) for number in (4, 3, 2, 1)),)


def test_a_put_that_was_first_sent_before_a_round_took_something_away_is_late() -> None:
    cluster = Cluster(3)
    first, second, _ = cluster.members
    options = sent(first)
    cluster.now_ns += 10_000_000
    context = pipe(first).ask(Op.PUT, b"k", b"v", None, W1, {"w": 3})[PUT_CONTEXT]
    pipe(first).ask(Op.PUT, b"k", None, context, W2, {"w": 3})
    cluster.run_until(lambda: nowhere(cluster), limit_ms=LONG_MS)
    refused = pipe(second).ask(Op.PUT, b"k", b"v", None, W1, options)
    assert refused[CODE] == "late"
    told = refused[4]["time"]
    assert pipe(second).ask(Op.PUT, b"k", b"v", None, W1, {"time": told})[0] == Op.WRITTEN


def test_a_put_that_was_first_sent_over_a_minute_ago_is_late() -> None:
    cluster = Cluster(1)
    client = cluster.client(0)
    options = {"time": client.ask(Op.PUT, b"other", b"v", None, W2, {})[6]}
    cluster.now_ns += 61_000_000_000
    assert client.ask(Op.PUT, b"other", b"w", None, W1, {})[0] == Op.WRITTEN
    assert client.ask(Op.PUT, b"k", b"v", None, W1, options)[CODE] == "late"


def test_a_put_with_only_is_refused_when_there_is_a_version_that_its_client_was_not_shown() -> None:
    cluster = Cluster(3)
    client = pipe(holders(cluster, b"k")[0])

    def put(value: bytes, context: Any, number: int) -> list[Any]:
        return client.ask(Op.PUT, b"k", value, context, b"%016d" % number, {"only": True})

    first = put(b"1", None, 1)
    assert put(b"2", None, 2)[CODE] == "conflict"
    second = put(b"2", first[PUT_CONTEXT], 3)
    assert second[0] == Op.WRITTEN
    assert put(b"2", first[PUT_CONTEXT], 4)[CODE] == "conflict"
    assert found(cluster.members[0]) == [b"2"]


def test_a_repeat_for_seats_alone_is_no_fallback_when_the_seat_moves_on_meanwhile() -> None:
    """The node that the repeat was sent to gives its seat away while it asks what became of the write."""
    cluster = Cluster(5)
    first, second, third = holders(cluster, b"k")
    cluster.hold(second, first)
    cluster.hold(third, first)
    client = pipe(first)
    client.send([Op.PUT, 9, b"k", b"v", None, W1, repeated(sent(first, w=1, dw=2, sloppy=False))])
    first.node.cluster.change_own(Batch(), dropped=first.node.cluster.own_seats())
    cluster.release(third, first)
    for _ in range(5):
        cluster.step()
    answers = client.answers()
    cluster.release(second, first)
    cluster.run_until(lambda: bool(answers.extend(client.answers()) or answers))
    primaries, fallbacks = answers[0][PUT_RECEIPT][2:4]
    assert (answers[0][0], primaries >= 2, fallbacks) == (Op.WRITTEN, True, 0)


def test_a_context_that_has_seen_the_repeat_replaces_the_first_copy_too() -> None:
    """A replica has both copies of a write. The writer that follows was shown the repeat by another replica."""
    first = Record().put(actor=7, counter=1, time=5, write_id=W1, value=b"v")
    again = Record().put(actor=name_of(W1), counter=1, time=5, write_id=W1, value=b"v")
    after = first.merge(again).put(actor=9, counter=1, time=6, write_id=W2, value=b"w", context=again.context)
    assert [version[4] for version in after.versions] == [b"w"]


def test_a_version_names_what_its_writer_was_shown_before_what_its_coordinator_had() -> None:
    """With many siblings not all names have room. The newest sibling, which the coordinator lacks, must be named."""
    cluster = Cluster(3)
    first, second, third = holders(cluster, b"k")
    for number in range(6):
        pipe(first).ask(Op.PUT, b"k", b"%d" % number, None, bytes([100 + number]) * 16, sent(first, w=3))
    cluster.hold(second, first)
    cluster.hold(second, third)
    pipe(second).ask(Op.PUT, b"k", b"newest", None, W1, sent(second, w=1))
    shown = pipe(second).ask(Op.GET, b"k", {"r": 1})
    assert len(values(shown)) == 7
    copy = Record().put(actor=name_of(W1), counter=1, time=5, write_id=W1, value=b"newest")
    third.node.cluster.replica.merge(okey(b"k"), copy)  # its client has sent it again
    pipe(first).ask(Op.PUT, b"k", b"all", shown[CONTEXT], W2, sent(first, w=2))
    assert values(pipe(third).ask(Op.GET, b"k", {"r": 2})) == [b"all"]
