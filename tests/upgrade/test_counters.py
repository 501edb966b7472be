"""Counters work beside nodes of the last release, and the items that they have stored stay readable."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from dynafast.testing import COMMAND, Cluster
from tests.cluster.counters import add_in_new_lane, fold_completely, names, quick
from tests.cluster.load import eventually
from tests.upgrade import releases

SAVED = sorted(Path(__file__).parent.glob("saved/counters/*.json"))
ADD_AND_READ = """
import sys, time
from dynafast import Client, Counter
from dynafast.client.counters.layout import Series, Tuning

with Client(sys.argv[1]) as client:
    tuning = Tuning(lease_min_ms=200, lease_max_ms=200, margin_ms=0, ripe_count=1)
    counter = Counter(Series("views", 0, tuning), client._run)
    counter.add(int(sys.argv[2]), timeout=1)
    print(counter.value())
"""


def test_lanes_are_kept_until_the_last_node_is_upgraded():
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("0.3.0")).items()]
    cluster = Cluster(3, partitions=8)
    cluster.command = ("env", *variables, *COMMAND)
    with cluster, cluster.client() as client:
        counter, count = quick(client, "views"), 0
        for node in cluster.nodes:
            for _ in range(3):
                add_in_new_lane(client, "views", 1)
            count, ended = count + 3, time.time() + 4
            eventually(lambda: counter.value() == count and time.time() > ended, "a fold is due")  # noqa: B023
            assert len(names(client, "views")) == count
            node.stop()
            assert counter.value() == count
            node.command = COMMAND
            node.start()
            cluster.wait_until_clean()
        fold_completely(client, "views", count)


def test_a_summary_of_an_earlier_client_hides_nothing():
    variables = os.environ | releases.environment(releases.build("0.4.0"))
    with Cluster(3, partitions=8) as cluster, cluster.client() as client:
        items = client.sorted_map("views")

        def add_as_earlier_client(amount):
            command = [sys.executable, "-c", ADD_AND_READ, cluster.addresses[0], str(amount)]
            return int(subprocess.run(command, env=variables, capture_output=True, check=True).stdout)

        cluster.nodes[2].stop()
        assert add_as_earlier_client(1) == 1
        [first] = items
        add_in_new_lane(client, "views", 10)
        eventually(lambda: add_as_earlier_client(0) == 11 and b"base" in names(client, "views"), "there is a summary")

        # A lane that the summary covers arrives late, as it would from a hint.
        items.put(first[:-16] + b"0" * 16, "[1,100]")
        assert (add_as_earlier_client(0), client.counter("views").value()) == (11, 111)
        cluster.nodes[2].start()
        cluster.wait_until_clean()
        fold_completely(client, "views", 111)
        assert add_as_earlier_client(1000) == client.counter("views").value() == 1111


@pytest.mark.parametrize("path", SAVED, ids=lambda path: path.stem)
def test_a_saved_counter_is_read_and_continued(path):
    saved = json.loads(path.read_text())
    with Cluster(1, partitions=8) as cluster, cluster.client() as client:
        for name, values in saved["items"].items():
            for value in values:
                client.sorted_map("views").put(name, value)
        assert client.counter("views").value() == saved["count"]
        add_in_new_lane(client, "views", 1)
        fold_completely(client, "views", saved["count"] + 1)
