"""A client with the addresses of two regions takes the region of its zone."""

import pytest

import dynafast
from dynafast.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, regions=["eu", "us"], replicas=1, partitions=4, options=["--memory", "64"]) as cluster:
        yield cluster


def region_in_use(addresses, zone):
    """Return the region of the node that serves a new client's requests."""
    with dynafast.Client(addresses, zone=zone) as client:
        client.put("key", "value", overwrite=True)
        assert client.get("key").value == b"value"
        return client.status()["cluster"]["region"]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("region", ["eu", "us"])
def test_the_zone_chooses_the_region_whatever_the_order_of_the_addresses(cluster, region, order):
    assert region_in_use(cluster.addresses[::order], f"{region}-1a") == region


def test_a_zone_outside_the_regions_of_its_addresses_keeps_no_client_from_working(cluster):
    assert region_in_use([cluster.region("us")[0].address], "eu-1a") == "us"
    assert region_in_use(cluster.addresses, "rack-7") in ("eu", "us")
