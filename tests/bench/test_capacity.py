"""The workloads of applications, values with a TTL in the load generator, and the delayed disk."""

import asyncio
import json

import pytest

from bench import load
from bench.conditions import disks
from bench.load import LoadError, command
from bench.throughput import capacity
from bench.throughput.applications import Shop, Threads
from dynafast import AsyncClient
from dynafast.testing import Cluster


@pytest.fixture(scope="module")
def delayed():
    cluster = Cluster(1)
    with disks.running(cluster, evict=True, delay_ms=2) as disk:
        yield cluster, disk


def test_the_command_reports_rates_and_reads(tmp_path):
    file = tmp_path / "found.json"
    assert capacity.run(["--quick", "--nodes", "1", "--read-delay", "0.7", "--json", str(file)]) == 0
    found = json.loads(file.read_text())
    assert found["totals"]["actions/s"] == pytest.approx(sum(row[1] for row in found["actions"]))
    assert found["totals"]["reads each"] == 0  # so few records fit into memory


@pytest.mark.parametrize(("application", "reads"), [(Shop, ["read_session", "list_cart"]), (Threads, ["read_range"])])
def test_actions_fail_only_if_data_is_missing(delayed, application, reads):
    async def main():
        async with AsyncClient(delayed[0].addresses) as client:
            user = application(client, 3, 0, 1)
            for name in reads:
                with pytest.raises(LoadError, match="does not have"):
                    await getattr(user, name)()
            for number in range(application.PASSES):
                await user.fill(number)
            for action in list(user.actions) * 10:
                await action()

    asyncio.run(main())


def test_values_with_a_ttl_are_read_from_the_delayed_disk_by_many_threads(delayed):
    cluster, disk = delayed
    workload = load.Workload(reads=100, updates=0, records=6000, size_min=2000, size_max=2000)
    target = load.native(cluster.addresses, ttl=3_600_000)
    load.fill(target, workload)
    cluster.nodes[0].stop()  # empties its caches
    cluster.nodes[0].start()
    with disk.cold():
        load.run(target, workload, requests=2000, seconds=60, warmup=0).must_be_right()
    reads = disk.reads()
    assert reads.total > 1000
    assert reads.in_loop < reads.total / 2
    assert reads.depth > 3


@pytest.mark.parametrize("arguments", [["--workers", "2", "--evict"], ["--read-delay", "-1"]])
def test_options_that_cannot_take_effect_are_refused(arguments, capsys):
    assert command.run(arguments) == 1
    assert "--read-delay" in capsys.readouterr().err
