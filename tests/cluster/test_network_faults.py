"""`dynafast.testing.Cluster` splits, delays and heals the network of real nodes, here with TLS."""

import pickle
import time

import pytest

from dynafast import UnavailableError
from dynafast.testing import Cluster, ClusterError
from tests.client.loops import both_backends, run


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, partitions=8, keys=True, network_faults=True) as cluster:
        yield cluster


def alive(client, node):
    return {member["name"] for member in client.status(at=node.address)["members"] if member["alive"]}


def test_each_side_sees_only_itself_until_the_split_heals(cluster):
    one, two, _ = cluster.nodes
    with cluster.client(side=one) as small, cluster.client(side=cluster.nodes[1:]) as large, cluster.client() as any_:
        small.put("cart", "before", w=3)
        cluster.split(one)
        assert (alive(any_, one), alive(any_, two)) == ({"n1"}, {"n2", "n3"})
        with pytest.raises(UnavailableError):
            small.put("cart", "refused")
        small.put("cart", "small", degrade=True)
        large.put("cart", "large")
        assert sorted(small.get("cart", r=1).values) == [b"before", b"small"]
        assert sorted(large.get("cart").values) == [b"before", b"large"]
        with pickle.loads(pickle.dumps(small)) as copy, pytest.raises(UnavailableError):
            copy.put("cart", "refused")
        cluster.heal()
        cluster.wait_until_clean()
        assert len(small.get("cart", r=3).values) == 3


@both_backends
def test_an_async_client_stays_on_its_side(cluster, backend):
    async def main():
        async with cluster.async_client(side=cluster.nodes[2]) as client:
            await client.atomic.increment("count")
            cluster.split(cluster.nodes[0], cluster.nodes[1])
            assert (await client.put(backend, "value", degrade=True)).receipt.replicas == 1
            cluster.heal()

    run(backend, main)


@pytest.mark.alone
def test_a_delay_applies_only_between_its_groups(cluster):
    """A call cannot be faster than the delay allows. Without the delay, the fastest of many is far below that."""

    def fastest_s(client, node):
        times = []
        for _ in range(5):
            began = time.monotonic()
            client.ring("key", at=node.address)
            times.append(time.monotonic() - began)
        return min(times)

    far, near, _ = cluster.nodes
    with cluster.client(side=near) as client:
        cluster.delay(0.1, far)
        assert fastest_s(client, far) >= 0.2 > fastest_s(client, cluster.nodes[2])
        assert client.put("key", "value", w=3).receipt.replicas == 3
        cluster.heal()
        assert fastest_s(client, far) < 0.2


def test_wrong_groups_are_refused(cluster):
    one, two, _ = cluster.nodes
    for groups, remedy in [
        ((), "name only some"),
        ((cluster.nodes,), "name only some"),
        (([],), "one or more of cluster.nodes"),
        (("n1",), "one or more of cluster.nodes"),
        ((one, [one, two]), "n1 is in two groups"),
    ]:
        with pytest.raises(ClusterError, match=remedy):
            cluster.split(*groups)
    with pytest.raises(ClusterError, match="a delay must be"):
        cluster.delay(-1, one)


def test_faults_need_the_option():
    with pytest.raises(ClusterError, match="network_faults=True"):
        Cluster().heal()


def test_a_lone_side_takes_degraded_writes_and_the_relay_ends_with_the_cluster():
    with Cluster(2, replicas=2, partitions=8, network_faults=True) as cluster:
        relay, (one, _) = cluster._network.process, cluster.nodes
        cluster.split(one)
        with cluster.client(side=one) as client:
            keys = [f"key{number}" for number in range(8)]
            assert {client.put(key, "value", degrade=True).receipt.replicas for key in keys} == {1}
    assert relay.poll() is not None
