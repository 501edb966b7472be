"""Regions on real nodes: what programs and operators see, and each procedure of the manual."""

import json
import subprocess
import sys
import time
from contextlib import contextmanager

import httpx
import pytest
import redis

import dynafast
from dynafast import BackupError, UnavailableError
from dynafast.sessions.store import Sessions
from dynafast.testing import COMMAND, Cluster, ClusterError
from tests.cluster.command import run, said
from tests.cluster.load import eventually
from tests.web.conftest import web_of

DYNAFAST = [sys.executable, "-m", "dynafast"]
SMALL = ["--memory", "64"]


@pytest.fixture(scope="module")
def two():
    options = [*SMALL, "--resp", "127.0.0.1:0", "--feed", "1h"]
    with Cluster(6, regions=["eu", "us"], partitions=8, network_faults=True, options=options, start_timeout_s=90) as it:
        yield it


@pytest.fixture
def eu(two):
    with two.client(side=two.region("eu")) as client:
        yield client


@pytest.fixture
def us(two):
    with two.client(side=two.region("us")) as client:
        yield client


@contextmanager
def cut(cluster):
    cluster.split(cluster.region("us"))
    try:
        yield
    finally:
        cluster.heal()
        cluster.wait_until_clean()


def regions(client):
    return {row["name"]: row for row in client.status()["regions"]}


def test_a_program_gets_the_nodes_of_its_own_region(two, eu, us):
    for name, client in (("eu", eu), ("us", us)):
        assert {node["address"] for node in client.ring()["nodes"]} == {node.address for node in two.region(name)}
        assert client.put(f"from {name}", b"v").receipt.needed == 2
    eventually(lambda: eu.get("from us").found and us.get("from eu").found, "each region shows the other's write")


def test_a_write_can_wait_for_a_second_region(eu, us):
    assert eu.put("order", b"paid", w=4).receipt.needed == 4
    assert us.get("order", r=4).value == b"paid"
    with pytest.raises(dynafast.BadRequestError, match="more than the 6 replicas"):
        eu.put("order", b"paid", w=7)


def test_atomic_keys_are_linearizable_over_all_regions(eu, us):
    assert [client.atomic.increment("seats") for client in (eu, us) * 5] == list(range(1, 11))


def test_the_feed_has_the_writes_of_both_regions(eu, us):
    eu.put("fed/eu", b"1")
    us.put("fed/us", b"2")
    assert {change.key for change in eu.changes("fed/", existing=True, follow=False)} == {b"fed/eu", b"fed/us"}


def test_a_region_that_is_cut_off_keeps_working_and_catches_up(two, eu, us):
    session = Sessions(eu, prefix="shop/").create(b"ada", 3600)
    eu.put("gone", b"v", w=6)
    two.wait_until_clean()
    with cut(two):
        for client, node in ((eu, two.region("eu")[0]), (us, two.region("us")[0])):
            client.update(f"profile of {node.name}", lambda _old: b"v")
            client.sorted_map("cart")[node.name] = b"tea"
            client.counter("views").add()
            assert list(client.sorted_map("cart")) == [node.name.encode()]
            with redis.Redis.from_url(f"redis://{node.resp}") as other:
                assert other.set(node.name, "v")
                assert other.get(node.name) == b"v"
        Sessions(eu, prefix="shop/").end(session)
        eu.delete("gone")
        with pytest.raises(UnavailableError, match=r"across regions.*when another region can be reached"):
            eu.put("order", b"paid", w=4, timeout=1)
        with pytest.raises(UnavailableError, match="majority of the replicas in all regions"):
            eu.atomic.increment("stock", timeout=1)
    assert Sessions(us, prefix="shop/").load(session.id).state.value == "ended"
    assert not us.get("gone").found
    assert len(list(us.sorted_map("cart"))) == us.counter("views").value() == 2


def test_operators_see_how_stale_each_region_is(two, eu):
    eventually(lambda: all(row["lag_seconds"] is not None for row in regions(eu).values()), "new nodes know the lag")
    eventually(lambda: all(row["ready"] and row["lag_seconds"] < 2 for row in regions(eu).values()), "nothing lags")
    assert "Region us is ready: 3 of 3 hosts up, lag" in said(run(two, "status"))[1]
    with cut(two), web_of(two.addresses[0]) as page:
        eventually(lambda: min(row["lag_seconds"] for row in regions(eu).values()) > 3, "both regions lag")
        text = said(run(two, "status"))[1]
        assert "Region us is not ready: 0 of 3 hosts up" in text
        assert "region us is not responding. It may only be cut off" in text
        assert "--replace" not in text
        metrics = dict(line.rsplit(" ", 1) for line in httpx.get(f"{page}/metrics", timeout=30).text.splitlines())
        assert float(metrics['dynafast_region_lag_seconds{region="us"}']) > 3
        assert float(metrics['dynafast_region_ready{region="eu"}']) == 1
        assert [row["name"] for row in httpx.get(f"{page}/cluster", timeout=30).json()["regions"]] == ["eu", "us"]
    eventually(lambda: all(row["lag_seconds"] < 2 for row in regions(eu).values()), "the lag ends")


def test_a_region_that_is_cut_off_can_back_up_its_ordinary_keys(two, eu, tmp_path):
    eu.atomic.put("saved/lock", b"v")
    dynafast.backup(eu, tmp_path / "whole", prefix="saved/")
    with cut(two):
        eu.put("saved/key", b"v")
        eu.sorted_map("saved/cart")["tea"] = b"2"
        done = run(two, "backup", tmp_path / "eu", "--local", "--prefix", "saved/", "--json")
        assert (done.returncode, done.stderr) == (0, "")
        assert {"region": "eu", "keys": 2}.items() <= json.loads(done.stdout).items()
        with pytest.raises(BackupError, match="has backups of the whole cluster"):
            dynafast.backup(eu, tmp_path / "whole", prefix="saved/", local=True)
        command = [*DYNAFAST, "backup", str(tmp_path / "waits"), "--at", two.addresses[0]]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
            warning = waiting.stderr.readline()
            is_waiting = waiting.poll() is None
            waiting.kill()
        assert is_waiting
        assert "region us is not responding" in warning
        assert "--local" in warning
    with Cluster(1, partitions=8) as other, other.client() as client:
        assert "would delete all atomic keys" in said(run(other, "restore", tmp_path / "eu", "--exact"))[1]
        assert "only the ordinary keys of region eu" in said(run(other, "restore", tmp_path / "eu"))[1]
        assert (client.get("saved/key").value, client.sorted_map("saved/cart")["tea"]) == (b"v", b"2")
        assert "has no regions: omit --local" in said(run(other, "backup", tmp_path / "none", "--local"))[1]


def test_changes_of_members_and_their_plans_stay_within_a_region(two):
    plan = json.loads(run(two, "plan", "join", "--zone", "us-2", "--json").stdout)
    assert {move["from"] for move in plan["moves"]} == {node.name for node in two.region("us")}
    assert "in none of the cluster's regions" in said(run(two, "plan", "join", "--zone", "asia"))[1]
    name = two.region("us")[0].name
    assert "2 hosts for 3 replicas in region us" in said(run(two, "remove", name))[1]
    text = said(run(two, "plan", "leave", name))[1]
    assert "ordinary, in eu 1 1 ordinary, in us 1 0 atomic 2 1" in text
    assert "warning: in region us, 2 hosts for 3 replicas" in text
    assert "warning: atomic keys would survive 1 failed host, and not 2 as now" in text


def test_bench_takes_the_quorums_that_the_nodes_take(two):
    words = ("bench", "--seconds", "1", "--warmup", "0", "--records", "10", "--rate", "10")
    assert run(two, *words, "--w", "4", "--r", "6").returncode == 0
    assert "--w 7 is more than the cluster's 6 replicas" in said(run(two, *words, "--w", "7"))[1]


def serve(tmp_path, *options):
    command = [*COMMAND, "--data", str(tmp_path / "new"), "--name", "new", "--listen", "127.0.0.1:0", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode != 0
    return said(done)[1]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (
            ["--zone", "asia-1"],
            "zone 'asia-1' is in none of the cluster's regions: pass a --zone",
        ),
        ([], "this cluster has regions: pass a --zone"),
        (["--zone", "us", "--replace", "n1"], "n1 is in region eu, so this node must be too"),
        (["--zone", "us", "--host", "n1"], "n1 is in region eu, so this node must be too"),
        (["--zone", "us", "--regions", "us,eu"], "the cluster has regions=eu,us"),
    ],
)
def test_a_node_that_fits_no_region_is_refused(two, tmp_path, options, message):
    assert message in serve(tmp_path, "--join", two.addresses[0], *options)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--regions", "eu,us", "--zone", "asia"], "in none of the cluster's regions"),
        (["--regions", "eu"], "2 to 3 names with commas"),
        (["--regions", "eu,eu-west"], "would be in region 'eu' too"),
        (["--regions", "eu,us,asia", "--replicas", "4"], "replicas must be in 1..3"),
    ],
)
def test_a_bad_set_of_regions_creates_no_cluster(tmp_path, options, message):
    assert message in serve(tmp_path, *options)


def test_a_node_can_restart_in_another_zone_but_not_in_another_region(two):
    node = two.region("us")[0]
    options = node.options
    node.stop()
    node.options = (*options, "--zone", "eu")
    with pytest.raises(ClusterError, match="belongs to region us, but zone 'eu' does not"):
        node.start()
    node.options = (*options, "--zone", "us-2b")
    node.start()
    two.wait_until_up()


def test_a_replacement_takes_the_region_of_its_predecessor():
    with Cluster(3, regions=["eu", "us"], replicas=1, partitions=8, options=SMALL) as cluster:
        cluster.nodes[1].kill()
        node = cluster._new_node((), replace="n2")
        node.options = tuple(word for word in node.options if word not in ("--zone", "us"))
        node.start()
        cluster.wait_until_up()
        with cluster.client(side=node) as client:
            assert client.status()["cluster"]["region"] == "us"


def test_three_regions_keep_atomic_keys_without_one_of_them():
    cluster = Cluster(9, regions=["eu", "us", "asia"], partitions=4, options=SMALL, start_timeout_s=180)
    with cluster, cluster.client(side=cluster.region("asia"), timeout=20) as asia:
        asia.put("key", b"v", w=9)
        assert asia.atomic.increment("count") == 1
        for node in cluster.region("eu"):
            node.kill()
        assert asia.atomic.increment("count") == 2
        assert asia.get("key").value == b"v"


def test_a_lost_region_is_removed_and_rebuilt_while_the_other_serves():
    with Cluster(6, regions=["eu", "us"], partitions=8, options=SMALL, start_timeout_s=120) as cluster:
        lost = cluster.region("us")
        with cluster.client(side=lost) as us:
            us.put("order", b"paid", w=4)
            us.atomic.put("stock", b"7")
        for node in lost:
            node.kill()
        with cluster.client(timeout=20) as eu:
            for node in lost:
                eu.put(f"before {node.name} was removed", b"v")
                wait = ["--wait"] if node is lost[-1] else []
                assert said(run(cluster, "remove", node.name, "--accept-loss", *wait))[0] == 0
                cluster.nodes.remove(node)
            eventually(lambda: eu.status()["available_partitions"]["atomic"]["write"] == 8, "eu has all seats")
            assert eu.atomic.get("stock").value == b"7"
            assert "Region us has no hosts yet" in said(run(cluster, "status"))[1]
            new = [cluster.launch_node("--zone", "us") for _ in lost]
            written, deadline = [], time.monotonic() + 120
            while regions(eu)["us"]["reached"] < 3 and time.monotonic() < deadline:
                written.append(key := f"meanwhile {len(written)}")
                eu.put(key, b"v")
                time.sleep(0.05)
        for node in new:
            node.await_ready()
        cluster.wait_until_up()
        cluster.wait_until_clean()
        for node in cluster.region("eu"):
            node.kill()
        with cluster.client(side=new) as us:
            assert set(us.scan()) >= {key.encode() for key in ("order", *written)}


def test_an_existing_cluster_moves_by_a_standby():
    options = [*SMALL, "--feed", "1h"]
    with (
        Cluster(1, partitions=8, options=options) as old,
        Cluster(4, regions=["eu", "us"], replicas=2, partitions=8, options=options, start_timeout_s=90) as new,
    ):
        with old.client() as client:
            client.put_many({f"key {number}": b"v" for number in range(300)})
            client.atomic.put("stock", b"7")
        assert said(run(old, "mirror", "--to", ",".join(new.addresses), "--once"))[0] == 0
        assert said(run(new, "promote"))[0] == 0
        with new.client(side=new.region("us")) as us:
            assert (us.get("key 299").value, us.atomic.increment("stock"), len(list(us.scan("key ")))) == (b"v", 8, 300)
