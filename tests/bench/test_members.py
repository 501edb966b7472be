"""``python -m bench members`` runs, and its counts fit the clusters that it measures."""

import json

from bench.simulated import members


def test_a_larger_cluster_has_more_connections_and_idle_traffic(tmp_path):
    file = tmp_path / "members.json"
    assert members.run(["--quick", "--json", str(file)]) == 0
    connections, messages, size, _, moved, suspected = (row[1:] for row in json.loads(file.read_text())["rows"])
    assert connections == [4, 10]  # each node dials each other one
    assert 0 < messages[0] < messages[1]
    assert 0 < size[0] < size[1]
    assert all(multiple > 0.9 for multiple in moved)
    assert all(0 < seconds < 2.5 for seconds in suspected)
