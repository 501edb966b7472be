"""Counters work beside nodes of the last release, and the items that they have stored stay readable."""

import json
import time
from pathlib import Path

import pytest

from dynafast.testing import COMMAND, Cluster
from tests.cluster.counters import add_in_new_lane, fold_completely, names, quick
from tests.cluster.load import eventually
from tests.upgrade import releases

SAVED = sorted(Path(__file__).parent.glob("saved/counters/*.json"))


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
            eventually(lambda: counter.value() == count and time.time() > ended, "a summary is due")  # noqa: B023
            assert len(names(client, "views")) == count + 1
            node.stop()
            assert counter.value() == count
            node.command = COMMAND
            node.start()
            cluster.wait_until_clean()
        fold_completely(client, "views", count)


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
