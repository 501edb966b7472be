"""Background work gets the time that requests can bear, in short slices, and never stops."""

import random
from collections.abc import Callable
from functools import partial
from statistics import mean
from typing import Any, cast
from unittest.mock import patch

import pytest

from dynafast.core.background.admission import GUARANTEED, PAUSE_MAX_NS, SLICE_NS, SPLIT, TICK_NS, Admission, p99
from dynafast.core.background.chore import Chore
from dynafast.core.background.controller import SHARE_MIN, TRICKLE
from dynafast.core.background.load_meter import LoadMeter
from dynafast.errors import StoreError
from dynafast.protocol import messages
from tests.core.harness import Cluster

pytestmark = pytest.mark.slow  # most of these simulate minutes of load

MS = 1_000_000


class Loop:
    """An event loop in virtual time, whose requests want the part *load* of it. It reports a part as *starved*."""

    def __init__(self, *, load: float = 0.0, limit_percent: int = 100, starved: float = 0.0) -> None:
        self.load = load
        self.latency_ms = lambda: 1
        self.others_ms: dict[str, Callable[[], list[float]]] = {}  # the latencies of further kinds of request
        self.writes = 0
        self.saturated = False
        self.now_ns = self.cpu_ns = self.worked_ns = self.longest_ns = 0
        self.slices: list[Callable[[], None]] = []
        self.refusals: list[StoreError] = []
        self.admission = Admission(
            cast("Any", self),
            stopwatch=lambda: (self.now_ns, self.cpu_ns),
            starved_ns=lambda: round(starved * self.now_ns),
            limit_percent=limit_percent,
            refused=self.refusals.append,
        )

    def after_gap(self, done: Callable[[], None]) -> None:
        self.slices.append(done)

    def take_latencies(self) -> dict[str, list[float]]:
        if not self.load:
            return {}
        others = {kind: [ms * MS for ms in take()] for kind, take in self.others_ms.items()}
        return {"get": [self.latency_ms() * MS for _ in range(40)], **others}

    def use(self, ns: int) -> None:
        self.now_ns += ns
        self.cpu_ns += ns

    def endless(self, piece_ns: int, queue=None) -> None:
        self.use(piece_ns)
        self.worked_ns += piece_ns
        (queue or self.admission.later)(lambda: self.endless(piece_ns, queue))

    def run(self, seconds: float) -> float:
        """Return the part of the time that the endless work got."""
        begun_ns, worked_ns, served_ns, tick_ns = self.now_ns, self.worked_ns, self.now_ns, 0
        while self.now_ns - begun_ns < seconds * 1e9:
            if self.now_ns >= tick_ns:
                tick_ns = self.now_ns + TICK_NS
                self.admission.tick(self.now_ns)
            gap_ns = self.now_ns + (0 if self.admission.eager else MS)
            wanted_ns, served_ns = round(self.load * (self.now_ns - served_ns)), self.now_ns
            self.use(min(wanted_ns, MS))
            self.now_ns = before_ns = max(self.now_ns, gap_ns)
            if self.slices:
                self.slices.pop()()
            self.longest_ns = max(self.longest_ns, self.now_ns - before_ns)
        return (self.worked_ns - worked_ns) / (self.now_ns - begun_ns)


@pytest.mark.parametrize("piece_ns", [50_000, 900_000])
@pytest.mark.parametrize(
    ("load", "limit_percent", "share"),
    [(0, 100, 1), (0.1, 100, 0.85), (1, 100, GUARANTEED), (0, 30, 0.3), (1, 5, 0.05)],
)
def test_share_follows_load_and_limit_whatever_a_piece_costs(
    load: float, limit_percent: int, share: float, piece_ns: int
) -> None:
    loop = Loop(load=load, limit_percent=limit_percent)
    loop.endless(piece_ns)
    loop.run(1)
    assert loop.run(2) == pytest.approx(share, rel=0.05)
    assert loop.longest_ns < (MS if load == 1 else SLICE_NS) + piece_ns  # requests take turns of up to 1 ms
    metrics = loop.admission.metrics()
    assert metrics["used_percent"] == pytest.approx(100 * share, rel=0.1)
    assert metrics["p99_us"] == (1000 if load else 0)
    assert loop.admission.is_idle == (not load)


def test_work_gives_way_when_requests_come_and_returns_when_they_go() -> None:
    loop = Loop()
    loop.endless(MS // 2)
    loop.run(1)
    loop.load = 1
    loop.run(0.4)
    assert loop.run(1) == pytest.approx(GUARANTEED, rel=0.1)
    loop.load = 0
    loop.run(0.3)
    assert loop.run(1) > 0.95


def working(baseline_ms, queue=lambda admission: admission.later, **others_ms):
    """Return a loop with a light load that has learned its baseline, and then got endless work."""
    loop = Loop(load=0.02)
    loop.latency_ms, loop.others_ms = baseline_ms, others_ms
    loop.run(4)
    loop.endless(MS // 2, queue(loop.admission))
    return loop


def test_work_backs_off_while_it_delays_requests_and_speeds_up_afterwards():
    loop = working(lambda: 1)
    loop.latency_ms = lambda: 20 if loop.admission.share > 0.3 else 1
    assert 0.15 < loop.run(30) < 0.3
    loop.latency_ms = lambda: 1
    loop.run(2)
    assert loop.run(1) > 0.9


@pytest.mark.parametrize("harm_ms", [20, 80])
def test_the_baseline_of_a_spike_expires_while_work_continues(harm_ms):
    loop = working(lambda: 1)
    loop.latency_ms = lambda: 80
    loop.run(9)
    assert loop.run(1) > 0.9
    loop.latency_ms = lambda: harm_ms if loop.admission.share > 0.3 else 1
    loop.run(10)
    assert 0.15 < loop.run(4) < 0.3


def test_short_rests_do_not_renew_the_baseline_of_a_spike():
    loop = Loop(load=0.02)
    loop.latency_ms = lambda: 80
    loop.run(4)
    loop.latency_ms = lambda: 20 if loop.admission.share > 0.3 else 1
    for _ in range(3):
        loop.endless(MS // 2)
        share = loop.run(7)
        loop.admission._bulk.pieces.clear()
        loop.run(1.3)
    assert share < 0.3


def test_renewing_a_baseline_costs_harmless_work_little():
    loop = working(lambda: 4)
    loop.run(2)
    shares = [loop.run(0.1) for _ in range(120)]
    assert min(shares) < SHARE_MIN
    assert mean(shares) > 0.94


def test_light_work_is_never_held_back_to_renew_a_baseline():
    loop = Loop(load=0.02)
    loop.latency_ms = lambda: 4
    loop.run(1)
    for _ in range(600):
        loop.admission.charge(lambda: loop.use(MS))
        loop.run(0.02)
        assert loop.admission.share > TRICKLE


@pytest.mark.parametrize("begins_later", [False, True])
@pytest.mark.parametrize("is_harmful", [False, True])
def test_a_slow_kind_of_request_neither_hides_harm_to_another_nor_throttles_work(is_harmful, begins_later):
    distant = {"put": lambda: [80] * 5}
    loop = working(lambda: 1, **({} if begins_later else distant))
    loop.others_ms = distant
    loop.latency_ms = lambda: 20 if is_harmful and loop.admission.share > 0.3 else 1
    loop.run(3)
    assert 0.15 < loop.run(4) < 0.3 if is_harmful else loop.run(4) > 0.9


def test_harm_to_a_slow_kind_of_request_counts_too():
    loop = working(lambda: 1, put=lambda: [80] * 5)
    loop.others_ms["put"] = lambda: [200 if loop.admission.share > 0.3 else 80] * 5
    assert 0.15 < loop.run(4) < 0.3


def test_many_kinds_with_few_and_uneven_samples_do_not_throttle_work():
    rng = random.Random(1)

    def uneven(count):
        return lambda: [5 + rng.expovariate(1 / 20) for _ in range(count)]

    loop = working(lambda: 2, **{f"kind {count}": uneven(count) for count in (1, 2, 3, 10)})
    assert loop.run(25) > 0.7


def test_new_work_starts_gently():
    assert working(lambda: 1).run(0.3) < 2 * SHARE_MIN


DISTANT = {
    "all requests": lambda rng: rng.uniform(80, 90),
    "with jitter": lambda rng: 80 + rng.expovariate(1 / 40),
    "a tenth of the requests": lambda rng: 80 if rng.random() < 0.1 else 1,
}


@pytest.mark.parametrize("kind", DISTANT)
@pytest.mark.parametrize("begins_later", [False, True])
def test_a_distant_zone_does_not_throttle_work(kind, begins_later):
    distant = partial(DISTANT[kind], random.Random(1))
    loop = working((lambda: 1) if begins_later else distant)
    loop.run(2)
    if begins_later:
        loop.latency_ms = distant
        assert loop.run(3) < 0.3
        loop.run(7)
    assert loop.run(10) > 0.7  # chance still halves the share now and then


def test_a_node_that_starts_with_work_learns_its_baseline_at_once():
    loop = Loop(load=0.02)
    loop.latency_ms = lambda: 4
    loop.endless(MS // 2)
    loop.run(3)
    assert loop.run(1) > 0.9


@pytest.mark.parametrize("is_cause", [False, True])
def test_requests_that_come_in_bursts_are_judged_like_steady_ones(is_cause):
    loop = working(lambda: 1)
    loop.latency_ms = lambda: 1 if is_cause and loop.admission.share < 0.3 else 80
    for _ in range(5):
        loop.load = 0
        loop.run(0.7)
        assert loop.run(0.3) > 0.9
        loop.load = 0.02
        share = loop.run(3)
    assert share < 0.35 if is_cause else share > 0.9


@pytest.mark.parametrize("is_cause", [False, True])
def test_a_delay_becomes_the_baseline_only_if_guaranteed_work_does_not_cause_it(is_cause):
    loop = working(lambda: 1, lambda admission: admission.collect)
    shares = [0]
    loop.latency_ms = lambda: 1 if is_cause and shares[-1] < 0.15 else 10
    for _ in range(1500):
        shares.append(loop.run(0.02))
    assert mean(shares[-500:]) == pytest.approx(GUARANTEED if is_cause else 0.97, rel=0.1)


@pytest.mark.parametrize(("cpu_ms", "slice_ms"), [(0, 1), (10, 10)])
def test_a_slice_grows_with_the_work_of_requests_but_not_with_a_wait_for_a_core(cpu_ms, slice_ms):
    loop = Loop()
    loop.endless(MS, loop.admission.collect)
    loop.writes += 100
    loop.now_ns += 10 * MS
    loop.cpu_ns += cpu_ms * MS
    before_ns = loop.now_ns
    loop.slices.pop()()
    assert loop.now_ns - before_ns == slice_ms * MS


@pytest.mark.parametrize(
    ("queue", "share"),
    [
        (lambda admission: admission.later, SHARE_MIN),
        (lambda admission: partial(admission.later, awaited=True), GUARANTEED),
        (lambda admission: admission.collect, GUARANTEED),
    ],
)
def test_no_lane_stops_while_requests_suffer(queue, share):
    loop = working(lambda: 1, queue)
    loop.latency_ms = lambda: 500
    loop.run(1)
    assert loop.run(3) == pytest.approx(share, rel=0.1)


@pytest.mark.parametrize(("awaited", "sent_ms", "share"), [(False, 1.3, TRICKLE), (True, 6, GUARANTEED)])
def test_work_that_peers_send_spends_no_guarantee(awaited, sent_ms, share):
    loop = Loop(load=1)

    def collect():
        loop.use(MS)
        loop.admission.collect(collect)

    collect()
    loop.endless(MS // 2, partial(loop.admission.later, awaited=awaited))
    begun_ns = loop.now_ns
    for _ in range(200):
        loop.admission.absorb(lambda: loop.use(round(sent_ms * MS)))
        loop.run(0.019)
    assert loop.worked_ns / (loop.now_ns - begun_ns) > 0.75 * share


@pytest.mark.parametrize(
    "request_",
    [
        messages.Merge(0, 0, []),
        messages.Hint(0, []),
        messages.Prefetch([]),
        messages.Load("read", messages.Writer(None, 1, 1, 1), 0, []),
    ],
)
def test_no_lane_pays_for_a_request_that_a_peer_paces(request_):
    cluster, errors = Cluster(2), []
    sender, receiver = (member.node for member in cluster.members)
    admission, peer = receiver.runner.admission, sender.cluster.peers[receiver.cluster.own.id]
    with patch.object(admission, "absorb", wraps=admission.absorb) as absorb:
        sender.runner.call(peer, request_, 1000, lambda _result, error: errors.append(error))
        cluster.run_until(lambda: bool(errors))
    assert (errors, absorb.call_count) == ([None], 1)


def test_work_that_peers_send_counts_toward_the_limit():
    loop = Loop(limit_percent=50)
    loop.endless(MS // 2)
    for _ in range(200):
        loop.admission.absorb(lambda: loop.use(4 * MS))
        loop.run(0.016)
    assert loop.worked_ns / loop.now_ns == pytest.approx(0.3, rel=0.15)


def test_a_lane_pays_for_the_responses_to_its_own_work():
    loop = Loop(limit_percent=20)

    def collect():
        loop.use(MS)
        loop.admission.collect(collect)

    def send():
        responses.append(lambda: loop.endless(MS, lambda _: loop.admission.later(send)))

    responses: list[Callable[[], None]] = []
    collect()
    send()
    for _ in range(2000):
        while responses:
            loop.admission.charge(responses.pop())
        loop.run(0.001)
    assert loop.worked_ns / loop.now_ns == pytest.approx(TRICKLE, rel=0.3)


@pytest.mark.parametrize(("limit_percent", "share"), [(100, 1), (5, GUARANTEED)])
def test_garbage_gets_all_of_an_idle_node_and_its_guarantee_despite_the_limit(limit_percent, share):
    loop = Loop(limit_percent=limit_percent)
    loop.endless(MS, loop.admission.collect)
    loop.run(1)
    assert loop.run(2) == pytest.approx(share, rel=0.05)


@pytest.mark.parametrize(("turn_ms", "writes", "stall_ms"), [(1, 20, 4), (25, 500, 32)])
def test_writers_pay_for_their_garbage_and_repair_continues(turn_ms, writes, stall_ms):
    loop, repairs = Loop(load=1), []
    loop.latency_ms = lambda: 500
    loop.endless(4 * MS, loop.admission.collect)
    repair = Chore(loop.admission, lambda: repairs.append(loop.now_ns))
    while loop.now_ns < 3000 * MS:
        loop.use(turn_ms * MS)
        loop.writes += writes
        loop.admission.tick(loop.now_ns)
        repair.run()
        before_ns = loop.now_ns
        loop.slices.pop()()
        assert loop.now_ns - before_ns <= stall_ms * MS
    assert loop.worked_ns > loop.now_ns / 2
    assert repairs[-1] > 2900 * MS


@pytest.mark.parametrize(
    ("load", "writes", "size"), [(0, 0, 64), (0, 1, 64 // SPLIT), (0.1, 0, 64 // SPLIT), (1, 0, 64)]
)
def test_pieces_are_small_only_where_requests_would_notice_them(load, writes, size):
    loop = Loop(load=load)
    loop.run(1)
    loop.writes += writes
    loop.admission.charge(lambda: None)
    assert [loop.admission.piece_size(count) for count in (64, 1)] == [size, 1]


def test_a_chore_waits_only_once():
    loop, steps = Loop(), []
    chore = Chore(loop.admission, lambda: steps.append(1))
    chore.later()
    chore.run()
    chore.later()
    loop.run(0.01)
    assert steps == [1]
    chore.run()
    assert steps == [1, 1]


def test_piece_runs_at_once_only_with_credit_and_a_long_one_causes_a_bounded_pause() -> None:
    loop, ran = Loop(limit_percent=20), []
    loop.admission.run(lambda: ran.append(1))
    loop.admission.charge(lambda: loop.use(10_000 * MS))
    loop.admission.run(lambda: ran.append(2))
    loop.run(0.8 * PAUSE_MAX_NS / 1e9)
    assert ran == [1]
    loop.run(0.3 * PAUSE_MAX_NS / 1e9)
    assert ran == [1, 2]


def test_awaited_and_bulk_work_take_turns() -> None:
    loop, ran = Loop(), []
    for name in "abcXY":
        loop.admission.later(lambda name=name: ran.append(name), awaited=name.isupper())
    loop.run(0.01)
    assert "".join(ran) == "XaYbc"


def test_refused_write_is_reported_and_the_next_piece_runs() -> None:
    loop, ran, error = Loop(), [], StoreError("full")

    def refused() -> None:
        raise error

    loop.admission.later(refused)
    loop.admission.later(lambda: ran.append(1))
    loop.run(0.01)
    assert (loop.refusals, ran) == ([error], [1])


def test_p99_is_the_smallest_sample_that_99_of_100_do_not_exceed() -> None:
    assert [p99(range(1, count + 1)) for count in (1, 100, 101, 200)] == [1, 99, 100, 198]


@pytest.mark.parametrize(
    ("gap_ms", "running", "starved", "is_busy"),
    [
        pytest.param(200, 1, 0, True, id="long turns"),
        pytest.param(200, 0.2, 0.8, True, id="long turns on a shared core"),
        pytest.param(25, 1, 0, False, id="full load in short turns"),
        pytest.param(400, 0.2, 0, False, id="mostly frozen"),
        pytest.param(400, 0.03, 0.97, False, id="hardly given a core"),
    ],
)
def test_a_node_is_busy_only_if_its_requests_delay_its_ticks(gap_ms, running, starved, is_busy):
    loop = Loop(load=running, starved=starved)
    for _ in range(20):
        loop.now_ns += gap_ms * MS
        loop.cpu_ns += round(running * gap_ms * MS)
        loop.admission.tick(loop.now_ns)
    assert loop.admission.busy_ns == (loop.now_ns if is_busy else 0)


@pytest.mark.parametrize(("running", "is_busy"), [(1, True), (0.2, False)], ids=["by requests", "by a slow disk"])
def test_a_saturated_node_is_busy_in_short_turns_too_if_requests_take_its_time(running, is_busy):
    meter = LoadMeter(0, 0, lambda: 0)
    for now_ns in range(0, 1001 * MS, TICK_NS):
        meter.tick(now_ns, round(running * now_ns), is_saturated=True)
    assert meter.busy_ns == (1000 * MS if is_busy else 0)
