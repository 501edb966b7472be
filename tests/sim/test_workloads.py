"""Workloads run beside the clients, alone and together."""

from collections import Counter
from random import Random

import pytest

from dynafast.client.calls import Call
from dynafast.client.results import PutResult
from dynafast.protocol.limits import REPLICAS_MAX_COUNT
from dynafast.sim.draw import WORKLOADS, draw, draw_quorums, draw_workloads
from dynafast.sim.machines.world import World
from dynafast.sim.registry import bugs
from dynafast.sim.run import simulate


def test_all_workloads_pass_together_under_faults_and_repeat_exactly():
    options = {"nodes": 3, "ops": 300, "faults": frozenset({"kill", "pause", "partition"}), "workloads": WORKLOADS}
    result = simulate(5, **options)
    assert result.violation is None
    assert result.faults.keys() & options["faults"]
    assert result.outcomes["feed change"] > 10
    assert result.outcomes["standby compared"]
    assert result.outcomes["restored compared"]
    assert result.outcomes["backup ok"] > 1
    assert result.outcomes["export ok"]
    assert result.outcomes["put ok"] > 10
    assert result.outcomes["write ok"]
    assert simulate(5, **options).digest == result.digest


@pytest.mark.parametrize(
    ("bug", "workloads", "invariant"),
    [
        ("standby-takes-writes", ["standby"], "standby-is-read-only"),
        ("open-while-promoting", ["standby"], "standby-is-read-only"),
        ("mirror-either-way", ["standby"], "mirror-keeps-direction"),
        ("mirror-over-any-data", ["standby"], "mirror-keeps-promoted"),
        ("promote-stream-without-feed", ["standby", "dynamodb"], "promotion-works"),
        ("increment-on-known-corruption", ["feed", "backup"], "backups-work"),
        ("sweep-without-fence", ["dynamodb"], "swept"),
        ("refusal-expires-silently", ["feed", "dynamodb"], "stream-once"),
    ],
)
def test_a_workload_finds_an_injected_bug_without_any_fault(bug: str, workloads: list[str], invariant: str) -> None:
    result = simulate(2, nodes=3, ops=20, faults=frozenset(), workloads=workloads, bugs=[bug])
    assert str(result.violation).startswith(f"{invariant}:")


def test_drawn_seeds_find_an_import_without_its_condition():
    """An import reads before it writes, so only a race with a user shows the bug."""
    options = {"nodes": 3, "ops": 20, "faults": frozenset(), "workloads": ["backup"], "bugs": ["import-overwrites"]}
    violations = (simulate(seed, **options).violation for seed in range(1, 30))
    assert bugs()["import-overwrites"].explains(next(filter(None, violations)))


def test_some_seeds_combine_workloads_and_all_do_on_request():
    drawn = Counter(draw_workloads(seed, always=False) for seed in range(1000))
    assert 750 < drawn[()] < 850
    assert set().union(*drawn) == set(WORKLOADS)
    assert max(map(len, drawn)) > 1
    assert all(draw_workloads(seed, always=True) for seed in range(100))


def test_workloads_draw_every_legal_quorum():
    rng, sizes = Random(1), range(1, REPLICAS_MAX_COUNT + 1)
    drawn = {tuple(draw_quorums(rng, 5).values()) for _ in range(20_000)}
    assert drawn == {(), *((n, r, w) for n in sizes for r in sizes[:n] for w in sizes[:n])}
    options = [draw(World(seed), nodes=5, ops=1, faults=None, workloads=["feed"]) for seed in range(30)]
    assert any(one.replicas // 2 + 1 < one.w < one.replicas for one in options)


def test_clients_count_renew_and_delete_ranges_and_notice_a_renewal_that_writes_versions(monkeypatch):
    def runs():
        return (simulate(seed, nodes=3, ops=400, faults=frozenset()) for seed in (65, 85, 69, 38, 16, 54, 62))

    result = next(run for run in runs() if run.outcomes.keys() >= {"count ok", "renew ok", "delete range ok"})
    assert result.violation is None

    def rewrite(call, items, listed, options):
        yield from call._writing_items(PutResult, items.head, listed, b"", options)
        return [True] * len(listed)

    monkeypatch.setattr(Call, "_touch_all", rewrite)
    assert any(str(run.violation).startswith("touch-holds:") for run in runs())
