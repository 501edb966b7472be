"""The history of a key excuses a missing value only as far as the guarantees do."""

from functools import partial

import pytest

from dynafast.sim.checks import judge
from dynafast.sim.checks.history import NOTHING, Kind, ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.faults.clock_faults import YEAR_MS
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


@pytest.fixture
def stage():
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    return stage


def assert_loss_is_noticed(stage, record=None):
    judge.check_final(stage.history(KEY), merged_record(stage.sim, KEY))
    with pytest.raises(ViolationError, match="no-write-lost"):
        judge.check_final(stage.history(KEY), record)


@pytest.mark.parametrize("value", [b"resent", None])
def test_a_resent_overwrite_excuses_no_later_loss(stage, value):
    host = stage.hosts[0]
    stage.put(host, KEY, value, overwrite=True, repeat=True, time=stage.sim.time)
    earlier = merged_record(stage.sim, KEY)
    stage.wait(1)
    stage.put(host, KEY, b"later", overwrite=True)
    assert_loss_is_noticed(stage)
    assert_loss_is_noticed(stage, earlier)


def test_concurrent_overwrites_do_not_excuse_each_other(stage):
    time = stage.sim.time
    for host in stage.hosts:
        stage.put(host, KEY, host.name.encode(), overwrite=True, repeat=True, time=time)
    assert_loss_is_noticed(stage)


@pytest.mark.parametrize("unsure", [False, True])
def test_a_delete_that_no_node_has_stored_excuses_nothing(stage, unsure):
    history, seen = stage.history(KEY), stage.put(stage.hosts[0], KEY, b"ada")
    assert seen is not NOTHING
    delete = history.begin_write(b"never sent......", None, seen, overwrite=True, client="test")
    history.end_write(delete, "failed", unsure=unsure)
    assert_loss_is_noticed(stage)


def test_an_expiry_that_a_touch_has_replaced_excuses_nothing(stage):
    stage.put(stage.hosts[0], KEY, b"ada", ttl=1000)
    stage.touch(stage.hosts[0], KEY, 4000)
    stage.wait(2)
    assert_loss_is_noticed(stage)
    stage.wait(3)
    judge.check_final(stage.history(KEY), None)


def drop_an_element_after_a_leap(stage, *, wrong_clocks, ttl):
    """Write a set, put some clocks a year ahead, and replace the set by one without its element."""
    history, host = stage.history(KEY), stage.hosts[0]
    history.kind = Kind.SET
    stage.put(host, KEY, b"1", ttl=ttl, w=3)
    for wrong in stage.hosts[:wrong_clocks]:
        wrong.set_clock(YEAR_MS)
    stage.wait(15)
    stage.put(host, KEY, b"2", stage.get(host, KEY), w=3)
    judge.check_final(history, merged_record(stage.sim, KEY))


def test_the_elements_of_a_set_expire_with_it_if_most_clocks_leap(stage):
    drop_an_element_after_a_leap(stage, wrong_clocks=2, ttl=YEAR_MS // 2)
    assert stage.outcome(KEY) == [b"2"]


@pytest.mark.parametrize(("wrong_clocks", "ttl"), [(1, YEAR_MS // 2), (2, 2 * YEAR_MS)])
def test_a_leap_that_expires_nothing_excuses_no_lost_element(stage, wrong_clocks, ttl):
    with pytest.raises(ViolationError, match="an element of acknowledged w0 is gone"):
        drop_an_element_after_a_leap(stage, wrong_clocks=wrong_clocks, ttl=ttl)


def begin_a_touch_that_a_read_misses(stage):
    """Return a function that sends a late retry of a touch, and a read that has found the value expired before it."""
    host = stage.hosts[0]
    stage.put(host, KEY, b"ada", ttl=300, w=3)
    early, sent = stage.get(host, KEY), host.node.coordinator.time
    stage.wait(0.4)
    return partial(stage.touch, host, KEY, 60_000, early, repeat=True, time=sent), stage.get(host, KEY)


def test_a_write_whose_read_has_missed_a_touch_wins_against_it(stage):
    touch, missed = begin_a_touch_that_a_read_misses(stage)
    stage.put(stage.hosts[0], KEY, b"bob", missed)
    touch()
    assert stage.outcome(KEY) == [b"bob"]
    assert_loss_is_noticed(stage)


def test_a_write_that_no_node_has_stored_does_not_win_against_a_touch(stage):
    touch, missed = begin_a_touch_that_a_read_misses(stage)
    stage.history(KEY).begin_write(b"never sent......", b"bob", missed, overwrite=False, client="test")
    touch()
    assert_loss_is_noticed(stage)


def test_a_write_without_a_context_does_not_win_against_a_touch(stage):
    touch, _ = begin_a_touch_that_a_read_misses(stage)
    stage.put(stage.hosts[0], KEY, b"bob", ttl=300)
    touch()
    stage.wait(1)
    assert_loss_is_noticed(stage)


def test_a_touched_value_must_expire(stage):
    stage.put(stage.hosts[0], KEY, b"ada", ttl=60_000)
    stage.touch(stage.hosts[0], KEY, 1000)
    history, rows = stage.history(KEY), merged_record(stage.sim, KEY).shown_at(0)
    stage.wait(2)
    with pytest.raises(ViolationError, match="ended-is-gone"):
        judge.check_read(history, history.begin_read(), rows, None, strict=False, client="test")


def test_a_delete_must_hold_even_if_all_nodes_have_forgotten_it(stage):
    history = stage.history(KEY)
    stage.put(stage.hosts[0], KEY, b"ada", overwrite=True)
    before = merged_record(stage.sim, KEY)
    stage.wait(1)
    stage.put(stage.hosts[0], KEY, None, overwrite=True)
    with pytest.raises(ViolationError, match="one-outcome"):
        judge.check_final(history, before)
