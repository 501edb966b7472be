"""Garbage gets a small share of an idle node, and as much as it needs beside writers."""

from types import SimpleNamespace

import pytest

from dynafast.core.repair.garbage.pace import SHARE, Pace

MS = 1_000_000
PIECE_NS = 4 * MS


def collect(*, gap_ns, writes_per_gap):
    """Run endless garbage for ten seconds. Return its share of the time, and its longest stall in ms."""
    armed, now_ns, stalls = [], [MS], []
    requests = SimpleNamespace(after_gap=armed.append, writes=0)
    admission = SimpleNamespace(now_ns=lambda: now_ns[0], charge=lambda piece: piece())
    pace = Pace(SimpleNamespace(requests=requests, admission=admission))

    def piece():
        now_ns[0] += PIECE_NS
        pace.later(piece)

    pace.later(piece)
    while now_ns[0] < 10_000 * MS:
        now_ns[0] += gap_ns
        requests.writes += writes_per_gap
        before_ns = now_ns[0]
        armed.pop()()
        stalls.append(now_ns[0] - before_ns)
    assert len(armed) == 1
    return sum(stalls) / now_ns[0], max(stalls) / MS


def test_a_mass_expiry_leaves_most_of_the_time_to_requests():
    assert collect(gap_ns=MS, writes_per_gap=0) == (pytest.approx(SHARE, abs=0.01), 4)


def test_steady_writers_pay_for_their_garbage_without_longer_stalls():
    share, stall_ms = collect(gap_ns=MS, writes_per_gap=20)
    assert (share, stall_ms) == (pytest.approx(0.8, abs=0.01), 4)


def test_long_pipelines_of_writes_do_not_starve_garbage():
    share, stall_ms = collect(gap_ns=25 * MS, writes_per_gap=500)
    assert share > 0.5
    assert stall_ms <= 32
