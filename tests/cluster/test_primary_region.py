"""What operators and programs see of a primary region on real nodes, from its addition to its loss and its return."""

import json

import boto3
import pytest

from dynafast.testing import Cluster
from tests.cluster.command import run, said
from tests.cluster.load import eventually

OPTIONS = ["--memory", "64", "--feed", "1h"]


def test_a_cluster_gains_a_region_is_cut_off_from_it_and_fails_over_to_it(tmp_path):
    with Cluster(2, partitions=4, options=OPTIONS, start_timeout_s=90) as cluster:
        stream = create_table(cluster)
        add_region(cluster)
        us = [cluster.add_node("--zone", f"us-{letter}") for letter in "ab"]
        assert (cluster.region("us"), cluster.region("eu")) == (us, cluster.nodes[:2])
        with cluster.client() as near, cluster.client(side=us) as far:
            assert [client.status()["cluster"]["region"] for client in (near, far)] == ["eu", "us"]
            assert far.atomic.increment("count") == 1
        back_up_in_a_cut(cluster, tmp_path)
        fail_over(cluster)
        with cluster.client(side=us) as far:
            assert far.atomic.increment("count") == 2
        assert describe_table(cluster)["LatestStreamArn"] != stream, "the tables were repaired"
        cluster.add_node("--zone", "eu-a")
        text = said(run(cluster, "status"))[1]
        assert (
            "Region eu, the primary, is not ready: 1 of 1 host up, and it serves nothing until it has 3 hosts" in text
        )
        assert "and it has voting seats in place of the primary" in text


def create_table(cluster):
    """Return the ARN of the new table's stream."""
    gateway = cluster.dynamodb()
    made = boto3.client("dynamodb", **gateway.boto3_options).create_table(
        TableName="orders",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"},
    )
    gateway.kill()
    return made["TableDescription"]["LatestStreamArn"]


def describe_table(cluster):
    gateway = cluster.dynamodb()
    table = boto3.client("dynamodb", **gateway.boto3_options).describe_table(TableName="orders")["Table"]
    gateway.kill()
    return table


def add_region(cluster):
    words = ("regions", "add", "us", "--first", "eu")
    status, text = said(run(cluster, *words, "--dry-run"))
    assert (status, "cannot be undone" in text) == (0, True)
    assert "no primary region" in said(run(cluster, "remove", "n2", "--failover"))[1]
    status, text = said(run(cluster, *words))
    assert (status, "dynafast serve --zone us-1" in text) == (0, True)
    again = json.loads(run(cluster, *words, "--json").stdout)
    assert (again["done"], again["new"], again["vacant"]) == (True, False, 0)
    assert "regions eu,us cluster primary eu cluster" in said(run(cluster, "status", "--config"))[1]
    assert len(cluster.region("eu")) == 2


def back_up_in_a_cut(cluster, folder):
    assert "this is no failover" in said(run(cluster, "remove", "n2", "--failover"))[1]
    assert run(cluster, "backup", folder / "backups").returncode == 0
    for node in cluster.region("us"):
        node.pause()
    try:
        status, text = said(run(cluster, "backup", folder / "backups"))
    finally:
        for node in cluster.region("us"):
            node.resume()
    assert (status, "region us is cut off or down" in text) == (4, True)
    assert "may need it" not in text
    assert "incomplete, lag" in said(run(cluster, "backup", folder / "backups", "--list"))[1]
    cluster.wait_until_clean()


def fail_over(cluster):
    for node in cluster.region("eu"):
        node.kill()
        cluster.nodes.remove(node)
    eventually(lambda: "dynafast remove <HOST> --failover" in said(run(cluster, "status"))[1], "status advises it")
    status, text = said(run(cluster, "remove", "n1", "--failover", "--wait"))
    assert (status, "Continue with: dynafast remove n2 --failover" in text) == (0, True)
    assert "would-fail-over" in said(run(cluster, "remove", "n2", "--accept-loss"))[1]
    with cluster.client(side=cluster.nodes) as client, pytest.raises(TypeError, match="failover"):
        client.remove("n2", failover=True)
    status, text = said(run(cluster, "remove", "n2", "--failover"))
    assert (status, "atomic keys vote in region us" in text) == (0, True)
    assert "Region us has a lag of" in text
    again = json.loads(run(cluster, "remove", "n2", "--failover", "--json").stdout)
    assert (again["remaining"], again["voting"]) == ([], ["us"])
