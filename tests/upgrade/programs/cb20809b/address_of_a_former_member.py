"""Repeats ``--at`` for each node, and still does so after the last one has left."""

from dynafast.cli.main import main
from dynafast.testing import Cluster

with Cluster(2, replicas=1, partitions=8, start_timeout_s=80) as cluster:
    stays, leaves = cluster.nodes
    assert main(["leave", leaves.name, "--at", stays.address]) == 0
    leaves.wait(80)
    assert main(["put", "greeting", "hello", "--at", stays.address, "--at", leaves.address]) == 0
