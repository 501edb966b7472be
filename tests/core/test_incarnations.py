"""Of all starts of a node and of copies of its folder, the right one goes on."""

import copy
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynafast.core.cluster.entries import Entry, Membership, started_again
from dynafast.core.cluster.identity import load_entries
from dynafast.core.membership import incarnations
from dynafast.core.membership.incarnations import Incarnations
from dynafast.errors import PeerProtocolError
from dynafast.protocol import Op, Status
from dynafast.protocol.messages import EARLIER_MAX
from tests.core.harness import MS, Cluster, Member, Pipe

FIRST = Entry(
    id=b"aaaaaaaa", name="n", address="h:1", weight=1, zone="z", host="h", status=Status.UP, generation=1, version=1,
    incarnation=b"first---",
)  # fmt: skip


def starts_from(last: Entry, count: int, *, tag: str) -> list[Entry]:
    """The entries of so many starts, one after the other, on one folder."""
    found = []
    for number in range(count):
        last = started_again(last, f"{tag}{number:07}".encode())
        found.append(last)
    return found


@pytest.mark.parametrize("before", [0, 1, 30])
@pytest.mark.parametrize("missed", [1, 2, 16, 17, 40])
def test_old_copy_may_never_speak_however_many_starts_it_missed(before: int, missed: int) -> None:
    copied = [FIRST, *starts_from(FIRST, before, tag="a")][-1]
    known = starts_from(copied, missed, tag="b")[-1]
    for start in starts_from(copied, EARLIER_MAX, tag="c"):  # its own starts in vain do not help it
        assert not start.start.may_speak(known.start)


@given(st.integers(0, 40), st.integers(0, 40))
def test_next_start_of_a_folder_may_speak_whatever_of_it_others_have_missed(heard: int, since: int) -> None:
    chain = [FIRST, *starts_from(FIRST, heard + since, tag="a")]
    assert chain[-1].start.may_speak(chain[heard].start)


def test_copy_that_lacks_the_last_change_of_the_same_start_may_not_speak() -> None:
    changed = Entry.from_wire({**FIRST.to_wire(), "version": 2})
    assert started_again(changed, b"next----").start.may_speak(changed.start)
    assert not started_again(FIRST, b"next----").start.may_speak(changed.start)


def test_start_that_has_outlived_a_copy_may_speak_again() -> None:
    aside = started_again(FIRST, b"copy----")
    assert not FIRST.start.may_speak(aside.start), "it has not heard of the copy yet, or is long over"
    outlived = Entry.from_wire({**FIRST.to_wire(), "generation": aside.generation + 1, "version": 2})
    assert outlived.start.may_speak(aside.start)
    assert not aside.start.may_speak(outlived.start)


def test_entry_written_before_there_were_incarnations_is_read_and_followed() -> None:
    fields = {name: value for name, value in FIRST.to_wire().items() if name not in ("incarnation", "earlier")}
    old = Entry.from_wire(fields)
    new = started_again(old, b"new-----")
    assert new.start.may_speak(old.start)
    assert not started_again(old, b"other---").start.may_speak(new.start)


@pytest.mark.parametrize(
    "fields",
    [
        {"incarnation": b"short"},
        {"incarnation": "text"},
        {"earlier": None},
        {"earlier": [[1, 1]]},
        {"earlier": [[1, -1, b"12345678"]]},
        {"earlier": [[1, 1, b"12345678"]] * (EARLIER_MAX + 1)},
    ],
)
def test_malformed_start_is_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(PeerProtocolError, match="malformed"):
        Entry.from_wire({**FIRST.to_wire(), **fields})


# One folder: its starts, and changes of the entry since each.
chain = [
    Entry.from_wire({**start.to_wire(), "version": version})
    for start in [FIRST, *starts_from(Entry.from_wire({**FIRST.to_wire(), "version": 3}), 4, tag="a")]
    for version in ((1, 2, 3) if start is FIRST else (1,))
]
told = st.lists(st.sampled_from(chain), max_size=4)


@settings(max_examples=200)
@given(told, told, told)
def test_all_nodes_end_with_one_entry_in_whatever_order_they_hear(
    a: list[Entry], b: list[Entry], c: list[Entry]
) -> None:
    """Merging is commutative, associative and idempotent."""

    def merged(*parts: list[Entry]) -> dict[bytes, Entry]:
        membership = Membership()
        for part in parts:
            membership.merge(part)
        return membership.entries

    whole = merged(a, b, c)
    assert merged(c, b, a) == merged(b, a, c) == whole
    assert merged(list(merged(a, b).values()), c) == merged(a, list(merged(b, c).values())) == whole
    assert merged(list(whole.values()), a, b, c) == whole


@given(st.lists(st.sampled_from(starts_from(FIRST, 9, tag="c")), max_size=5), st.integers(1, 5))
def test_a_member_that_knows_better_believes_no_old_copy(heard: list[Entry], missed: int) -> None:
    """However often the copy was started, only the removal of the node replaces what the copy lacks."""
    known = starts_from(FIRST, missed, tag="b")[-1]
    membership = Membership([known])
    assert membership.merge(heard) == []
    assert membership.entries == {known.id: known}
    removed = Entry.from_wire({**heard[0].to_wire(), "status": "removed"}) if heard else None
    assert removed is None or membership.merge([removed]) == [removed]


# ---- nodes


def start_copy(cluster: Cluster, member: Member, address: str) -> Member:
    """Start a copy of a member's folder at another address, while the member runs."""
    store = copy.deepcopy(member.store)
    store.close()
    store.reopen()
    twin = Member(cluster, address, store, group=True)
    last = next(entry for entry in load_entries(store) if entry.id == member.node.cluster.own.id)
    cluster._boot(twin, started_again(last, cluster.rng.randbytes(8), address=address))
    cluster.members.append(twin)
    return twin


def test_copy_that_meets_its_node_at_the_last_address_ends_and_says_where_it_runs() -> None:
    cluster = Cluster(3)
    live = cluster.members[1]
    twin = start_copy(cluster, live, "aside")
    cluster.run_until(lambda: twin.node.ended is not None)
    assert (twin.node.ended, twin.node.runner.component(Incarnations).rival) == ("copy", live.name)
    assert live.up
    assert live.node.ended is None


def test_member_that_is_called_by_a_copy_asks_the_node_before_it_answers() -> None:
    cluster = Cluster(3)
    live, other = cluster.members[1:]
    begun = started_again(live.node.cluster.own, b"copy----", address="aside")

    def call() -> list[Any]:
        hello = {
            "node": begun.id,
            "cluster": cluster.facts.cluster,
            "to": other.node.cluster.own.id,
            "name": begun.name,
        }
        return Pipe(other).hello(role="peer", **hello, **begun.start.to_wire())

    assert call()[:3] == [Op.ERROR, 0, "earlier-start"]
    for _ in range(3):
        cluster.step()
    code, _, details = call()[2:]
    assert (code, details) == ("alive", {"name": live.name, "address": live.name})


def test_live_node_that_hears_of_a_copy_of_its_folder_tells_a_newer_entry() -> None:
    cluster = Cluster(3)
    live = cluster.members[1]
    aside = starts_from(live.node.cluster.own, 3, tag="c")[-1]
    cluster.members[0].node.cluster.learn([aside])
    cluster.run_until(
        lambda: cluster.members[2].node.cluster.membership.entries[aside.id].generation > aside.generation
    )
    assert live.node.ended is None
    assert live.node.cluster.own.incarnation != aside.incarnation
    cluster.settle()
    assert cluster.members[0].node.cluster.membership.entries[aside.id] == live.node.cluster.own


def test_node_at_a_new_address_is_silent_while_its_last_start_may_come_back() -> None:
    cluster = Cluster(3)
    moved = cluster.members[1]
    cluster.kill(moved)
    last = next(entry for entry in load_entries(moved.store) if entry.id == moved.node.cluster.own.id)
    cluster._boot(moved, started_again(last, b"moved---", address="elsewhere"))
    began_ns = cluster.now_ns
    while cluster.now_ns < began_ns + incarnations.CALL_NS:
        cluster.enter(moved)
        moved.node.tick()
        assert moved.node.wanted() == {last.id: last.address}
        assert not moved.node.serves
        cluster.now_ns += 100 * MS
    cluster.enter(moved)
    moved.node.tick()
    assert set(moved.node.wanted()) == {member.node.cluster.own.id for member in cluster.members} - {last.id}
    cluster.settle()
    assert cluster.members[0].node.cluster.membership.entries[last.id].address == "elsewhere"


def test_node_that_finds_nobody_looks_for_each_member_at_its_address_and_at_all_seeds() -> None:
    cluster = Cluster(3)
    node, others = cluster.members[0].node, cluster.members[1:]
    node._links._seeds = ["seed:1", "seed:2"]
    node._links._sought.clear()
    assert node.wanted() == {}
    for member in others:
        cluster.kill(member)
    assert node.wanted() == {other.node.cluster.own.id: other.name for other in others}
    asked = {item for _ in range(100) for item in node.wanted().items()}
    assert asked == {(other.node.cluster.own.id, at) for other in others for at in (other.name, "seed:1", "seed:2")}
