"""The change feed of real nodes, through the clients."""

import pytest

from dynafast.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(options=["--feed", "1h"]) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=30) as client:
        yield client


def states(changes):
    return {change.key: change.values for change in changes}


def test_a_cursor_yields_the_latest_state_of_what_was_written_since(client):
    client.put(b"cart:old", b"x")
    client.put(b"cart:gone", b"x")
    cursor = client.change_cursor()
    client.put(b"cart:1", b"milk")
    client.put(b"cart:1", b"tea", context=client.get(b"cart:1").context)
    client.delete(b"cart:gone", context=client.get(b"cart:gone").context)
    client.put(b"other", b"x")
    assert states(client.changes(b"cart:", cursor=cursor, follow=False)) == {b"cart:1": [b"tea"], b"cart:gone": []}
    assert states(client.changes(b"cart:", existing=True, follow=False)).items() >= {b"cart:old": [b"x"]}.items()
