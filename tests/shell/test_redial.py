"""Which peers are dialled when."""

from dynafast.shell.redial import REDIAL_NS, RedialPolicy

PEER, OTHER = b"peer----", b"other---"
MS = 1_000_000
WANTED = {PEER: "n1:7411", OTHER: "n2:7411"}


def longest(_low: float, high: float) -> float:
    return high


def test_each_wanted_peer_is_dialled_once_at_a_time() -> None:
    dialler = RedialPolicy(longest)
    assert dialler.due(WANTED, 0) == [(PEER, "n1:7411"), (OTHER, "n2:7411")]
    assert dialler.busy
    assert dialler.due(WANTED, 1) == []
    dialler.connected(PEER)
    assert dialler.due(WANTED, 2) == [(PEER, "n1:7411")]  # the connection has ended again
    dialler.connected(PEER)
    dialler.connected(OTHER)
    assert not dialler.busy


def pause_ns(dialler: RedialPolicy, now_ns: int) -> int:
    """Let a try fail now; return after how long the next one is due."""
    dialler.failed(PEER, now_ns)
    after = next(ms for ms in range(10_000) if dialler.due({PEER: "n1:7411"}, now_ns + ms * MS))
    return after * MS


def test_pause_after_a_failure_doubles_up_to_its_maximum_and_begins_anew_after_a_connection() -> None:
    dialler = RedialPolicy(longest)
    assert [pause_ns(dialler, 0) // MS for _ in range(7)] == [50, 100, 200, 400, 800, 1000, 1000]
    dialler.connected(PEER)
    assert pause_ns(dialler, 0) == REDIAL_NS.first


def test_pause_is_drawn_so_that_two_nodes_do_not_dial_in_step() -> None:
    dialler = RedialPolicy(lambda low, _high: low)
    assert pause_ns(dialler, 0) == REDIAL_NS.first // 2


def test_each_reason_is_logged_once_for_each_outage() -> None:
    dialler = RedialPolicy(longest)
    reasons = ["refused", "no response", "refused"]
    assert [dialler.is_news(PEER, reason) for reason in reasons] == [True, True, False]
    dialler.connected(PEER)
    assert dialler.is_news(PEER, "refused")
