"""A gateway of this release works on nodes of the last one."""

import boto3

from dynafast.testing import Cluster
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture
from tests.dynamodb.gateway import check_scans_of_a_small_table
from tests.upgrade import releases


def test_a_scan_of_a_small_table_finds_every_item():
    cluster = Cluster(1, durability="interval")
    current = cluster.command
    cluster.command = releases.command(releases.build("0.6.0"))
    with cluster:
        cluster.command = current
        check_scans_of_a_small_table(boto3.client("dynamodb", **cluster.dynamodb().boto3_options))
