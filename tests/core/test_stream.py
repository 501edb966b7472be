"""The first copy of a partition is streamed where the donor can do that, and its progress is shown."""

from collections import Counter
from typing import Any

import pytest

from dynafast._ext.codec import dumps
from dynafast._ext.data.replica import MODE_NONE
from dynafast.core.background.conversation import Rest, Sleep
from dynafast.core.cluster.identity import load_epoch
from dynafast.core.cluster.state import ClusterState
from dynafast.core.repair.sync import TRIES_MAX, Passed
from dynafast.core.transfer.progress import TransferProgress
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.core.transfer.stream import stream
from dynafast.errors import PeerProtocolError, RefusedError
from dynafast.protocol import Op, messages
from dynafast.storage.interface import object_key
from dynafast.text.wording import streaming_text
from tests.core.harness import Cluster
from tests.core.load import Load, at_rest, check_nothing_lost
from tests.core.stories import count_calls, record

SECOND = 10**9
KEYS = [object_key(number, b"k") for number in (1, 2)]
PAGE = b"".join(dumps(key) + dumps(record(1).encode()) for key in KEYS)


def join(count: int) -> Counter[Op]:
    cluster = Cluster(3)
    load = Load(cluster)
    load.fill(count)
    cluster.add("new")
    for member in cluster.members:
        member.node.runner.build_count = 2
    calls = count_calls(cluster)
    cluster.run_until(lambda: at_rest(cluster))
    check_nothing_lost(cluster, load)
    return calls


def test_join_streams_pages_and_looks_up_no_record() -> None:
    calls = join(400)
    assert calls[Op.STREAM] > 30
    assert calls[Op.KEYS] == calls[Op.READ] == 0


def begin() -> tuple[ClusterState, Any]:
    """Return a node, and its stream of partition 0, which has asked for the first page."""
    cluster = Cluster(3)
    node = cluster.members[0].node
    node.runner.build_count = 1
    peer = node.cluster.linked_peers()[0]
    steps = stream(node.runner.component(TransferReceiver), peer, 0, b"", Passed(), lambda _cursor: None)
    assert next(steps).request.op is Op.STREAM
    return node.cluster, steps


def test_gc_epoch_is_checked_before_each_slice_and_the_rest_is_asked_for_again() -> None:
    state, steps = begin()
    old = state.replica.epoch
    assert steps.send(messages.Streamed(old, PAGE, KEYS[1], True, [])) == next(steps) == Rest()
    state.replica.raise_epoch(old + 1)
    assert next(steps).request == messages.Stream(0, KEYS[0], old + 1)
    assert [state.replica.read(key) is not None for key in KEYS] == [True, False]


def test_receiver_adopts_the_later_gc_epoch_of_its_donor() -> None:
    state, steps = begin()
    later = state.replica.epoch + 1
    steps.send(messages.Streamed(later, PAGE, KEYS[1], True, []))
    assert load_epoch(state.store) == later


def test_donor_that_stays_in_an_earlier_gc_epoch_is_given_up() -> None:
    state, steps = begin()
    state.replica.raise_epoch(state.replica.epoch + 1)
    for _ in range(TRIES_MAX - 1):
        steps.send(messages.Streamed(0, PAGE, KEYS[1], True, []))
        next(steps)
    steps.send(messages.Streamed(0, PAGE, KEYS[1], True, []))
    with pytest.raises(RefusedError, match="earlier GC epoch"):
        next(steps)


def test_mode_is_checked_before_each_slice() -> None:
    state, steps = begin()
    steps.send(messages.Streamed(state.replica.epoch, PAGE, KEYS[1], True, []))
    next(steps)
    state.replica.take_modes({0: MODE_NONE}, {0: 0})
    with pytest.raises(RefusedError, match="no longer needs"):
        next(steps)
    assert state.store.get(KEYS[1]) is None


def test_stream_slows_down_while_compaction_is_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    state, steps = begin()
    monkeypatch.setattr(type(state.store), "throttled", True)
    assert isinstance(steps.send(messages.Streamed(state.replica.epoch, PAGE, KEYS[1], True, [])), Sleep)


@pytest.mark.parametrize(
    "answer", [None, [0, b"", b"", False, []], [0, b"", b"\xff" * 9, False, []], [0, b"", b"", True, [1]]]
)
def test_malformed_answer_ends_the_stream(answer: object) -> None:
    with pytest.raises(PeerProtocolError):
        begin()[1].send(messages.Stream(0, b"", 0).decode_response(answer))


def test_progress_estimates_what_is_left_from_what_has_arrived() -> None:
    progress = TransferProgress()

    def text(left: float, second: int) -> str | None:
        return streaming_text({"streaming": progress.metrics(left, second * SECOND)})

    assert text(1000, 0) is None
    for second in range(100):
        progress.add(20_000_000, 2.0, second * SECOND)
    assert text(800, 100) == "2.0 GB of about 10.0 GB received, 20.0 MB/s, 7 min left"
    assert text(800, 120) == "2.0 GB of about 10.0 GB received, stalled"
    assert text(0, 120) == "2.0 GB received, handing over"
