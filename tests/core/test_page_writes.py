"""APPLY_PAGE makes the records that APPLY would, and leaves to APPLY what it cannot do."""

from functools import partial
from unittest.mock import patch

import pytest

from dynafast._ext.data.atomic import register_of
from dynafast._ext.keys import item_key
from dynafast._ext.states import StatePage
from dynafast.client.calls import Call
from dynafast.client.calls import apply as calls
from dynafast.core.copies import apply
from dynafast.errors import BadRequestError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX, IF_MISSING, IF_NO_VALUE, IS_COLLECTION, KEEPS_VALUE, RESERVED_PREFIX, Op
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.scenarios.feed import FeedCluster
from dynafast.sim.workloads.programs import Program

FAR = 2**61
ROWS = [
    (b"plain", 0, 0, 0, [(1, b"value", 0)]),
    (b"siblings", 0, 0, 0, [(1, b"expired", 5), (2, b"", FAR)]),
    (b"expired", 0, 0, 0, [(1, b"value", 5)]),
    (b"deleted", 0, 0, 0, []),
    (item_key(b"cart", b"item"), 0, 0, 0, [(1, b"value", 0)]),
    (ATOMIC_PREFIX + b"plain", 0, 70, 3, [(70, b"value", FAR)]),
    (ATOMIC_PREFIX + b"expired", 0, 71, 4, [(71, b"value", 5)]),
    (ATOMIC_PREFIX + b"hash", IS_COLLECTION, 72, 0, [(72, b"encoded", 0)]),
    (ATOMIC_PREFIX + b"fence", KEEPS_VALUE, 73, 5, []),
]


def started(nodes=3):
    stage = FeedCluster(nodes=nodes)
    stage.begin()
    return stage, Program(stage.sim, "client")


def applying(rows):
    return partial(Call.apply_page, page=StatePage.of_rows(rows))


def state_of(stage, key):
    record = merged_record(stage.sim, key)
    if key.startswith(ATOMIC_PREFIX):
        register = register_of(record)
        return register.value, register.end, register.version, register.fence, register.collection
    return [row[4:] for row in record.shown_at(0)]


def left_to_apply(client, begin):
    with patch.object(apply, "RowBatch", wraps=apply.RowBatch) as batch:
        client.call(begin)
    return sorted(row.key for call in batch.call_args_list for row in call.args[3])


@pytest.mark.parametrize("nodes", [1, 5])
def test_a_page_has_the_effect_of_apply_in_an_empty_cluster_and_over_other_states(nodes):
    newer = [(key, 0, 80, 2, [(80, b"newer", 0)]) for key, *_ in ROWS]
    found = []
    for has_pages in (True, False):
        stage, client = started(nodes)
        for host in () if has_pages else stage.hosts:
            host.leave_pages()
        for rows in (ROWS, newer, ROWS):
            assert len(left_to_apply(client, applying(rows))) == (0 if has_pages else len(ROWS))
            stage.wait(0.01)
            found.append([state_of(stage, key) for key, *_ in ROWS])
    assert found[:3] == found[3:]
    assert found[0][:4] == [[[b"value"]], [[b"expired", 5], [b"", FAR]], [], []]
    assert found[2][5:] == [
        (b"value", FAR, 81, 3, False),
        (None, 0, 81, 4, False),
        (b"encoded", 0, 81, 2, True),
        (b"newer", 0, 80, 5, False),
    ]


def test_unusual_states_are_left_to_apply():
    stage, client = started()
    client.call(lambda call: call.put(b"was large", bytes(20_000), w=3))
    rows = [
        (b"was large", 0, 0, 0, [(1, b"small", 0)]),
        (b"many", 0, 0, 0, [(number, b"%d" % number, 0) for number in range(17)]),
        (b"large", 0, 0, 0, [(1, bytes(3_000_000), 0)]),
    ]
    assert left_to_apply(client, applying(rows + ROWS)) == sorted(key for key, *_ in rows)
    assert [state_of(stage, key) for key, *_ in rows] == [[[value] for _, value, _ in row[4]] for row in rows]
    with pytest.raises(BadRequestError, match="reserved key"):
        client.call(applying([(RESERVED_PREFIX + b"x", 0, 0, 0, [])]))


def test_a_later_state_wins_and_a_consumer_is_given_every_state():
    stage, client = started()
    stage.follow(1)
    keys = [b"key-%d" % number for number in range(1500)]
    first, second = (
        [(key, 0, 0, 0, [(1, value, 0)]) for key in keys[:count]] for value, count in ((b"1", 1500), (b"2", 9))
    )
    assert left_to_apply(client, applying(first + second)) == []
    stage.expect_gaps(0)
    assert [stage.follower.values(key) for key in keys] == [[b"2"]] * 9 + [[b"1"]] * 1491


@pytest.mark.parametrize(
    "page", [None, b"", StatePage.of_rows((b"%d" % n, 0, 0, 0, []) for n in range(1025)).data], ids=type
)
def test_a_malformed_page_is_refused(page):
    stage, _ = started(1)
    assert stage.ask(stage.hosts[0], Op.APPLY_PAGE, [None, 2, 2, 0], page)[2] == "bad-request"


def importing(condition, rows):
    def begin(call):
        writer = yield from call.new_writer(condition)
        return (yield from call.apply_page(StatePage.of_rows(rows), writer=writer))

    return begin


@pytest.mark.parametrize("has_pages", [True, False])
@pytest.mark.parametrize("condition", [IF_MISSING, IF_NO_VALUE])
def test_a_condition_keeps_values_and_tombstones(condition, has_pages):
    stage, client = started()
    host = stage.hosts[0]
    for one in () if has_pages else stage.hosts:
        one.leave_pages()
    for key, options in (b"live", {}), (b"deleted", {}), (b"expired", {"ttl": 50}):
        stage.put(host, key, b"live", w=3, **options)
        stage.change(host, key, "set", b"live", **options)
    client.call(lambda call: call.delete(b"deleted"))
    stage.change(host, b"deleted", "delete", None)
    stage.wait(0.1)
    keys = [kind + name for kind in (b"", ATOMIC_PREFIX) for name in (b"live", b"deleted", b"expired", b"missing")]
    begin = importing(condition, [(key, 0, 0, 0, [(0, b"saved", 0)]) for key in keys])
    kept = {b"live", b"deleted", ATOMIC_PREFIX + b"live"}
    if condition == IF_MISSING:
        kept |= {ATOMIC_PREFIX + b"deleted", ATOMIC_PREFIX + b"expired"}
    assert client.call(begin) == kept
    stage.wait(0.01)
    assert {key for key in keys if b"saved" in repr(state_of(stage, key)).encode()} == set(keys) - kept
    assert client.call(begin) == set(keys)


def test_a_retry_with_a_condition_does_not_undo_a_touch():
    stage, client = started()
    writer = client.call(lambda call: call.new_writer(IF_MISSING))
    page = StatePage.of_rows([(b"key", 0, 0, 0, [(0, b"saved", 0)])])
    begin = partial(Call.apply_page, page=page, writer=writer)
    for host in stage.hosts:
        host.leave_pages()
    client.call(begin)
    client.call(lambda call: call.touch(b"key", 1000))
    stage.wait(0.01)
    touched = state_of(stage, b"key")
    client.call(begin)
    assert state_of(stage, b"key") == touched != [[b"saved"]]


def test_siblings_in_several_requests_replace_no_write_between_them(monkeypatch):
    stage, client = started()
    for host in stage.hosts:
        host.leave_pages()
    monkeypatch.setattr(calls, "PART_SIZE", 1)
    values = [(0, b"one", 0), (0, b"two", 0)]
    assert client.call(importing(IF_MISSING, [(b"whole", 0, 0, 0, values)])) == set()
    assert state_of(stage, b"whole") == [[b"one"], [b"two"]]

    stamped = calls.ApplyCalls._stamped

    def with_a_put(call, writer, begin, contents):
        if contents and isinstance(contents[0], list) and contents[0][0][4]:
            yield from call.put(b"key", b"live", w=3)
        return (yield from stamped(call, writer, begin, contents))

    monkeypatch.setattr(calls.ApplyCalls, "_stamped", with_a_put)
    assert client.call(importing(IF_MISSING, [(b"key", 0, 0, 0, values)])) == {b"key"}
    assert [b"live"] in state_of(stage, b"key")


def test_a_condition_needs_all_running_nodes_upgraded():
    stage, client = started()
    for host in stage.hosts:
        for peer in host.node.cluster.peers.values():
            peer.is_current = False
    with pytest.raises(RefusedError, match="upgrade all nodes first"):
        client.call(importing(IF_MISSING, ROWS))
    client.call(importing(None, ROWS))


def test_siblings_in_several_requests_are_completed_after_an_interruption(monkeypatch):
    stage, client = started()
    for host in stage.hosts:
        host.leave_pages()
    monkeypatch.setattr(calls, "PART_SIZE", 1)
    values = [(0, b"one", 0), (0, b"two", 0), (0, b"three", 0)]
    begin = importing(IF_MISSING, [(b"key", 0, 0, 0, values)])
    applying = calls.ApplyCalls._applying
    for last in b"two", b"three":

        def interrupted(call, writer, rows, last=last):
            if rows[0][1][0][0] == last:
                raise BadRequestError("interrupted")
            return applying(call, writer, rows)

        with monkeypatch.context() as patched:
            patched.setattr(calls.ApplyCalls, "_applying", interrupted)
            with pytest.raises(BadRequestError, match="interrupted"):
                client.call(begin)
    assert client.call(begin) == set()
    assert client.call(begin) == {b"key"}

    # A file with other siblings does not continue these.
    assert client.call(importing(IF_MISSING, [(b"key", 0, 0, 0, [*values, (0, b"four", 0)])])) == {b"key"}
    (found,) = client.call(lambda call: call._get_all([b"key"], {}, None))
    assert [one.value for one in found.versions] == [b"one", b"two", b"three"]

    client.call(lambda call: call.put(b"key", b"one", found.context, w=3))
    assert client.call(begin) == {b"key"}
    assert state_of(stage, b"key") == [[b"one"]]
