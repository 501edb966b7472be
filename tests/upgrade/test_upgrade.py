"""Each earlier release and this one serve together, whichever nodes run which of them, and no request fails.

Programs that were written for a release behave the same with this one.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from dynafast.testing import COMMAND, Cluster
from tests.cluster.addresses import down  # noqa: F401 - a fixture
from tests.cluster.load import Load
from tests.upgrade import releases

# Which node is restarted with the other release. So the nodes go through each mix of the two releases: all have the new
# one after the fifth restart, and all have the old one again at the end.
RESTARTS = (0, 1, 0, 2, 0, 1, 0, 2)
REPORT_S = 90.0
# Each directory is named after a release. A program takes the addresses of two clusters, and one that is down.
PROGRAMS = sorted(Path(__file__).parent.glob("programs/*/*.py"))


@contextmanager
def traffic(cluster: Cluster, source: Path) -> Iterator[dict[str, Any]]:
    """Let clients of the release in *source* work meanwhile. Afterwards the dictionary has what they report."""
    report: dict[str, Any] = {}
    redis_addresses = ",".join(str(node.resp) for node in cluster.nodes)
    with subprocess.Popen(
        [sys.executable, Path(__file__).with_name("traffic.py"), ",".join(cluster.addresses), redis_addresses],
        env={**os.environ, **releases.environment(source)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield report
            said, _ = process.communicate(timeout=REPORT_S)
            report.update(json.loads(said))
        finally:
            process.kill()


@pytest.mark.parametrize("version", [*releases.RELEASES, *releases.DEVELOPMENT_BUILDS])
def test_both_releases_serve_together_in_every_mix(tmp_path: Path, version: str) -> None:
    """Data folders go forward and back with their nodes."""
    earlier = releases.build(version)
    variables = [f"{name}={value}" for name, value in releases.environment(earlier).items()]
    old_command = ("env", *variables, *COMMAND)
    cluster = Cluster(3, folder=tmp_path, options=["--resp", "127.0.0.1:0"])
    cluster.command = old_command
    with cluster:
        for node in cluster.nodes:
            node.options += ("--resp", str(node.resp))  # redis clients look for it at the same address again
        stops: list[tuple[float, bool]] = []  # when a node was stopped, and whether it had the old release
        with Load(cluster) as load, traffic(cluster, earlier) as old, traffic(cluster, releases.ROOT) as new:
            load.more(100)
            for number in RESTARTS:
                node = cluster.nodes[number]
                stops.append((time.monotonic(), node.command == old_command))
                node.stop()
                node.command = COMMAND if node.command == old_command else old_command
                node.start()
                cluster.wait_until_clean()
                load.more(100)
        assert {node.command for node in cluster.nodes} == {old_command}
        cluster.wait_until_clean()
        assert (Path(old["source"]), Path(new["source"])) == (earlier, releases.ROOT)
        assert load.failures + old["failures"] + new["failures"] == []
        if version != "0.1.0":
            assert min(old["done"]["shop"], new["done"]["shop"]) > 0
        load.assert_nothing_lost()
        with cluster.client() as client:
            assert int(client.atomic.get(b"counted").value or b"0") == old["done"]["count"] + new["done"]["count"]
    if version == "0.2.0" and old["unknown"] + new["unknown"]:
        pytest.xfail("known fault: in format 5, an update of a contended key can end as uncertain in a rolling restart")
    # Where a node or a client of 0.1 takes part, an update may end as unknown (docs/operations/upgrade.md), but not
    # between a node and a client of this release.
    assert all(max(stop for stop in stops if stop[0] < at)[1] for at in new["unknown"])
    if version != "0.1.0":
        assert old["unknown"] + new["unknown"] == []


def test_the_switch_to_format_5_fails_no_request_of_either_client(tmp_path):
    release = releases.build("cb20809b")
    cluster = Cluster(3, folder=tmp_path, options=["--resp", "127.0.0.1:0"])
    cluster.command = ("env", *(f"{name}={value}" for name, value in releases.environment(release).items()), *COMMAND)
    with cluster, Load(cluster) as load:
        for node in cluster.nodes:
            load.more(100)
            node.stop()
            node.command = COMMAND
            node.start()
            cluster.wait_until_up()
            cluster.wait_until_clean()
        with traffic(cluster, release) as old, traffic(cluster, releases.ROOT) as new, cluster.client() as client:
            load.more(300)
            upgrade = [sys.executable, "-m", "dynafast", "upgrade", "--at", cluster.addresses[0]]
            subprocess.run(upgrade, check=True, timeout=REPORT_S)
            assert client.status()["format"] == 5
            load.more(1000)
        assert load.failures + old["failures"] + new["failures"] + old["unknown"] + new["unknown"] == []
        assert min(old["done"]["shop"], new["done"]["shop"]) > 0


@pytest.fixture(scope="module")
def two_clusters():
    with Cluster(1, partitions=8) as one, Cluster(1, partitions=8) as other:
        yield *one.addresses, *other.addresses


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: f"{path.parent.name}-{path.stem}")
def test_a_program_runs_with_its_own_release_and_with_this_one(program, two_clusters, down):  # noqa: F811
    for source in (releases.build(program.parent.name), releases.ROOT):
        variables = {**os.environ, **releases.environment(source)}
        subprocess.run([sys.executable, program, *two_clusters, down], env=variables, timeout=REPORT_S, check=True)
