"""The items that counters of earlier releases have stored stay readable."""

import json
from pathlib import Path

import pytest

from dynafast.testing import Cluster
from tests.cluster.counters import add_in_new_lane, fold_completely

SAVED = sorted(Path(__file__).parent.glob("saved/counters/*.json"))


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
