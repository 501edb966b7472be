"""What a change does to the state of an atomic key, and how records carry that state."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.data.atomic import Register, accepted_record, holds_value, register_of
from dynafast._ext.data.change import Change
from dynafast._ext.data.record import Record

SET, DELETE, ADD, EXPIRE, RUN = 1, 2, 3, 4, 5
MS = 1 << 16
NOW = 1_700_000_000_000 * MS


def change(action: int, argument: bytes | int | None = None, *, id: int = 1, sent: int = NOW, **options: int) -> Change:
    return Change(action, argument, write_id=id.to_bytes(16, "big"), sent=sent, **options)  # type: ignore[arg-type]


def test_a_change_makes_a_new_version_and_its_copy_changes_nothing() -> None:
    done = Register().after(change(SET, b"a"), NOW + 1, 0)
    assert (done.register.value, done.result, done.code) == (b"a", done.register.version, None)
    other = done.register.after(change(SET, b"b", id=2), NOW + 2, 0)
    again = other.register.after(change(SET, b"a"), NOW + 3, 0)
    assert (again.result, again.register.value) == (done.result, b"b")


def test_what_a_repeat_could_not_do_its_first_copy_cannot_do_later() -> None:
    held = Register().after(change(SET, b"a"), NOW + 1, 0).register
    refused = held.after(change(SET, b"b", id=2, version=0, repeat=True), NOW + 2, 0)
    assert (refused.code, refused.register.version, refused.register.value) == ("conflict", held.version, b"a")
    gone = refused.register.after(change(DELETE, id=3), NOW + 3, 0).register
    assert gone.after(change(SET, b"b", id=2, version=0), NOW + 4, 0).code == "conflict"
    nothing = gone.after(change(DELETE, id=4, repeat=True), NOW + 5, 0)
    assert nothing.result == 0
    new = nothing.register.after(change(SET, b"c", id=5), NOW + 6, 0).register
    late = new.after(change(DELETE, id=4), NOW + 7, 0)
    assert (late.result, late.register.value) == (0, b"c")
    assert register_of(accepted_record(late.register, NOW + 8)).changes == late.register.changes


def test_a_version_must_fit() -> None:
    held = Register().after(change(SET, b"a", version=0), NOW + 1, 0).register
    assert held.after(change(SET, b"b", id=2, version=0), NOW + 2, 0).code == "conflict"
    assert held.after(change(SET, b"b", id=2, version=held.version + 1), NOW + 2, 0).code == "conflict"
    assert held.after(change(SET, b"b", id=2, version=held.version), NOW + 2, 0).register.value == b"b"
    gone = held.after(change(DELETE, id=3), NOW + 3, 0).register
    assert gone.after(change(SET, b"c", id=4, version=gone.version), NOW + 4, 0).code == "conflict"
    assert gone.after(change(SET, b"c", id=4, version=0), NOW + 4, 0).register.value == b"c"


def test_a_copy_that_nobody_could_recognise_is_not_done() -> None:
    held = Register()
    for number in range(20):
        held = held.after(
            change(ADD, 1, id=number, sent=NOW + number * 1000 * MS), NOW + number * 1000 * MS + 1, 0
        ).register
    assert len(held.changes) == 8
    late, retry = (change(ADD, 1, id=3, sent=NOW + 3000 * MS, repeat=repeat) for repeat in (False, True))
    assert held.after(late, NOW + 30_000 * MS, 0).code == "late"
    assert held.after(retry, NOW + 30_000 * MS, 0).code == "uncertain"
    assert Register().after(change(ADD, 1), NOW + 1, NOW + 1).code == "late", "a round may have forgotten it"


@pytest.mark.parametrize(("age_ms", "count"), [(119_000, 2), (121_000, 1)])
def test_a_change_stays_listed_for_the_longest_timeout_on_a_clock_that_is_ahead(age_ms: int, count: int) -> None:
    first = Register().after(change(ADD, 1), NOW + 1, 0).register
    later = NOW + age_ms * MS
    held = first.after(change(ADD, 1, id=2, sent=later), later + 1, 0).register
    assert len(held.changes) == count
    retry = held.after(change(ADD, 1, repeat=True), later + 2, 0)
    assert (retry.code, retry.register.value) == (None if count == 2 else "uncertain", b"2")


def test_many_changes_in_a_second_are_remembered() -> None:
    held = Register()
    for number in range(100):
        held = held.after(change(ADD, 1, id=number, sent=NOW + number * MS), NOW + number * MS + 1, 0).register
    assert len(held.changes) == 64
    assert held.after(change(ADD, 1, id=40, sent=NOW + 40 * MS), NOW + 200 * MS, 0).result == 41


def test_a_lower_fencing_number_is_refused() -> None:
    held = Register().after(change(SET, b"a", fence=7), NOW + 1, 0).register
    assert held.after(change(SET, b"b", id=2, fence=6), NOW + 2, 0).code == "fenced"
    assert held.after(change(SET, b"b", id=2, fence=7), NOW + 2, 0).code is None


@pytest.mark.parametrize(
    ("action", "argument", "version", "code"),
    [(DELETE, None, None, None), (EXPIRE, None, None, None), (SET, b"a", 1, "conflict")],
)
def test_a_change_without_effect_stores_a_higher_fencing_token(action, argument, version, code) -> None:
    first = Register().after(change(action, argument, version=version, fence=7), NOW + 1, 0)
    held = first.register
    assert (first.code, held.value, held.version, held.fence) == (code, None, 0, 7)
    assert held.after(change(action, argument, id=2, version=version, fence=7), NOW + 2, 0).register is held


def test_only_numbers_can_be_added_to() -> None:
    text = Register().after(change(SET, b"007"), NOW + 1, 0).register
    assert text.after(change(ADD, 1, id=2), NOW + 2, 0).code == "not-a-number"
    most = Register().after(change(ADD, 2**63 - 1), NOW + 1, 0).register
    assert most.after(change(ADD, 1, id=2), NOW + 2, 0).code == "not-a-number"


def test_a_value_ends() -> None:
    held = Register().after(change(ADD, 5, ttl_ms=10), NOW + 1, 0).register
    assert not held.is_over(NOW + 9 * MS)
    assert held.is_over(NOW + 10 * MS)
    assert held.after(change(ADD, 1, id=2), NOW + 9 * MS, 0).register.end == held.end, "an addition keeps the end"
    assert held.after(change(ADD, 1, id=2), NOW + 10 * MS, 0).result == 1
    assert held.after(change(EXPIRE, id=2), NOW + 9 * MS, 0).register.end == 0


@given(
    changes=st.lists(
        st.tuples(
            st.sampled_from([(SET, b""), (SET, b"text"), (DELETE, None), (ADD, 3), (EXPIRE, None)]), st.integers(0, 50)
        ),
        max_size=80,
    )
)
def test_a_record_carries_the_state(changes: list[tuple[tuple[int, bytes | int | None], int]]) -> None:
    held = Register()
    for number, ((action, argument), ttl_ms) in enumerate(changes):
        held = held.after(change(action, argument, id=number, ttl_ms=ttl_ms), NOW + number + 1, 0).register
    record = Record.decode(accepted_record(held, NOW).encode())
    found = register_of(record)
    for name in ("value", "version", "forgotten", "fence", "changes"):
        assert getattr(found, name) == getattr(held, name)
    assert found.end == (held.end if held.value is not None else 0)
    assert holds_value(record) == (held.value is not None)
    assert record.expiry() == (max(1, held.version) if held.value is None else held.end or 2**64 - 1)


def test_a_merge_keeps_the_state_of_the_higher_ballot() -> None:
    one, two = (
        accepted_record(Register(b"one", version=1), NOW + 1),
        accepted_record(Register(b"two", version=2), NOW + 257),
    )
    assert register_of(one.merge(two)).value == register_of(two.merge(one)).value == b"two"


def test_the_replies_of_a_try_that_was_not_agreed_on_are_not_returned() -> None:
    def run() -> Change:
        return Change(
            RUN, [], write_id=bytes(16), sent=NOW + 9, function=lambda held, *_: ((b"new", 0, 0), [held.value])
        )

    stale = Register().after(change(SET, b"stale"), NOW + 1, 0).register
    current = stale.after(change(SET, b"current", id=2, sent=NOW + 8), NOW + 8, 0).register
    loser, winner = run(), run()
    lost, won = stale.after(loser, NOW + 9, 0).register, current.after(winner, NOW + 9, 0).register
    assert lost.version == won.version
    assert won.after(loser, NOW + 20, 0).code == "uncertain"
    assert won.after(winner, NOW + 20, 0).result == [b"current"]
